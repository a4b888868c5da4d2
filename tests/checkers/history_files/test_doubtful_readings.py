"""A doubt about a file decides no verdict, and the option that its message names resolves it."""

import os
import random
import threading

import pytest

from harness.checkers.history_files import check as file_check
from harness.cli import run_command
from tests.checkers.history_files.doubtful_files import run as run
from tests.checkers.history_files.doubtful_files import table, text_of
from tests.support.exploration import seeds
from tests.support.judged_runs import INVALID, UNKNOWN, VALID


def events(*operations):
    """Each operation is (process, f, value), optionally with (start, end) and an outcome."""
    found = []
    for at, (process, f, value, *rest) in enumerate(operations):
        start, end = rest[0] if rest else (10 * at + 1, 10 * at + 5)
        event = {"process": process, "f": f}
        found.append({"type": "invoke", **event, "value": None if f == "read" else value})
        found.append({"type": rest[1] if rest[1:] else "ok", **event, "value": value})
        found[-2]["time"], found[-1]["time"] = start, end
    return found


def nil_read(suffix, last):
    operations = (0, "read", None), (0, "write", 1), (1, "read", 1), (1, "read", last)
    return text_of(suffix, events(*operations))


def odd_time(suffix, end, seen):
    """The lines show a read before the second write, but the times show it afterwards."""
    late = (1, "read", seen, (30, 31))
    operations = (0, "write", 1, (1, 2)), late, (0, "write", 2, (10, 11)), (2, "read", 2, (40, end))
    return text_of(
        suffix, events(*operations[: 4 if seen == 1 else 1], *operations[2:] * (seen - 1))
    )


def other_value(suffix, seen):
    records = events((0, "write", 6), (1, "read", 7 if seen == 7 else 8), (0, "write", 8))
    records[1]["value"] = 7
    if seen == 8:
        records = [*records[:2], *events((0, "write", 8, (11, 12)), (1, "read", 8, (13, 14)))]
    if suffix == "jsonl":  # the native format
        records = [{"index": at, **each} for at, each in enumerate(records)]
    return text_of(suffix, records)


def coarse(stale):
    rows = []
    for at in range(40):
        value = at - at % 2 - (2 if stale and at == 7 else 0)
        rows.append(f"{at % 4},{'read' if at % 2 else 'write'},{value},{at // 4},{at // 4}")
    return table("client,op,value,start,end", *rows)


def refused_cas(expected):
    rows = "a,write,,1,,0,1", f"a,cas,{expected},2,false,2,3", "b,read,,,1,4,5"
    return table("client,op,expected,value,result,start,end", *rows)


def blank_status(seen):
    rows = "a,write,1,ok,0,1", "a,write,2,,2,3", f"b,read,{seen},ok,4,5"
    return table("client,op,value,status,start,end", *rows)


NIL = "--assume nil-is-unknown", "--nil-is-a-value"
ORDER = "--assume line-order", "--assume time-order"
VALUE = "--assume completed-value", "--assume invoked-value"
BLANK = "--outcome blank=info", "--outcome blank=ok"
DIFFERED = "--differed ignore", "--differed observe"
# By name: the suffix, a doubtful text, its correct twin, and the options for valid and invalid.
DOUBTS = {
    **{f"nil in {s}": (s, nil_read(s, None), nil_read(s, 1), NIL) for s in ("edn", "log")},
    **{
        f"time {end} in {s}": (s, odd_time(s, end, 1), odd_time(s, end, 2), ORDER)
        for s in ("json", "edn", "csv", "log")
        for end in (None, 39)
    },
    **{
        f"other value in {s}": (s, other_value(s, 7), other_value(s, 8), VALUE)
        for s in ("json", "jsonl", "edn", "csv", "log")
    },
    "coarse times": ("csv", coarse(stale=True), coarse(stale=False), ORDER[::-1]),
    "refused cas": ("csv", refused_cas(1), refused_cas(9), DIFFERED),
    "blank status": ("csv", blank_status(1), blank_status(2), BLANK),
}


@pytest.mark.slow
@pytest.mark.parametrize(("suffix", "doubtful", "twin", "options"), DOUBTS.values(), ids=DOUBTS)
def test_a_doubt_matters_only_if_its_readings_disagree(run, suffix, doubtful, twin, options):
    code, message = run(suffix, doubtful, "--initial", "null")
    assert code == UNKNOWN
    for option, decided in zip(options, (VALID, INVALID), strict=True):
        assert option in message
        assert run(suffix, doubtful, "--initial", "null", *option.split())[0] == decided
    assert run(suffix, twin)[0] == VALID


def test_doubts_that_matter_only_together_are_combined(run):
    """The cas observes something only if its result 0 means a refusal."""
    text = refused_cas(1).replace("false", "0")
    assert run("csv", text, "--outcome", "0=info")[0] == VALID
    assert run("csv", text, "--differed", "ignore")[0] == VALID
    assert run("csv", text)[0] == UNKNOWN


@pytest.mark.parametrize("suffix", ["json", "jsonl", "csv"])
def test_null_is_an_absent_key(run, suffix):
    assert run(suffix, nil_read(suffix, 1))[0] == VALID
    assert run(suffix, nil_read(suffix, None))[0] == INVALID
    assert run(suffix, nil_read(suffix, None), "--assume", "nil-is-unknown")[0] == VALID


@pytest.mark.parametrize(("model", "full"), [("counter", 1), ("set", [1]), ("g-set", [1])])
def test_an_absent_counter_or_collection_is_empty(run, model, full):
    start = (0, "read", None), (0, "add", 1), (1, "read", full)
    for suffix, lost in ("json", INVALID), ("edn", UNKNOWN):
        assert run(suffix, text_of(suffix, events(*start)), model=model)[0] == VALID
        text = text_of(suffix, events(*start, (1, "read", None)))
        assert run(suffix, text, model=model)[0] == lost


def test_an_early_read_of_nil_in_edn_is_no_doubt(run):
    text = text_of(
        "edn", events((0, "read", None), (0, "read", 0), (0, "write", 1), (1, "read", 1))
    )
    assert run("edn", text, "--initial", "0")[0] == VALID


def test_a_file_without_doubts_is_checked_once(run, monkeypatch):
    calls, check_model = [], file_check.check_model
    monkeypatch.setattr(file_check, "check_model", lambda *a: calls.append(a) or check_model(*a))
    run("edn", nil_read("edn", 1))
    assert len(calls) == 1


@pytest.mark.parametrize("name", ["nil in edn", "blank status", "time None in json"])
def test_a_pipe_gets_the_verdict_of_a_file(tmp_path, capsys, name):
    _, doubtful, twin, _ = DOUBTS[name]
    os.mkfifo(pipe := tmp_path / "pipe")
    for text, code in (doubtful, UNKNOWN), (twin, VALID):
        writer = threading.Thread(target=pipe.write_text, args=(text,))
        writer.start()
        assert run_command(["check", "--model", "register", str(pipe)]) == code
        writer.join()
        assert "harness-pipe" not in "".join(capsys.readouterr())


@pytest.mark.slow
@pytest.mark.parametrize("exported", ["edn", "json", "csv"])
@pytest.mark.parametrize("name", DOUBTS)
def test_an_export_keeps_a_doubt(tmp_path, capsys, name, exported):
    suffix, doubtful, _, options = DOUBTS[name]
    (original := tmp_path / f"original.{suffix}").write_text(doubtful)
    cases = [((), UNKNOWN)]
    if options != DIFFERED:  # `export` does not have that option
        cases.append((options[0].split(), VALID))
    for flags, code in cases:
        capsys.readouterr()
        assert run_command(["export", "--format", exported, *flags, str(original)]) == 0
        (copy := tmp_path / f"copy.{exported}").write_text(capsys.readouterr().out)
        assert run_command(["check", "--model", "cas-register", str(copy)]) == code


@pytest.mark.parametrize(
    ("failures", "recovers", "clauses"),
    [(40, False, ("only 2 of 42", "after")), (40, True, ("only 3 of 43",)), (3, False, ("after",))],
)
def test_a_valid_verdict_states_what_it_covers(run, failures, recovers, clauses):
    failed = [(0, "write", 2, (100 + 2 * n, 101 + 2 * n), "fail") for n in range(failures)]
    records = events(
        (0, "write", 1), (1, "read", 1), *failed, *[(1, "read", 1, (900, 901))] * recovers
    )
    records.insert(4, {"type": "info", "process": "nemesis", "f": "start-partition", "time": 50})
    code, message = run("json", text_of("json", records))
    assert code == VALID
    assert all(clause in message for clause in clauses)
    assert ("succeeded after nemesis start-partition" in message) != recovers
    assert "succeeded" not in run("json", nil_read("json", 1))[1]


# The words for (success, an unknown outcome), by the field that has them.
SPELLINGS = [
    ("status", "ok", "timeout"),
    ("status", "ok", None),
    ("status", None, "timeout"),
    ("outcome", "SUCCESS", "unknown"),
    ("success", True, False),
    ("ok", 1, 0),
    ("error", None, "connection reset"),
]


def random_operations(rng, violation):
    """Return sequential (process, f, value, whether it was acknowledged) on one register."""
    found, state = [(0, "read", None, True), (0, "write", 1, True), (1, "read", 1, True)], 1
    for value in range(2, 14):
        is_acknowledged = rng.random() < 0.7
        found.append((value + 2, "write", value, is_acknowledged))
        state = value if is_acknowledged or rng.random() < 0.5 else state
        found.append((rng.randrange(3), "read", state, True))
    last = {None: 99, "stale": 1, "lost": None}[violation]
    return [*found, (0, "write", 99, True), (1, "read", last, True), (2, "read", 99, True)]


def layouts(rng, operations):
    """Yield (suffix, records) for each layout, with random spellings and clocks."""
    for suffix in "csv", "jsonl", "edn":
        for field, success, unknown in SPELLINGS:
            tick = rng.choice([1, 1, 40])
            write, read = rng.choice([("write", "read"), ("SET", "GET"), ("put", "get")])
            yield (
                suffix,
                [
                    {"client": process, "op": read if f == "read" else write, "value": value}
                    | {"start": 10 * at // tick, "end": (10 * at + 5) // tick}
                    | {field: success if is_acknowledged else unknown}
                    for at, (process, f, value, is_acknowledged) in enumerate(operations)
                ],
            )
    timed = [
        (process, f, value, (10 * at + 1, 10 * at + 5), "ok" if is_acknowledged else "info")
        for at, (process, f, value, is_acknowledged) in enumerate(operations)
    ]
    for suffix in "csv", "json", "edn", "log":
        yield suffix, events(*timed)
        by_client = events(*sorted(timed, key=lambda operation: operation[0]))
        yield suffix, [*by_client]
        at = rng.randrange(len(by_client))
        by_client[at] = by_client[at] | {"time": None}
        if by_client[at]["process"] > 2:  # without its time, the violation could be legal
            yield suffix, by_client


@pytest.mark.slow
@pytest.mark.parametrize("violation", [None, "stale", "lost"])
@pytest.mark.parametrize("seed", seeds(1, nightly=40))
def test_no_layout_or_spelling_reverses_a_verdict(run, seed, violation):
    rng = random.Random(seed)
    expected, codes = INVALID if violation else VALID, []
    for suffix, records in layouts(rng, random_operations(rng, violation)):
        code, message = run(suffix, text_of(suffix, records), model="register")
        assert code in (expected, UNKNOWN), (message, text_of(suffix, records))
        codes.append(code)
    assert codes.count(expected) > len(codes) / 3
