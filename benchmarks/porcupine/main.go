// Times Porcupine on a history of registers: driver FILE LIMIT_SECONDS.
// Prints "RESULT SECONDS PEAK_KB".
//
// A FILE that ends in .jsonl has the harness's events, on registers of integers. Any other
// has one line of "call ret key f a b swapped" for each operation. A ret of -1 is an unknown outcome;
// f is 0 to read a, 1 to write a, and 2 to compare with a and set b; -1 is the initial value.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

type asked struct{ key, f, a, b int }
type answer struct {
	known, swapped bool
	seen           int
}

var functions = map[string]int{"read": 0, "write": 1, "cas": 2}

var register = porcupine.Model{
	Partition: byKey,
	Init:      func() interface{} { return -1 },
	Step: func(state, input, output interface{}) (bool, interface{}) {
		now, in, out := state.(int), input.(asked), output.(answer)
		switch in.f {
		case 0:
			return !out.known || out.seen == now, now
		case 1:
			return true, in.a
		}
		if now == in.a {
			return !out.known || out.swapped, in.b
		}
		return !out.known || !out.swapped, now
	},
	Equal: func(a, b interface{}) bool { return a.(int) == b.(int) },
	Hash:  func(state interface{}) uint64 { return uint64(state.(int)) },
}

func byKey(history []porcupine.Operation) [][]porcupine.Operation {
	keys := map[int][]porcupine.Operation{}
	for _, op := range history {
		k := op.Input.(asked).key
		keys[k] = append(keys[k], op)
	}
	names := make([]int, 0, len(keys))
	for k := range keys {
		names = append(names, k)
	}
	sort.Ints(names)
	parts := make([][]porcupine.Operation, 0, len(keys))
	for _, k := range names {
		parts = append(parts, keys[k])
	}
	return parts
}

// readEvents decodes each line once, directly into integers.
func readEvents(lines *bufio.Scanner) []porcupine.Operation {
	var history []porcupine.Operation
	var event struct {
		Type, F string
		Time    int64
		Process int
		Value   interface{}
	}
	var pair, swap [2]int              // the key and the value; the old and the new value of a cas
	var target, swapTarget interface{} // the parts of these that the field "value" holds
	pending := map[int]int{}           // the index in history of each process's operation
	failed := map[int]bool{}           // by index in history
	cas := []byte(`"cas"`)
	for lines.Scan() {
		if target == nil {
			target, swapTarget = &pair[1], &swap
			if bytes.Contains(lines.Bytes(), []byte(`"value":[`)) {
				target, swapTarget = &pair, &[2]interface{}{&pair[0], &swap}
			}
		}
		pair, event.Value = [2]int{0, -1}, target // null leaves an integer unchanged
		isSwap := bytes.Contains(lines.Bytes(), cas)
		if isSwap {
			event.Value = swapTarget
		}
		if err := json.Unmarshal(lines.Bytes(), &event); err != nil {
			panic(err)
		}
		if isSwap {
			pair[1] = swap[0]
		}
		f, isKnown := functions[event.F]
		switch {
		case isKnown && event.Type == "invoke":
			pending[event.Process] = len(history)
			history = append(history, porcupine.Operation{
				ClientId: event.Process,
				Call:     event.Time,
				Return:   math.MaxInt64,
				Input:    asked{key: pair[0], f: f, a: pair[1], b: swap[1]},
				Output:   answer{},
			})
		case isKnown && event.Type == "ok":
			op := &history[pending[event.Process]]
			op.Return, op.Output = event.Time, answer{known: true, swapped: true, seen: pair[1]}
		case isKnown && event.Type == "fail":
			failed[pending[event.Process]] = true
		case isKnown && event.Type == "info": // the operation stays open
		default:
			panic("unsupported event: " + lines.Text())
		}
	}
	if len(failed) == 0 {
		return history
	}
	kept := history[:0]
	for i, op := range history {
		if !failed[i] {
			kept = append(kept, op)
		}
	}
	return kept
}

func readIntegers(lines *bufio.Scanner) []porcupine.Operation {
	var err error
	var history []porcupine.Operation
	for lines.Scan() {
		var v [7]int64
		for i, word := range strings.Fields(lines.Text()) {
			if v[i], err = strconv.ParseInt(word, 10, 64); err != nil {
				panic(err)
			}
		}
		op := porcupine.Operation{
			ClientId: len(history),
			Call:     v[0],
			Return:   v[1],
			Input:    asked{int(v[2]), int(v[3]), int(v[4]), int(v[5])},
			Output:   answer{true, v[6] == 1, int(v[4])},
		}
		if v[1] < 0 {
			op.Return, op.Output = math.MaxInt64, answer{}
		}
		history = append(history, op)
	}
	return history
}

func read(path string) []porcupine.Operation {
	file, err := os.Open(path)
	if err != nil {
		panic(err)
	}
	defer file.Close()
	if strings.HasSuffix(path, ".jsonl") {
		return readEvents(bufio.NewScanner(file))
	}
	return readIntegers(bufio.NewScanner(file))
}

func peak() string {
	status, _ := os.ReadFile("/proc/self/status")
	for _, line := range strings.Split(string(status), "\n") {
		if strings.HasPrefix(line, "VmHWM:") {
			return strings.Fields(line)[1]
		}
	}
	return "0"
}

func main() {
	history := read(os.Args[1])
	limit, err := strconv.Atoi(os.Args[2])
	if err != nil {
		panic(err)
	}
	began := time.Now()
	result := porcupine.CheckOperationsTimeout(register, history, time.Duration(limit)*time.Second)
	fmt.Println(result, time.Since(began).Seconds(), peak())
}
