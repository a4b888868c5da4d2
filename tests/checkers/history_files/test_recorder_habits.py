"""A recorder's habits prove no violation, and hide none that holds in both readings."""

import json
import random

import pytest

from harness.checkers.history_files import likely_causes
from harness.cli import run_command
from tests.checkers.history_files.doubtful_files import run as run
from tests.checkers.history_files.doubtful_files import table, text_of
from tests.support.exploration import seeds
from tests.support.judged_runs import INVALID, UNKNOWN, VALID

SUFFIXES = ["csv", "jsonl", "edn"]


@pytest.fixture
def check(run):
    return run


def rows(*operations):
    """Each operation is (op, value), optionally with further fields. One starts every second."""
    return [
        {"client": at % 2, "op": op, "key": "x", "value": value, "status": "ok"}
        | {"start_ms": 1000 * at, "end_ms": 1000 * at + 5}
        | (more[0] if more else {})
        for at, (op, value, *more) in enumerate(operations)
    ]


def jepsen(*operations):
    """Each operation is (f, invoked, completed) in EDN, optionally with further fields."""
    return "".join(
        f"{{:type :{kind} :process 0 :f :{f} :value {value} {' '.join(more)}}}\n"
        for f, invoked, completed, *more in operations
        for kind, value in (("invoke", invoked), ("ok", completed))
    )


def after_failure(seen, **fields):
    return rows(("write", 1), ("write", 2, {"status": "failed"} | fields), ("read", seen))


@pytest.mark.parametrize("seed", seeds(8))
def test_a_failure_beside_a_timeout_is_no_proof(check, seed) -> None:
    rng = random.Random(seed)
    suffix, status = rng.choice(SUFFIXES), rng.choice(["fail", "FAILED", "failure", "aborted"])
    error = rng.choice(["TimeoutError: x", "ECONNRESET", "EOF", "context canceled", "HTTP 504"])
    name = rng.choice(["error", "exception", "error_message", "reason"])

    def verdict(seen, *flags, error=error):
        text = text_of(suffix, after_failure(seen, status=status, **{name: error}))
        return check(suffix, text, "--initial", "null", *flags)

    code, why = verdict(2)
    assert code == UNKNOWN
    assert f"--outcome {status.lower()}=info" in why
    assert verdict(2, "--outcome", f"{status}=info")[0] == VALID
    assert verdict(2, "--outcome", f"{status}=fail")[0] == INVALID
    assert verdict(2, error="READONLY replica")[0] == INVALID
    assert (verdict(1)[0], verdict(3)[0]) == (VALID, INVALID)


@pytest.mark.parametrize("suffix", SUFFIXES)
@pytest.mark.parametrize(("kind", "expected"), [("fail", INVALID), ("failed", UNKNOWN)])
def test_only_jepsens_type_fail_is_definite(check, suffix, kind, expected) -> None:
    records = [
        {"type": "invoke", "process": 0, "f": "write", "value": 1},
        {"type": "ok", "process": 0, "f": "write", "value": 1},
        {"type": "invoke", "process": 0, "f": "write", "value": 2},
        {"type": kind, "process": 0, "f": "write", "value": 2, "error": "timeout"},
        {"type": "invoke", "process": 1, "f": "read", "value": None},
        {"type": "ok", "process": 1, "f": "read", "value": 2},
    ]
    assert check(suffix, text_of(suffix, records))[0] == expected


@pytest.mark.parametrize(("error", "expected"), [("timeout", UNKNOWN), ("deadlock", INVALID)])
@pytest.mark.parametrize(
    "steps",
    [
        ["a,1,w,x,1,ok,", "a,1,commit,,,failed,{}", "a,1,rollback,,,ok,", "b,2,commit,,,ok,"],
        ["a,1,w,x,1,failed,", "a,1,w,y,1,failed,{}"],
    ],
)
def test_a_commit_that_timed_out(check, steps, error, expected) -> None:
    header = "session,txn,op,key,value,status,error"
    text = table(header, "b,2,w,z,1,ok,", "b,2,r,x,1,ok,", *steps).format(error)
    assert check("csv", text, model="serializable")[0] == expected


@pytest.mark.parametrize("suffix", SUFFIXES)
@pytest.mark.parametrize("name", ["ttl", "ttlSeconds", "expires_at", "EX"])
def test_a_key_with_a_ttl_may_expire(check, suffix, name) -> None:
    def verdict(*later, ttl=1, flags=()):
        records = rows(("write", 1), ("write", 2, {name: ttl}), ("read", 2), *later)
        return check(suffix, text_of(suffix, records), *flags)

    code, why = verdict(("read", None))
    assert code == UNKNOWN
    assert f"looks like a TTL, so a key may have expired; pass --field {name}=ignore" in why
    assert verdict(("read", None), flags=["--field", f"{name}=ignore"])[0] == INVALID
    assert verdict(("read", None), ttl=-1)[0] == INVALID
    assert verdict(("read", None), ("read", 1))[0] == INVALID
    assert verdict(("write", 3, {"key": "y"}), ("read", None, {"key": "y"}))[0] == INVALID
    assert verdict()[0] == VALID


def test_expiry_in_other_histories(check) -> None:
    early = rows(("write", 1, {"ttl_s": 60}), ("read", 1), ("read", None))
    assert check("csv", text_of("csv", early))[0] == INVALID
    counter = jepsen(("add", 1, 1, ":ttl 1"), ("add", 1, 1), ("read", "nil", 1))
    assert check("edn", counter, model="counter")[0] == UNKNOWN


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("suffix", SUFFIXES)
@pytest.mark.parametrize(("written", "seen"), [("v1", "b'v1'"), ("it's", 'b"it\'s"'), (4, "b'4'")])
def test_printed_bytes(check, monkeypatch, suffix, written, seen, is_late) -> None:
    if is_late:
        monkeypatch.setattr(likely_causes, "MAX_OPERATIONS", 1)
    text = text_of(suffix, rows(("write", written), ("read", seen)))
    code, why = check(suffix, text, "--initial", "null")
    assert code == UNKNOWN
    assert "decode bytes" in why
    assert check(suffix, text, "--initial", "null", "--assume", "exact-types")[0] == INVALID
    stale = rows(("write", written), ("write", "other"), ("read", seen))
    assert check(suffix, text_of(suffix, stale))[0] == INVALID


@pytest.mark.parametrize(("seen", "expected"), [("b'a'", UNKNOWN), ("b'z'", INVALID)])
def test_printed_bytes_in_logs_and_queues(check, monkeypatch, seen, expected) -> None:
    log = rows(("append", "a", {"result": 0}), ("poll", None, {"result": [[0, seen]]}))
    assert check("jsonl", text_of("jsonl", log), model="log")[0] == expected
    monkeypatch.setattr(likely_causes, "MAX_OPERATIONS", 1)
    queue = rows(("enqueue", "a"), ("dequeue", seen))
    assert (
        check("csv", text_of("csv", queue), "--initial", "null", model="fifo-queue")[0] == expected
    )


@pytest.mark.parametrize("suffix", ["jsonl", "edn"])
def test_an_empty_string_for_an_absent_key(check, suffix) -> None:
    text = text_of(suffix, rows(("write", "a"), ("read", "a"), ("del", None), ("read", "")))
    code, why = check(suffix, text)
    assert code == UNKNOWN
    assert "an empty string stands for an absent key" in why
    assert check(suffix, text, "--assume", "exact-types")[0] == INVALID
    lost = rows(("write", "a"), ("read", "a"), ("read", ""))
    assert check(suffix, text_of(suffix, lost))[0] == INVALID


def test_habits_combine(check) -> None:
    records = rows(
        ("write", "a", {"ttl": 1}),
        ("read", "b'a'"),
        ("read", None),
        ("write", "b", {"status": "failed", "error": "timeout"}),
        ("read", "b'b'"),
    )
    assert check("csv", text_of("csv", records))[0] == UNKNOWN


@pytest.mark.parametrize("error", ["NoResultFound", "EmptyResultDataAccessException"])
def test_a_read_without_a_result_may_show_a_loss(check, error) -> None:
    records = rows(("write", 1), ("read", 1), ("read", None, {"status": "error", "error": error}))
    assert check("csv", text_of("csv", records))[0] == UNKNOWN


def appends(seen):
    steps = [("txn", f"[[:append :k {n}]]", f"[[:append :k {n}]]") for n in (9, 2)]
    return jepsen(*steps, ("txn", "[[:r :k nil]]", f"[[:r :k {seen}]]"))


def updates(f, last, seen):
    return jepsen((f, 9, 9), (f, 2, 2), (last, "nil", seen))


@pytest.mark.parametrize(
    ("model", "history"),
    [
        ("causal", appends),
        ("strict-serializable", appends),
        ("list", lambda seen: updates("append", "read", seen)),
        ("sequential", lambda seen: updates("append", "read", seen)),
        ("fifo-queue", lambda seen: updates("enqueue", "drain", seen)),
    ],
)
def test_a_set_gives_no_order(check, model, history) -> None:
    code, why = check("edn", history("#{9 2}"), model=model)
    assert code == UNKNOWN
    assert "a result is a set" in why
    assert check("edn", history("[9 2]"), model=model)[0] == VALID
    assert check("edn", history("[2 9]"), model=model)[0] == INVALID
    assert check("edn", history("#{2}"), model=model)[0] == INVALID


def test_sets_in_other_histories(check) -> None:
    stale = appends("#{9 2}") + jepsen(("txn", "[[:r :k nil]]", "[[:r :k [9]]]"))
    assert check("edn", stale, model="strict-serializable")[0] == INVALID
    assert check("edn", updates("add", "read", "#{9 3}"), model="set")[0] == INVALID
    for cell in ("#{9 2}", "{2, 9}"):
        text = text_of("csv", rows(("append", 9), ("append", 2), ("read", cell)))
        assert check("csv", text, model="list")[0] == UNKNOWN
    header = "client,op,key,value,result,start,end"
    for cell, expected in (("#{[0 100] [1 2]}", UNKNOWN), ("[[1 2] [0 100]]", INVALID)):
        text = table(header, "a,append,k,100,0,0,1", "a,append,k,2,1,2,3", f"b,poll,k,,{cell},4,5")
        assert check("csv", text, model="log")[0] == expected


DOUBTFUL = {
    "timeout": after_failure(2, error="timeout"),
    "ttl": rows(("write", 1, {"ttl": 1}), ("read", 1), ("read", None)),
    "bytes": rows(("write", "a"), ("read", "b'a'")),
    "empty": rows(("write", "a"), ("read", "a"), ("write", None), ("read", "")),
}


@pytest.mark.parametrize("form", ["edn", "json", "csv"])
@pytest.mark.parametrize("name", [*DOUBTFUL, "set"])
def test_an_export_keeps_the_doubt(check, tmp_path, capsys, name, form) -> None:
    path = tmp_path / "original.edn"
    path.write_text(appends("#{9 2}") if name == "set" else text_of("edn", DOUBTFUL[name]))
    assert run_command(["export", str(path), "--format", form]) == 0
    model = "causal" if name == "set" else "register"
    assert check(form, capsys.readouterr().out, model=model)[0] == UNKNOWN


@pytest.mark.parametrize("name", DOUBTFUL)
def test_merged_files_keep_the_doubt(check, tmp_path, name) -> None:
    *writer, last = DOUBTFUL[name]
    other = tmp_path / "reader.jsonl"
    other.write_text(json.dumps(last) + "\n")
    assert check("jsonl", text_of("jsonl", writer), "--merge", str(other))[0] == UNKNOWN
