"""A cut last row makes a violation unknown only if a completion of the row may explain it.

See "The last line is truncated" in docs/reference/histories.md.
"""

import json

from harness.checkers.history_files import cut_writes
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.verdict import UNKNOWN
from tests.support.short_runs import table

HEADER = "client,op,key,value,start,end,node"
STATUS = "client,op,key,value,status,start,end,node"
VALUE_FIRST = "client,key,value,start,op,end,node"
RESULT = "client,op,key,value,result,start,end,node"
FINAL = "client,op,key,value,final,start,end,node"
START_FIRST = "client,op,key,start,value,end,node"


def check(folder, model, lines, name="h.csv", **options):
    """Check a file whose last line has no newline."""
    (folder / name).write_text("\n".join(lines))
    return check_file(
        folder / name, HistoryFileOptions(model=model, is_initial_known=True, **options)
    )


def rows(*lines, header=HEADER):
    """Complete all lines but the last with a cell `node`."""
    return [header, *(f"{line},a" for line in lines[:-1]), lines[-1]]


def events(*lines):
    return rows(*lines, header="time,process,type,f,value,node")


def elements(count):
    return f'1,read,x,"{list(range(1, count + 2))}",5,6'


WRITE, PHANTOM, ADD = "0,write,x,1,0,1", "1,read,x,7,5,6", "0,add,x,1,0,1"
PHANTOM_SET = '1,read,x,"[1,7]",5,6'
TEXT = "0,put,x,a,0,1", "1,get,x,ab,5,6"
CAS, OPEN_CAS = '1,cas,x,"[5,6]",5,6', ("0,write,x,1,ok,0,1", '1,cas,x,"[5,6]",info,2,3')
TWO_PHANTOMS = "1,read,x,98,95,96", "1,read,x,99,97,98"
SUM = "0,add,x,0,1,1", "1,read,x,5,6,6"


@table(
    "model, lines, valid",
    {
        "it began after the read": ("register", rows(WRITE, PHANTOM, "2,write,x,7,9,"), False),
        "a model without real time": (
            "sequential",
            rows(WRITE, PHANTOM, "2,write,x,7,9,"),
            UNKNOWN,
        ),
        "a delete": ("register", rows(WRITE, "1,read,x,,5,6", "2,del"), UNKNOWN),
        "a write is no delete": ("register", rows(WRITE, "1,read,x,,5,6", "2,write,x,3,"), False),
        "the first write": ("register", rows(PHANTOM, "1,read,x,7,8,9", "2,wr"), UNKNOWN),
        "the first put": ("text", rows(TEXT[1], "1,get,x,ab,8,9", "2,put,x,ab,0"), UNKNOWN),
        "a put": ("text", rows(*TEXT, "2,put,x,ab,2"), UNKNOWN),
        "the first append": ("text", rows(*TEXT, "2,append,x,b,2"), UNKNOWN),
        "a put after appends": ("text", rows("0,append,x,a,0,1", "1,get,x,b,5,6", "2,pu"), UNKNOWN),
        "a cas needs it": ("cas-register", rows(WRITE, CAS, "2,write,x,5,2"), UNKNOWN),
        "it needs another value": ("cas-register", rows(WRITE, CAS, "2,write,x,4,2"), False),
        "an indeterminate cas needs it": (
            "cas-register",
            rows(*OPEN_CAS, "0,read,x,6,ok,5,6", "2,write,x,5,o", header=STATUS),
            UNKNOWN,
        ),
        "the first cas": ("cas-register", rows(WRITE, PHANTOM, '2,cas,x,"[1,'), UNKNOWN),
        "a cas with a cut bracket": ("cas-register", rows(WRITE, PHANTOM, '2,cas,x,"['), UNKNOWN),
        "an indeterminate cas that no counterexample shows": (
            "cas-register",
            rows(*OPEN_CAS, "0,read,x,6,ok,5,6", "2,write,x,4,o", header=STATUS),
            False,
        ),
        "a cut put beside a get": (
            "register",
            rows("0,put,x,1,0,1", "1,get,x,7,5,6", "1,get,x,8,7,8", "2,pu"),
            False,
        ),
        "a cut name on another model": (
            "text",
            rows(*TEXT, "0,append,x,c,7,8", "2,ap"),
            UNKNOWN,
        ),
        "only a queue is drained": ("set", rows(ADD, PHANTOM_SET, "2,dr"), False),
        "removals on its own key": (
            "set",
            rows(
                ADD,
                "1,read,x,[],5,6",
                *(f"0,add,y,{n},7,8" for n in range(30)),
                "1,read,x,[9],9,10",
                "2,rem",
            ),
            False,
        ),
        "a user's model may have any operation": (
            "harness.models.register:Register",
            rows(WRITE, PHANTOM, "2,zz"),
            UNKNOWN,
        ),
        "few elements are tried": ("set", rows(ADD, elements(2), "2,add,x,"), False),
        "too many to try": ("set", rows(ADD, elements(25), "2,add,x,"), UNKNOWN),
        "its digits exclude them": ("set", rows(ADD, elements(25), "2,add,x,9"), False),
        "an element is a list": (
            "set",
            rows(ADD, '0,add,x,"[1,2]",2,3', '1,read,x,"[1,[1,2],[3,4]]",5,6', "2,add,x,"),
            UNKNOWN,
        ),
        "an unknown amount": ("counter", rows(*SUM, "2,add,x,2,", header=START_FIRST), UNKNOWN),
        "added after the read": ("counter", rows(*SUM, "2,add,x,7,", header=START_FIRST), False),
        "two keys need it": (
            "counter",
            rows(*SUM, "1,read,y,7,6,8", "2,add,", header=START_FIRST),
            False,
        ),
        "a cut name": ("counter", rows(*SUM, "2,ad", header=START_FIRST), UNKNOWN),
        "no such operation": ("counter", rows(*SUM, "2,wr", header=START_FIRST), False),
        "the first decrement": ("pn-counter", rows(ADD, "1,read,x,0,5,6", "2,add,x,-"), UNKNOWN),
        "a user's write may mean anything": (
            "harness.models.register:Register",
            rows(*TWO_PHANTOMS, "2,write,x,"),
            UNKNOWN,
        ),
        "only the values of the counterexample count towards the limit": (
            "register",
            rows(
                *(
                    f"0,{f},x,{n},{3 * n + at},{3 * n + at}"
                    for n in range(25)
                    for at, f in enumerate(("write", "read"))
                ),
                *TWO_PHANTOMS,
                "2,wr",
            ),
            False,
        ),
        "a failed write": (
            "register",
            rows(OPEN_CAS[0], "1,read,x,7,ok,5,6", "2,write,x,7,fail,", header=STATUS),
            False,
        ),
        "a marked final read is not replaced": (
            "g-set",
            rows(
                "0,add,x,1,,0,1",
                "0,add,x,2,,2,3",
                "1,read,x,[1],true,5,6",
                "2,read,x,",
                header=FINAL,
            ),
            False,
        ),
        "the final read stays marked": (
            "g-set",
            rows(
                "0,add,x,1,,0,1",
                '1,read,x,"[1,7]",true,5,6',
                "1,read,x,[],,7,8",
                "2,add,x,",
                header=FINAL,
            ),
            UNKNOWN,
        ),
        "a failed update stays failed": (
            "counter",
            rows(
                "0,add,x,5,fail,0,9",
                "0,add,x,1,ok,10,11",
                "1,read,x,5,ok,2,3",
                "2,add,x,,ok,7,",
                header=STATUS,
            ),
            False,
        ),
        "the model rejects it": ("counter", rows(*SUM, "2,incr,x,5,2"), UNKNOWN),
        "a cut set after an append": (
            "text",
            rows("0,append,x,a,0,1", "1,get,x,b,5,6", "2,se"),
            UNKNOWN,
        ),
        "a write beside appends": (
            "sequential",
            rows("0,append,y,1,0,1", "0,read,y,[1],2,3", PHANTOM, "2,wr"),
            UNKNOWN,
        ),
        "it began after the timeout of a cas": (
            "cas-register",
            rows(*OPEN_CAS, "0,read,x,6,ok,5,6", "2,write,x,5,ok,4,", header=STATUS),
            UNKNOWN,
        ),
        "unrelated cas operations do not count towards the limit": (
            "cas-register",
            rows(
                OPEN_CAS[0],
                *(f'0,cas,x,"[{n},{n + 1}]",ok,{2 * n},{2 * n + 1}' for n in range(1, 27)),
                *(f'{n},cas,y,"[{n},0]",info,1,2' for n in range(3, 29)),
                "1,read,x,98,ok,95,96",
                "1,read,x,99,ok,97,98",
                "2,wr",
                header=STATUS,
            ),
            False,
        ),
        "the model rejects its argument": (
            "set",
            rows(ADD, "0,add,x,2,2,3", "1,read,x,[],5,6", '2,remove,x,"[1,'),
            UNKNOWN,
        ),
        "a write of a pair is no cas": (
            "cas-register",
            rows(WRITE, '0,cas,x,"[1,2]",2,3', PHANTOM, '2,write,x,"[2,7]",2'),
            False,
        ),
        "the cut name of the first cas": ("cas-register", rows(WRITE, PHANTOM, "2,ca"), UNKNOWN),
        "the argument of the first cas": (
            "cas-register",
            rows("0,x,1,0,write,1", "1,x,7,5,read,6", '2,x,"[1,7]",2,', header=VALUE_FIRST),
            UNKNOWN,
        ),
        "another value before the name": (
            "cas-register",
            rows(
                "0,x,1,0,write,1",
                '0,x,"[1,2]",2,cas,3',
                "1,x,7,5,read,6",
                "2,x,3,2,",
                header=VALUE_FIRST,
            ),
            False,
        ),
        "another cut value before the name": (
            "register",
            rows("0,x,1,0,write,1", "1,x,7,5,read,6", "2,x,3", header=VALUE_FIRST),
            False,
        ),
        "two reads need different cas operations": (
            "cas-register",
            rows(WRITE, *TWO_PHANTOMS, '2,cas,x,"[1'),
            False,
        ),
        "unobserved elements do not count towards the limit": (
            "set",
            rows(ADD, elements(2), *(f"0,add,x,{n},{n},{n}" for n in range(10, 35)), "2,add,x,"),
            False,
        ),
        "nor do those of another key": (
            "set",
            rows(
                ADD,
                elements(2),
                *(f"0,add,y,{n},{n},{n}" for n in range(10, 35)),
                f'1,read,y,"{list(range(10, 35))}",40,41',
                "2,add,x,",
            ),
            False,
        ),
        "two dequeues need different elements": (
            "fifo-queue",
            rows("1,dequeue,x,7,5,6", "1,dequeue,x,8,7,8", "0,enqueue,x,1,9,10", "2,enqueue,x,"),
            False,
        ),
        "no element explains an empty queue": (
            "fifo-queue",
            rows("0,enqueue,x,1,0,1", "1,dequeue,x,,5,6", "1,dequeue,x,1,7,8", "2,enqueue,x,"),
            False,
        ),
        "the first list in a queue": (
            "fifo-queue",
            rows('1,dequeue,x,"[3,4]",5,6', "0,enqueue,x,1,7,8", '2,enqueue,x,"[3,'),
            UNKNOWN,
        ),
        "a log on another key": (
            "log",
            rows('0,poll,k,,"[[1,12]]",5,6', "1,append,k,5,0,0,1", "1,append,j,12,", header=RESULT),
            False,
        ),
        "a pop with a legible end": (
            "stack",
            [
                RESULT + ",host",
                "0,push,x,1,,0,1,a,b",
                "0,push,x,2,,2,3,a,b",
                "1,pop,x,,1,8,9,a,b",
                "2,pop,x,,2,4,5,",
            ],
            UNKNOWN,
        ),
        "an operation is pending": (
            "register",
            events(
                "5,1,invoke,read,",
                "6,1,ok,read,7",
                "7,1,invoke,read,",
                "8,1,ok,read,8",
                "9,0,invoke,write,1",
                "1,2,invoke,write,",
            ),
            False,
        ),
        "a dequeue names its element twice": (
            "fifo-queue",
            events("5,1,invoke,dequeue,7", "6,1,ok,dequeue,7", "1,2,invoke,enqueue,"),
            UNKNOWN,
        ),
        "the first list in a list": (
            "list",
            rows("0,append,x,1,0,1", '1,read,x,"[1,[3,4]]",5,6', '2,append,x,"[3,'),
            UNKNOWN,
        ),
        "a size does not help": (
            "set",
            rows(ADD, "1,size,x,1,2,3", elements(2), "2,add,x,"),
            False,
        ),
    },
)
def test_single_operations(tmp_path, model, lines, valid):
    assert check(tmp_path, model, lines).verdict.valid == valid


def test_a_violation_is_unproven_if_too_many_writes_remain_to_try(tmp_path, monkeypatch):
    monkeypatch.setattr(cut_writes, "MAX_CHECKS", 1)
    assert check(tmp_path, "set", rows(ADD, elements(2), "2,add,x,")).verdict.valid == UNKNOWN


def records(*operations):
    """Return a JSON line for each (name, value). They follow each other at intervals of 5."""
    return [
        json.dumps({"client": n, "op": f, "value": value, "start": 5 * n, "end": 5 * n + 1})
        for n, (f, value) in enumerate(operations)
    ]


@table(
    "cut, valid",
    {
        "the value": ('"write","value":["x",7],', UNKNOWN),
        "another value": ('"write","value":["x",3],', False),
        "another key": ('"write","value":["y",7],', False),
        "no argument yet": ('"write","val', UNKNOWN),
        "a cas": ('"cas","value":["x",[1,7]],', UNKNOWN),
        "a flat argument": ('"write","value":["x",1,7],', UNKNOWN),
    },
)
def test_the_argument_may_contain_the_key(tmp_path, cut, valid):
    lines = [*records(("write", ["x", 1]), ("read", ["x", 7])), '{"client":2,"op":' + cut]
    result = check(tmp_path, "cas-register", lines, "h.jsonl", independent=True)
    assert result.verdict.valid == valid


def keyed(*operations, cut):
    return [*records(("write", ["x", 1]), *operations), '{"client":9,"op":' + cut]


@table(
    "lines, valid",
    {
        "a read without a value": (keyed(("read", ["x", 7]), cut='"read","value":null,'), False),
        "a cas of another value": (
            keyed(("read", ["x", 7]), cut='"cas","value":["x",[1,3]],'),
            False,
        ),
        "a cas that may get its expected value later": (
            keyed(("read", ["x", 7]), cut='"cas","value":["x",7],'),
            UNKNOWN,
        ),
    },
)
def test_the_legible_part_limits_an_argument_with_a_key(tmp_path, lines, valid):
    result = check(tmp_path, "cas-register", lines, "h.jsonl", independent=True)
    assert result.verdict.valid == valid


W, APPEND = [["w", "x", 1]], [["append", "x", 1]]
CUT_STEPS = '"value":[["'


@table(
    "transactions, cut, valid",
    {
        "a read of an unwritten value": ([W, [["r", "x", 2]]], CUT_STEPS, UNKNOWN),
        "it began later": ([W, [["r", "x", 2]]], '"start":9,' + CUT_STEPS, False),
        "an older value again": ([W, [["w", "x", 2]], [["r", "x", 1]]], CUT_STEPS, UNKNOWN),
        "which began later": (
            [W, [["w", "x", 2]], [["r", "x", 1]]],
            '"start":19,' + CUT_STEPS,
            False,
        ),
        "an unknown element": (
            [APPEND, [["r", "x", [1, 2]], ["r", "y", None]]],
            CUT_STEPS,
            UNKNOWN,
        ),
        "no append hides another": (
            [APPEND, [["append", "x", 2]], [["r", "x", [1]], ["r", "y", None]]],
            CUT_STEPS,
            False,
        ),
        "its reads are omitted": (
            [W, [["r", "x", 2]]],
            '"value":[["r","y",9],["w","x",2]],',
            UNKNOWN,
        ),
        "one malformed step": ([W, [["r", "x", 2]]], '"value":[["w","y",2],["w","x"]],', UNKNOWN),
    },
)
def test_whole_transactions(tmp_path, transactions, cut, valid):
    lines = with_cut(*transactions, cut=cut)
    assert check(tmp_path, "strict-serializable", lines, "h.jsonl").verdict.valid == valid


def with_cut(*transactions, cut):
    return [*records(*(("txn", each) for each in transactions)), '{"client":9,"op":"txn",' + cut]


@table(
    "model, lines, valid",
    {
        "real time does not matter": (
            "serializable",
            with_cut(W, [["r", "x", 2]], cut='"start":9,' + CUT_STEPS),
            UNKNOWN,
        ),
        "a read": (
            "serializable",
            [*records(("txn", W), ("txn", [["r", "x", 2]])), '{"op":"read","val'],
            False,
        ),
        "no steps, and it began later": (
            "strict-serializable",
            with_cut(W, [["r", "x", 2]], cut='"start":9,"value":null,'),
            False,
        ),
        "a short step, and it began later": (
            "strict-serializable",
            with_cut(W, [["r", "x", 2]], cut='"start":9,"value":[["w","y",2],["w","x"]],'),
            False,
        ),
        "a scalar step, and it began later": (
            "strict-serializable",
            with_cut(W, [["r", "x", 2]], cut='"start":9,"value":[7],'),
            False,
        ),
        "a register holds a list": (
            "serializable",
            with_cut(W, [["w", "x", 2]], [["r", "x", [1, 2]]], cut='"start":19,' + CUT_STEPS),
            UNKNOWN,
        ),
        "groups of keys": (
            "serializable",
            with_cut([0, W], [0, [["r", "x", 2]]], cut='"start":9,"value":[0,[["'),
            UNKNOWN,
        ),
        "a failed append is repeated": (
            "serializable",
            [
                '{"client":3,"op":"txn","value":[["append","x",2]],"start":0,"end":1,"status":"fail"}',
                *(
                    line[:-1] + ',"status":"ok"}'
                    for line in records(("txn", APPEND), ("txn", [["r", "x", [1, 2]]]))
                ),
                '{"client":9,"op":"txn",' + CUT_STEPS,
            ],
            UNKNOWN,
        ),
        "a failure without steps": (
            "strict-serializable",
            [
                '{"client":3,"op":"txn","value":null,"start":0,"end":1,"error":"timeout"}',
                *with_cut(W, [["r", "x", 2]], cut='"start":9,' + CUT_STEPS),
            ],
            False,
        ),
    },
)
def test_unusual_transactions(tmp_path, model, lines, valid):
    assert check(tmp_path, model, lines, "h.jsonl").verdict.valid == valid


def steps(*lines):
    return rows(*lines, header="session,txn,op,key,value,start,end,node")


REGISTERS = "0,1,w,x,1,0,1", "1,2,r,x,2,5,6"
LISTS = "0,1,append,x,1,0,1", '1,2,r,x,"[1,2]",5,6'
ABSENT = "0,1,w,x,1,0,1", "1,2,r,x,,5,6"


@table(
    "model, lines, valid",
    {
        "the write": ("strict-serializable", steps(*REGISTERS, "2,3,w,x,2,3"), UNKNOWN),
        "another key": ("strict-serializable", steps(*REGISTERS, "2,3,w,y,2,3"), False),
        "another value": ("strict-serializable", steps(*REGISTERS, "2,3,w,x,3,3"), False),
        "a delete is no write": ("strict-serializable", steps(*REGISTERS, "2,3,del"), False),
        "it began later": ("strict-serializable", steps(*REGISTERS, "2,3,w,x,2,9,"), False),
        "without real time": ("serializable", steps(*REGISTERS, "2,3,w,x,2,9,"), UNKNOWN),
        "a delete": ("strict-serializable", steps(*ABSENT, "2,3,del"), UNKNOWN),
        "a write is no delete": ("strict-serializable", steps(*ABSENT, "2,3,w,x,3,3"), False),
        "the append": ("serializable", steps(*LISTS, "2,3,append,x,2,3"), UNKNOWN),
        "another element": ("serializable", steps(*LISTS, "2,3,append,x,3,3"), False),
        "a write to a list": ("serializable", steps(*LISTS, "2,3,w,x,"), False),
        "the reader may roll back": ("serializable", steps(*REGISTERS, "1,2,rollb"), UNKNOWN),
        "another session may": ("serializable", steps(*REGISTERS, "0,1,rollb"), False),
        "an append to an absent key": (
            "serializable",
            steps(*LISTS, "1,2,r,y,,6,7", "2,3,append,y,3,3"),
            False,
        ),
        "a rollback without sessions": (
            "serializable",
            rows("1,w,x,1,0,1", "2,r,x,2,5,6", "2,rollb", header="txn,op,key,value,start,end,node"),
            UNKNOWN,
        ),
        "an aborted write stays aborted": (
            "serializable",
            steps("0,1,w,x,2,0,1", "0,1,abort,,,1,2", REGISTERS[1], "0,1,r,y"),
            False,
        ),
    },
)
def test_single_steps(tmp_path, model, lines, valid):
    assert check(tmp_path, model, lines).verdict.valid == valid


def value_last(*lines):
    return ["client,op,key,start,end,value", *lines]


def end_last(*lines):
    return ["client,op,key,value,start,end", *lines]


TWO_WRITES = "0,write,x,1,2,12", "0,write,x,3,4,1", "0,write,x,5,6,123"
STALE = "0,write,x,1,1,2", "0,write,x,2,3,4"
ONE_ADD = "0,add,x,1,2,5", "0,read,x,3,4,5"


@table(
    "model, lines, valid",
    {
        "a longer value repairs it": (
            "register",
            value_last(*TWO_WRITES, "1,read,x,7,8,12"),
            UNKNOWN,
        ),
        "a longer value occurs": (
            "register",
            value_last(*TWO_WRITES, "0,write,x,7,8,4", "1,read,x,9,10,12"),
            UNKNOWN,
        ),
        "no longer value occurs": (
            "register",
            value_last("0,write,x,1,2,1", "0,write,x,3,4,2", "1,read,x,5,6,1"),
            False,
        ),
        "a closed bracket": (
            "set",
            value_last("0,add,x,1,2,1", "1,read,x,2,3,[1]", "0,add,x,3,4,2", "1,read,x,5,6,[1]"),
            False,
        ),
        "a longer sum": (
            "counter",
            value_last(*ONE_ADD, "0,add,x,5,6,47", "1,read,x,7,8,5"),
            UNKNOWN,
        ),
        "no longer sum": (
            "counter",
            value_last(*ONE_ADD, "0,add,x,5,6,2", "1,read,x,7,8,5"),
            False,
        ),
        "too many sums to try": (
            "counter",
            value_last(*ONE_ADD, "0,add,x,5,6,900", "1,read,x,7,8,5"),
            UNKNOWN,
        ),
        "a longer negative sum": (
            "pn-counter",
            value_last("0,add,x,1,2,-5", "0,add,x,3,4,-47", "1,read,x,7,8,-5"),
            UNKNOWN,
        ),
        "no sum begins with 0": (
            "counter",
            value_last("0,read,x,0,1,0", "0,add,x,2,3,5", "1,read,x,7,8,0"),
            False,
        ),
        "a fraction may follow": (
            "counter",
            value_last(*ONE_ADD, "0,add,x,5,6,0.25", "1,read,x,7,8,5"),
            UNKNOWN,
        ),
        "a longer size": (
            "set",
            value_last(
                *(f"0,add,x,{n},{n},{v}" for n, v in enumerate([1, *range(21, 30)])),
                "1,size,x,20,21,1",
            ),
            UNKNOWN,
        ),
        "the values of transactions are not tried": (
            "strict-serializable",
            [
                "session,txn,op,key,start,end,value",
                "0,1,w,x,1,2,1",
                "0,2,w,x,3,4,2",
                "1,3,r,x,5,6,1",
            ],
            UNKNOWN,
        ),
        "a later end would split the session": (
            "sequential",
            end_last("0,write,x,1,10,11", "0,read,x,1,50,60", "0,write,x,2,20,30"),
            UNKNOWN,
        ),
        "an end before the start was cut": (
            "register",
            end_last("0,write,x,1,1,2", "1,read,x,1,3,4", "2,write,x,3,10,1"),
            True,
        ),
        "a longer concatenation": (
            "text",
            value_last("0,put,x,1,2,a", "0,append,x,3,4,b", "1,get,x,5,6,a"),
            UNKNOWN,
        ),
        "a later end repairs it": (
            "register",
            end_last(
                "0,write,x,1,10,11", "1,read,x,1,50,60", "1,read,x,2,70,80", "2,write,x,2,20,30"
            ),
            UNKNOWN,
        ),
        "its client went on": (
            "register",
            end_last(
                "0,write,x,1,10,11", "0,write,x,2,20,30", "1,read,x,2,70,80", "1,read,x,1,50,60"
            ),
            False,
        ),
        "a longer sum on one of two keys": (
            "counter",
            value_last(*ONE_ADD, "0,add,y,1,2,3", "0,add,x,5,6,47", "1,read,x,7,8,5"),
            UNKNOWN,
        ),
        "a longer amount": (
            "counter",
            value_last(
                "0,add,x,1,2,1",
                "1,read,x,7,8,21",
                "0,add,y,1,2,2",
                "0,read,x,0,0,0",
                "0,add,x,3,4,2",
            ),
            UNKNOWN,
        ),
        "its client's later operation does not bound its end": (
            "register",
            end_last(
                "0,write,x,1,10,11", "1,read,x,1,50,60", "2,read,x,2,70,80", "2,write,x,2,20,30"
            ),
            UNKNOWN,
        ),
        "a longer client is irrelevant": (
            "register",
            ["op,value,start,end,client", "write,1,1,2,1", "write,2,3,4,2", "read,1,5,6,1"],
            False,
        ),
        "unless sessions decide": (
            "sequential",
            ["op,value,start,end,client", "write,1,1,2,1", "write,2,3,4,1", "read,1,5,6,1"],
            UNKNOWN,
        ),
        "a longer key": (
            "register",
            [
                "client,op,value,start,end,key",
                "0,write,1,1,2,k",
                "0,write,2,3,4,k1",
                "1,read,2,5,6,k",
            ],
            UNKNOWN,
        ),
        "a whole name": (
            "register",
            ["client,value,start,end,op", "0,1,1,2,write", "1,1,3,4,read", "1,2,5,6,read"],
            False,
        ),
        "the first of two equal operations": (
            "counter",
            end_last("0,add,x,1,20,30", "1,read,x,0,21,22", "0,add,x,1,10,15"),
            UNKNOWN,
        ),
        "the end of a session": (
            "sequential",
            end_last("0,write,x,1,10,11", "0,write,x,2,20,30", "0,read,x,1,50,60"),
            False,
        ),
        "only another session went on": (
            "sequential",
            end_last(
                "0,write,x,1,10,11", "0,write,x,2,20,30", "1,read,x,2,70,80", "0,read,x,1,50,60"
            ),
            False,
        ),
        "an amount that a read needs": (
            "counter",
            value_last("0,add,x,1,2,10", "0,add,y,3,4,2", "1,read,x,7,8,31", "0,add,x,5,6,2"),
            UNKNOWN,
        ),
        "no longer amount": (
            "counter",
            value_last("0,add,x,1,2,10", "0,add,y,3,4,2", "1,read,x,7,8,45", "0,add,x,5,6,2"),
            False,
        ),
        "reads do not raise the limit of a sum": (
            "counter",
            value_last(
                *ONE_ADD, "0,add,x,5,6,2", "2,add,y,1,2,300", "2,read,y,3,4,300", "1,read,x,7,8,5"
            ),
            False,
        ),
        "no negative sum begins with 0": (
            "pn-counter",
            value_last("0,add,y,0,1,0", "0,add,x,2,3,-5", "1,read,x,7,8,0"),
            False,
        ),
        "no longer result": (
            "counter",
            [
                "client,op,value,start,end,result",
                "0,add,5,1,2,",
                "0,read,,3,4,5",
                "0,add,2,5,6,",
                "1,read,,7,8,5",
            ],
            False,
        ),
        "an empty remark": (
            "register",
            [HEADER, *(f"{line}," for line in (*STALE, "1,read,x,1,5,6"))],
            False,
        ),
        "a closed list of several elements": (
            "set",
            value_last("0,add,x,1,2,1", "0,add,x,3,4,2", "0,add,x,5,6,3", '1,read,x,7,8,"[1,2]"'),
            False,
        ),
        "nothing begins with nil": (
            "register",
            value_last("1,read,x,0,0,nil", "0,write,x,1,2,1", "1,read,x,3,4,1", "1,read,x,5,6,nil"),
            False,
        ),
        "no longer value repairs a cas": (
            "cas-register",
            [
                "client,op,start,end,expected,value",
                "0,write,1,2,,1",
                "0,write,3,4,,2",
                "1,cas,5,6,1,2",
            ],
            False,
        ),
        "steps without times": (
            "read-atomic",
            ["session,txn,op,key,value", "0,1,w,x,1", "0,2,w,x,2", "0,3,r,x,1"],
            UNKNOWN,
        ),
        "a longer amount in a pn-counter": (
            "pn-counter",
            value_last("0,add,x,1,2,10", "0,add,y,3,4,2", "1,read,x,7,8,31", "0,add,x,5,6,2"),
            UNKNOWN,
        ),
        "a longer size after a removal": (
            "set",
            value_last(
                *(f"0,add,x,{n},{n},{v}" for n, v in enumerate([1, *range(21, 30)])),
                "0,remove,x,11,12,29",
                "0,add,x,13,14,29",
                "1,size,x,20,21,1",
            ),
            UNKNOWN,
        ),
        "the other rows alone are rejected": (
            "register",
            end_last("0,write,x,,1,2", "1,read,x,,50,60", "1,read,x,1,70,80", "2,write,x,1,20,30"),
            UNKNOWN,
        ),
    },
)
def test_a_row_that_looks_complete(tmp_path, model, lines, valid):
    assert check(tmp_path, model, lines).verdict.valid == valid


@table(
    "model, lines, options, valid",
    {
        "keys that are not independent": (
            "register",
            rows(WRITE, PHANTOM, "2,write,x,7,2"),
            {"independent": False},
            UNKNOWN,
        ),
        "a longer initial value": (
            "register",
            value_last("0,write,y,1,2,1", "1,read,x,5,6,1"),
            {"initial": 12},
            UNKNOWN,
        ),
        "an overwritten initial value": (
            "register",
            value_last("0,write,x,1,2,1", "0,write,x,3,4,900", "1,read,x,5,6,1"),
            {"initial": 12},
            False,
        ),
        "a log of steps": (
            "read-atomic",
            ["w x 1", "---", "w x 2", "---", "r x 1"],
            {"name": "h.txt"},
            False,
        ),
        "a valid row that spans lines": (
            "register",
            value_last('0,write,x,1,2,"a', 'b"', '1,read,x,3,4,"a', 'b"'),
            {},
            True,
        ),
        "a pending read of an unknown key": (
            "g-set",
            [
                *(
                    f"{{:process 0 :type :{t} :f :{f} :value [:{k} {v}]}}"
                    for k in "xy"
                    for f, *vs in (("add", 1, 1), ("read", "nil", "[]"))
                    for t, v in zip(("invoke", "ok"), vs, strict=True)
                ),
                "{:process 1 :type :invoke :f :read :value nil}",
                "{:process 1 :ty",
            ],
            {"name": "h.edn", "independent": True},
            False,
        ),
        "a log of events": (
            "counter",
            [
                "0 :invoke :add 5",
                "0 :ok :add 5",
                "0 :invoke :add 2",
                "0 :ok :add 2",
                "0 :invoke :add 45",
                "0 :ok :add 45",
                "1 :invoke :read nil",
                "1 :ok :read 5",
            ],
            {"name": "h.txt"},
            UNKNOWN,
        ),
        "a delete without independent keys": (
            "register",
            rows(WRITE, "1,read,x,,5,6", "2,del"),
            {"independent": False},
            UNKNOWN,
        ),
        "another value without independent keys": (
            "register",
            rows(WRITE, PHANTOM, "2,write,x,3,2"),
            {"independent": False},
            False,
        ),
    },
)
def test_other_options_and_formats(tmp_path, model, lines, options, valid):
    assert check(tmp_path, model, lines, **options).verdict.valid == valid


@table(
    "cut, valid",
    {
        "it repairs the later end": ("2,write,x,1,70,", UNKNOWN),
        "another value": ("2,write,x,3,70,", False),
    },
)
def test_a_later_end_may_need_the_cut_write_of_another_file(tmp_path, cut, valid):
    (other := tmp_path / "other.csv").write_text("\n".join(rows("3,read,x,2,31,32", cut)))
    lines = end_last("0,write,x,1,10,11", "0,write,x,2,20,30", "1,read,x,1,50,60")
    assert check(tmp_path, "register", lines, merge=[other]).verdict.valid == valid


def test_an_initial_value_may_be_the_longer_sum(tmp_path):
    lines = value_last("0,add,y,1,2,5", "0,add,x,3,4,1", "1,read,x,7,8,5")
    assert check(tmp_path, "counter", lines, initial_per_key={"x": 58}).verdict.valid == UNKNOWN


def test_the_last_rows_of_two_files_are_not_tried_together(tmp_path):
    (other := tmp_path / "other.csv").write_text(
        "\n".join(end_last("3,read,x,2,70,80", "2,write,x,2,20,30"))
    )
    lines = end_last("0,write,x,1,10,11", "1,read,x,1,50,60")
    assert check(tmp_path, "register", lines, merge=[other]).verdict.valid == UNKNOWN


LOST = "0,add,x,1,0,1", "0,add,x,2,2,3", "1,read,x,[1],5,6"


def test_a_cut_final_read_excuses_only_its_own_key(tmp_path):
    other = (line.replace("x", "y") for line in LOST)
    assert check(tmp_path, "g-set", rows(*LOST, *other, "3,read,")).verdict.valid is False


@table(
    "pending, valid",
    {
        "a read of the key": (":read :value [:x nil]", UNKNOWN),
        "a read of another key": (":read :value [:y nil]", False),
        "a read of an unknown key": (":read :value nil", UNKNOWN),
        "an insertion": (":add :value [:x 3]", False),
    },
)
def test_a_cut_completion_needs_a_pending_read(tmp_path, pending, valid):
    done = [("add", 1, 1), ("add", 2, 2), ("read", "nil", "[1]")]
    lines = [
        f"{{:process 0 :type :{type} :f :{f} :value [:x {value}]}}"
        for f, *values in done
        for type, value in zip(("invoke", "ok"), values, strict=True)
    ]
    lines += [f"{{:process 1 :type :invoke :f {pending}}}", "{:process 1 :ty"]
    assert check(tmp_path, "g-set", lines, "h.edn", independent=True).verdict.valid == valid


def test_a_failed_cas_may_have_observed_any_other_value(tmp_path):
    lines = rows(OPEN_CAS[0], '1,cas,x,"[1,2]",fail,5,6', "2,write,x,9,o", header=STATUS)
    assert check(tmp_path, "cas-register", lines, observe_differed=True).verdict.valid == UNKNOWN


@table(
    "last, warning",
    {"it looks complete": ("1,read,x,7,8,12", False), "it may be cut": ("1,read,x,7,8,9", True)},
)
def test_only_a_suspicious_row_gives_a_warning(tmp_path, last, warning):
    result = check(tmp_path, "register", value_last("0,write,x,1,2,12", "1,read,x,3,4,98", last))
    assert result.verdict.valid is False
    assert any("incomplete" in each for each in result.warnings) is warning


@table(
    "end, is_ignored",
    {"it looks complete": ("60", False), "it may be cut": ("6", True)},
)
def test_a_violation_among_the_other_rows_omits_only_a_suspicious_row(tmp_path, end, is_ignored):
    lines = end_last("0,write,x,1,10,11", "1,read,x,7,20,30", f"2,read,x,1,5,{end}")
    result = check(tmp_path, "register", lines)
    assert result.verdict.valid is False
    assert any("was ignored" in each for each in result.warnings) is is_ignored
