"""A cut last row may have been any write that agrees with its legible part, but nothing else."""

import csv
import io
import json
import random

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.verdict import UNKNOWN
from harness.errors import UsageError
from harness.formats import edn
from tests.support.exploration import seeds, soak_except

KEYS = ("k", "k1", "ké")


def verdict(folder, files, model="register", **options):
    for name, data in files.items():
        (folder / name).write_bytes(data.encode() if isinstance(data, str) else data)
    first, *others = (folder / name for name in files)
    try:
        how = HistoryFileOptions(model=model, merge=others, is_initial_known=True, **options)
        return check_file(first, how).verdict.valid
    except UsageError:
        return "refused"


# --- valid histories


def update(kind, rng, state, key, n):
    """Apply an update to `state`, and return its name and value."""
    old, new = state.get(key), rng.choice([n + 10, f"é {n}", f'"{n}"x'])
    match kind:
        case "delete" if old is not None and n % 2:
            state[key] = None
            return "delete", None
        case "cas" if old is not None:
            state[key] = new
            return "cas", [old, new]
        case "counter":
            state[key] = (old or 0) + (amount := rng.choice([2, 25, 250]))
            return "add", amount
        case "list" | "set" | "g-set" | "fifo-queue":
            state[key] = [*(old or ()), n + 10]
            return {"list": "append", "fifo-queue": "enqueue"}.get(kind, "add"), n + 10
        case "text":
            state[key] = f"{old or ''}é{n}"
            return "append", f"é{n}"
        case "repeated":
            new = 12 if old == 1 else 1
    state[key] = new
    return "write", new


def observe(kind, state, key):
    if kind == "fifo-queue":
        return "dequeue", state[key].pop(0)
    return "get" if kind == "text" else "read", json.loads(json.dumps(state[key]))


def operations(kind, rng):
    """Return a linearizable history in which each update is observed, in the order of effect."""
    state, found = {}, []
    for n in range(6):
        key = rng.choice(KEYS)
        if kind.startswith("txn"):
            step = "append" if kind == "txn-append" else "w"
            keys = rng.sample(KEYS, 2)
            for each in keys:
                state[each] = [*state.get(each, ()), n + 10] if step == "append" else n + 10
            writes = [[step, each, n + 10] for each in keys]
            both = ("txn", writes), ("txn", [["r", each, state[each]] for each in keys])
        else:
            both = update(kind, rng, state, key, n), observe(kind, state, key)
        for f, value in both:
            at = 9 * len(found) + 3
            record = {"client": len(found) % 3, "op": f, "key": key, "value": value}
            found.append(record | {"start": at, "end": at + 2})
            if f == "txn":
                del found[-1]["key"]
    return found


def as_csv(records):
    def cell(value):
        return value if isinstance(value, str) and '"' not in value else json.dumps(value)

    out = io.StringIO()
    rows = [records[0], *(map(cell, each.values()) for each in records)]
    csv.writer(out, lineterminator="\n").writerows(rows)
    return out.getvalue()


WRITERS = {
    "csv": as_csv,
    "jsonl": lambda rows: "".join(json.dumps(r, ensure_ascii=False) + "\n" for r in rows),
    "json": lambda rows: "".join(json.dumps(r, separators=(",", ":")) + "\n" for r in rows),
    "edn": lambda rows: "".join(
        "{" + ", ".join(f":{k} {edn.write(v, keyword=k == 'op')}" for k, v in r.items()) + "}\n"
        for r in rows
    ),
}
MODELS = {
    **dict.fromkeys(("write", "delete", "repeated"), "register"),
    **{name: name for name in ("counter", "list", "set", "g-set", "fifo-queue", "text")},
    "cas": "cas-register",
    "session": "sequential",
    "txn": "strict-serializable",
    "txn-append": "serializable",
}


def assert_no_cut_is_invalid(folder, files, model, **options):
    """Cut the last row of the first file after each byte."""
    assert verdict(folder, files, model, **options) is True
    name, text = next(iter(files.items()))
    data = text.encode()
    for end in range(data.rindex(b"\n", 0, -1) + 2, len(data)):
        found = verdict(folder, files | {name: data[:end]}, model, **options)
        assert found is not False, data[:end].decode(errors="replace")


@pytest.mark.parametrize("seed", seeds(1, 8))
@pytest.mark.parametrize("suffix", soak_except(WRITERS, "csv"))
@pytest.mark.parametrize("kind", soak_except(MODELS, "write", "delete", "cas", "counter", "txn"))
@pytest.mark.slow
def test_no_cut_of_a_valid_history_is_invalid(tmp_path, kind, suffix, seed):
    rng = random.Random(f"{kind} {suffix} {seed}")
    records = operations(kind, rng)
    last = records.pop(2 * rng.randrange(6) + (rng.random() < 0.2))
    # A convergent set is valid only if a read begins after each add has ended.
    if rng.random() < 0.5 and kind != "g-set":
        last |= {"client": 12, "start": 1, "end": rng.choice([last["end"], 1000])}
    columns = rng.sample(list(last), len(last))
    rows = [{name: each[name] for name in columns} for each in (*records, last)]
    parts = [rows[1::2], rows[::2]] if rng.random() < 0.3 and kind != "session" else [rows]
    files = {f"{n}.{suffix}": WRITERS[suffix](part) for n, part in enumerate(parts)}
    assert_no_cut_is_invalid(tmp_path, files, MODELS[kind])


EVENTS = [("invoke", "add", 2), ("ok", "add", 2), ("invoke", "add", 23), ("ok", "add", 23)]
EVENTS += [("invoke", "read", None), ("ok", "read", 25)]


def events(line, nil="nil"):
    return "".join(
        line.format(t=t, f=f, v=nil if v is None else v, n=n) + "\n"
        for n, (t, f, v) in enumerate(EVENTS)
    )


READ_OF_12 = [{"client": 1, "op": "read", "value": 12, "start": 5, "end": 6}]
WRITE_OF_12 = [{"client": 0, "op": "write", "value": v, "start": 0, "end": 9} for v in (1, 12)]
STEPS = "session,txn,op,key,value,start,end\n1,1,r,x,12,5,6\n0,2,w,y,1,0,1\n1,3,r,y,,2,3\n"
NATIVE = '{{"index":{n},"time":{n},"type":"{t}","process":0,"f":"{f}","value":{v}}}'
PORCUPINE = (
    '{{"ClientId":{},"Input":{{"Op":{},"Key":"k","Value":"{}"}},"Call":{},'
    '"Output":{{"Value":"{}"}},"Return":9}}\n'
)
TABLE = "client,op,key,value,result,start,end\n"
EVENT_HEADER = "time,process,type,f,value\n"
OTHER_FORMATS = {
    "history.txt": ("counter", [events("0\t:{t}\t:{f}\t{v}")]),
    "jepsen.log": ("counter", [events("INFO  jepsen.util - 0\t:{t}\t:{f}\t{v}")]),
    "events.edn": ("counter", [events("{{:process 0, :type :{t}, :f :{f}, :value {v}}}")]),
    "events.csv": ("counter", [EVENT_HEADER + events("{n},0,{t},{f},{v}", "")]),
    "native.jsonl": ("counter", [events(NATIVE, "null")]),
    "kv.txt": (
        "text",
        [
            "".join(
                f'{{:process 0, :type :{t}, :f :{f}, :key "k", :value "aé"}}\n'
                for f in ("put", "get")
                for t in ("invoke", "ok")
            )
        ],
    ),
    "operations.jsonl": ("register", [WRITERS["jsonl"](READ_OF_12 + WRITE_OF_12)]),
    "operations.edn": ("register", [WRITERS["edn"](READ_OF_12 + WRITE_OF_12)]),
    "porcupine.json": (
        "text",
        [PORCUPINE.format(0, 0, "", 5, "ab") * 2 + PORCUPINE.format(1, 1, "ab", 0, "")],
    ),
    "awdit.txt": ("serializable", ["w y 1\n---\nr x 12\nr y 1\n===\nw z 1\nw x 12\n"]),
    "plume.txt": ("serializable", ["w(y,1,0,1)\nr(x,12,0,2)\nr(y,1,0,2)\nw(x,12,1,3)\n"]),
    "dbcop.json": (
        "serializable",
        [
            '[[{"events":[{"Read":{"variable":0,"version":1}}],"committed":true}],\n'
            '[{"events":[{"Write":{"variable":0,"version":1}}],"committed":true}]]\n'
        ],
    ),
    "steps.csv": ("strict-serializable", [STEPS + "0,2,w,x,12,4,5\n"]),
    "lock.csv": (
        "lock",
        ["op,start,end,client\nacquire,0,1,12\nacquire,5,6,1\nrelease,2,3,12\n"],
    ),
    "hash.csv": ("hash", [TABLE + '0,get,k,f,12,5,6\n1,set,k,"[""f"",12]",,0,10\n']),
    "queue.csv": (
        "fifo-queue",
        [
            TABLE
            + "0,enqueue,k,1,,0,1\n0,enqueue,k,2,,2,3\n0,dequeue,k,,2,8,9\n1,dequeue,k,,1,4,5\n"
        ],
    ),
    "log.csv": ("log", [TABLE + '0,poll,k,,"[[1,12]]",5,6\n1,append,k,12,1,0,10\n']),
    "kafka.csv": ("kafka", [TABLE + "0,poll,k,12,1,5,6\n1,send,k,12,1,0,10\n"]),
    "error.csv": (
        "register",
        ["client,op,value,start,end,error\n0,write,1,0,1,\n1,read,1,2,3,\n1,read,,4,5,timeout\n"],
    ),
    "merged-events.csv": (
        "register",
        [
            EVENT_HEADER + "0,0,invoke,write,1\n1,0,ok,write,1\n2,0,invoke,write,12\n",
            EVENT_HEADER + "5,1,invoke,read,\n6,1,ok,read,12\n",
        ],
    ),
}


@pytest.mark.parametrize(
    "name", soak_except(OTHER_FORMATS, *OTHER_FORMATS.keys() - {"porcupine.json"})
)
@pytest.mark.slow
def test_no_cut_in_another_format_is_invalid(tmp_path, name):
    model, texts = OTHER_FORMATS[name]
    files = {"2" * n + name: text for n, text in enumerate(texts)}
    assert_no_cut_is_invalid(tmp_path, files, model)


# --- violations

HEADER = "client,op,key,value,start,end,node,host\n"
STALE_SET = "0,add,x,1,0,1,a,b\n0,add,x,2,2,3,a,b\n1,read,x,[1],5,6,a,b\n"
STALE = "0,write,x,1,0,10,a,b\n0,write,x,2,20,30,a,b\n0,write,y,1,31,32,a,b\n1,read,x,1,45,50,a,b\n"


@pytest.mark.parametrize(
    ("rest", "valid"),
    [
        ("2,write,x,1,4", UNKNOWN),
        ("2,write,y,1,4", False),
        ("2,write,x", UNKNOWN),
        ("2,write,y", False),
        ("2,write,x,3", False),
        ("2,write,x,1,50,", UNKNOWN),
        ("2,write,x,1,51,", False),
        ("2,write,x,1,51", False),
        ("2,write,x,1,11,20,", UNKNOWN),
        ("2,write,x,1,11,19,", False),
        ("2,wr", UNKNOWN),
        ("2,re", False),
        ("2,read,x,1,4", False),
        ("2,delete,x,", False),
        ("1,read,x,1,55,60,a,b\n2,wr", UNKNOWN),
        ("1,read,x,7,55,60,a,b\n2,wr", False),
        ("1,read,y,7,55,60,a,b\n2,wr", False),
        ("1,read,x,2,55,60,a,b\n1,read,x,1,65,70,a,b\n2,wr", False),
    ],
)
def test_a_violation_stands_unless_one_agreeing_write_explains_it(tmp_path, rest, valid):
    assert verdict(tmp_path, {"h.csv": HEADER + STALE + rest}) == valid


@pytest.mark.parametrize(
    ("model", "rows", "valid"),
    [
        ("counter", "0,add,x,1,0,1,a,b\n1,read,x,6,5,6,a,b\n2,add,x,5,2", UNKNOWN),
        ("counter", "0,add,x,1,0,1,a,b\n1,read,x,6,5,6,a,b\n2,add,x,4,2", False),
        ("counter", "0,add,x,1,0,1,a,b\n1,read,x,6,5,6,a,b\n2,add,x,", UNKNOWN),
        ("counter", "0,add,x,1,0,1,a,b\n1,read,x,6,5,6,a,b\n2,add,y,", False),
        ("set", '0,add,x,1,0,1,a,b\n1,read,x,"[1,2]",5,6,a,b\n2,add,x,', UNKNOWN),
        ("set", '0,add,x,1,0,1,a,b\n1,read,x,"[1,2,3]",5,6,a,b\n2,add,x,', False),
        ("g-set", STALE_SET + "1,read,x,", UNKNOWN),
        ("g-set", STALE_SET + "1,add,x,3,9", False),
        ("cas-register", STALE + '2,cas,x,"[2,1]",4', UNKNOWN),
        ("cas-register", STALE + '2,cas,x,"[7,1]",4', False),
        ("cas-register", STALE + '2,cas,x,"[2,3', False),
    ],
)
def test_the_legible_part_limits_other_updates(tmp_path, model, rows, valid):
    assert verdict(tmp_path, {"h.csv": HEADER + rows}, model) == valid


@pytest.mark.parametrize(
    ("line", "valid"),
    [
        ('{"start": 3, "value": [["w", "x", 2]], "en', UNKNOWN),
        ('{"start": 3, "value": [["w", "y", 2]], "en', False),
        ('{"start": 3, "value": [["w", "y", 2], ["w', UNKNOWN),
        ('{"start": 7, "value": [["w", "y", 2], ["w', False),
    ],
)
def test_the_legible_part_limits_a_transaction(tmp_path, line, valid):
    rows = [
        {"start": at, "value": [step], "end": at + 1, "client": 0}
        for at, step in [(0, ["w", "x", 1]), (5, ["r", "x", 2])]
    ]
    files = {"h.jsonl": WRITERS["jsonl"](rows) + line}
    assert verdict(tmp_path, files, "strict-serializable") == valid


@pytest.mark.parametrize(("second", "valid"), [("3,write,y,7", UNKNOWN), ("3,write,y,8", False)])
def test_each_merged_file_may_lack_one_write(tmp_path, second, valid):
    files = {"a.csv": f"{HEADER}{STALE}2,wr", "b.csv": f"{HEADER}4,read,y,7,55,60,a,b\n{second}"}
    assert verdict(tmp_path, files) == valid


SHORT = "client,op,key,value,start,end\n"
VALUE_LAST = "client,op,start,end,value\n"


@pytest.mark.parametrize(
    ("read", "cut", "valid"),
    [
        ("0.00001", "0.000", UNKNOWN),
        ("0.00001", "1e-", UNKNOWN),
        ("0.00001", "0.001", False),
        ("150", "1.5", UNKNOWN),
        ("150", "1.50E+", UNKNOWN),
        ("150", "1.6e", False),
        ("1.5", "1.50", UNKNOWN),
        ("1.55", "1.50", False),
        ("#{1 2}", "#{2 ", UNKNOWN),
        ("#{[1] [2 3]}", "#{[2 ", UNKNOWN),
        ("#{1 2}", "#{3 ", False),
        ("[1 2]", "[2 ", False),
    ],
)
def test_a_cut_value_may_have_another_spelling(tmp_path, read, cut, valid):
    text = (
        "{:client 1 :op :write :value 7 :start 1 :end 2}\n"
        f"{{:client 2 :op :read :value {read} :start 5 :end 6}}\n"
        f"{{:client 3 :op :write :value {cut}"
    )
    assert verdict(tmp_path, {"h.edn": text}) == valid


@pytest.mark.parametrize(("cut", "valid"), [('"a\n', UNKNOWN), ('"a\nb', UNKNOWN), ('"x\n', False)])
def test_a_cut_cell_may_contain_a_newline(tmp_path, cut, valid):
    text = VALUE_LAST + '1,write,1,2,z\n2,read,5,6,"a\nbc"\n3,write,3,4,' + cut
    assert verdict(tmp_path, {"h.csv": text}) == valid


LOST = SHORT + "1,add,x,1,1,2\n1,add,x,2,3,4\n2,read,x,[1],5,6\n"
PHANTOM = SHORT + '1,add,x,1,1,2\n2,read,x,"[1,99]",3,4\n'
LOST_THEN = "client,op,value,status,start,end\n1,add,1,ok,1,2\n1,add,2,ok,3,4\n2,read,[1],ok,5,6\n"
REGISTER = SHORT + "1,write,x,1,10,20\n1,write,x,2,30,40\n"
THREE_JOBS = SHORT + "1,enqueue,x,1,1,2\n1,enqueue,x,2,3,4\n1,enqueue,x,3,5,6\n1,dequeue,x,3,7,8\n"
QUOTED_READ = VALUE_LAST + '1,write,1,2,5\n1,read,3,4,"""\\""x"""\n'
COUNTER = VALUE_LAST + "1,add,1,2,5\n2,read,3,4,5\n"


@pytest.mark.parametrize(
    ("model", "text", "valid"),
    [
        ("g-set", LOST + "3,read,x,[", UNKNOWN),
        ("g-set", LOST + "3,read,y,[", False),
        ("g-set", PHANTOM + "3,read,x,[", False),
        ("g-set", LOST_THEN + "3,read,,fail,7", False),
        ("set", PHANTOM + "3,remove,x,1", False),
        ("set", LOST + "3,remove,x,2", UNKNOWN),
        ("set", LOST + "3,rem", UNKNOWN),
        ("set", LOST + "3,remove,x,1", False),
        ("list", PHANTOM.replace("add", "append") + "3,app", UNKNOWN),
        ("list", PHANTOM.replace("add", "append").replace("99", "98,99") + "3,app", False),
        ("stack", SHORT + "1,push,x,1,1,2\n1,push,x,2,3,4\n1,pop,x,1,5,6\n3,po", UNKNOWN),
        ("stack", SHORT + "1,push,x,1,1,2\n1,push,x,2,3,4\n1,pop,x,9,5,6\n3,po", False),
        ("fifo-queue", THREE_JOBS + "2,dra", UNKNOWN),
        ("fifo-queue", THREE_JOBS + "2,deq", False),
        # These last rows look complete.
        ("register", QUOTED_READ + '2,write,0,9,"""\\"', UNKNOWN),
        ("register", QUOTED_READ + '2,write,0,9,"""y"""', False),
        ("register", REGISTER + "3,read,x,2,50,60\n2,read,x,1,50,60", False),
        ("register", REGISTER + "3,read,x,3,50,60\n3,read,x,2,70,80\n2,write,x,3,11,12", False),
        ("register", REGISTER + "3,read,x,3,50,60\n2,write,x,3,11,12", UNKNOWN),
        ("counter", COUNTER + "1,add,5,6,2\n2,read,7,8,5", False),
        ("counter", COUNTER + "1,add,5,6,47\n2,read,7,8,5", UNKNOWN),
        ("fifo-queue", VALUE_LAST + "1,enqueue,1,2,5\n1,enqueue,3,4,6\n2,dequeue,5,6,6", False),
    ],
)
def test_an_excuse_covers_only_what_the_last_row_could_change(tmp_path, model, text, valid):
    assert verdict(tmp_path, {"h.csv": text}, model) == valid


@pytest.mark.parametrize(
    ("cut", "valid"),
    [
        ("{:process 1 :type :ok :f :read :value [1", UNKNOWN),
        ("{:process 1 :ty", UNKNOWN),
        ("{:process 1 :type :fail :f :read", False),
        ("{:process 0 :type :invoke :f :read", False),
    ],
)
def test_only_a_completion_may_be_the_final_read(tmp_path, cut, valid):
    done = [("add", 1, 1), ("add", 2, 2), ("read", "nil", "[1]")]
    text = "".join(
        f"{{:process 0 :type :invoke :f :{f} :value {argument}}}\n"
        f"{{:process 0 :type :ok :f :{f} :value {result}}}\n"
        for f, argument, result in done
    )
    text += "{:process 1 :type :invoke :f :read :value nil}\n" + cut
    assert verdict(tmp_path, {"h.edn": text}, "g-set") == valid


@pytest.mark.parametrize("steps", ["[1,[]]", "[[]]", "[{}]", "[null]", '[["w"]]'])
def test_malformed_steps_in_a_cut_row_rule_out_nothing(tmp_path, steps):
    rows = [
        {"client": at, "op": "txn", "value": [step], "start": at, "end": at + 1}
        for at, step in [(0, ["w", "x", 1]), (5, ["r", "x", 2])]
    ]
    text = WRITERS["jsonl"](rows) + f'{{"client":3,"op":"txn","value":{steps},"sta'
    assert verdict(tmp_path, {"h.jsonl": text}, "serializable") == UNKNOWN
