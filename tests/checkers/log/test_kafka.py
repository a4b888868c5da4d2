"""Histories in the format of Jepsen's and Maelstrom's `kafka` workloads."""

from pathlib import Path

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file, explanation_lines
from harness.checkers.history_files.model_matching import check_all
from harness.cli import run_command
from harness.errors import UsageError


def op(f, argument, result=None, type="ok", process=1, extra=""):
    events = ("invoke", argument), (type, result or argument)
    return "".join(
        f"{{:type :{t}, :process {process}, :f :{f}, :value {v} {extra}}}\n" for t, v in events
    )


def send(offset, value, process=0, **fields):
    return op(
        "send", f"[[:send K {value}]]", f"[[:send K [{offset} {value}]]]", process=process, **fields
    )


def poll(*offsets, **fields):
    records = " ".join(f"[{offset} {100 + offset}]" for offset in offsets)
    return op("poll", "[[:poll]]", f"[[:poll {{K [{records}]}}]]", **fields)


def transaction(first, second, type="ok"):
    sends = f"[:send K [{first} {100 + first}]] [:send K [{second} {100 + second}]]"
    invoked = f"[[:poll] [:send K {100 + first}] [:send K {100 + second}]]"
    return op("txn", invoked, f"[[:poll {{}}] {sends}]", type)


def steps(*parts, **fields):
    """Return a transaction in which a number is a send, and a list is a poll of those offsets."""
    invoked, completed = [], []
    for part in parts:
        if isinstance(part, int):
            invoked.append(f"[:send K {100 + part}]")
            completed.append(f"[:send K [{part} {100 + part}]]")
        else:
            invoked.append("[:poll]")
            completed.append(f"[:poll {{K {[[at, 100 + at] for at in part]}}}]")
    return op("txn", f"[{' '.join(invoked)}]", f"[{' '.join(completed)}]", **fields)


def concurrent(*transactions):
    events = [steps(*each, process=20 + i).splitlines(True) for i, each in enumerate(transactions)]
    return "".join(each[side] for side in (0, 1) for each in events)


def during(outer, *operations):
    invocation, completion = steps(*outer, process=20).splitlines(True)
    return "".join([invocation, *operations, completion])


BLANK, ELSEWHERE = op("poll", "[[:poll]]"), op("assign", '["other"]')
SENT = send(0, 100) + send(2, 102) + send(5, 105)
ALL = poll(0, 2, 5, process=9)
ASSIGN, SUBSCRIBE = (
    op("assign", "[K]", extra=":unseen {K {:polled -1, :sent 5}}"),
    op("subscribe", "[K]"),
)
SEEK = op("assign", "[K]", extra=":seek-to-beginning? true")
REBALANCE = ":rebalance-log [{:type :revoked, :keys [K]}]"
CRASH, DEBUG = op("crash", "nil", type="info"), op("debug-topic-partitions", "(K)", "{K {:a 1}}")
CASES = {
    "sparse offsets": ([DEBUG, SEEK, poll(0), poll(), poll(2, 5, extra=":poll-ms 1000")], True),
    "lost in the middle": ([SUBSCRIBE, poll(0, 5)], "log-record-lost"),
    "lost at the start": ([SEEK, poll(2, 5)], "log-record-lost"),
    "start not polled": ([ASSIGN, poll(2, 5)], "log-record-lost"),
    "end not polled": ([SEEK, poll(0, 2)], "unknown"),
    "skip": ([ALL, poll(0, 5)], "log-record-skipped"),
    "gap": ([ALL, ASSIGN, poll(0), poll(5)], "log-resume-gap"),
    "rewind": ([ASSIGN, poll(0, 2), poll(2, 5)], "log-reader-rewound"),
    "gap without assign": ([ALL, poll(0), poll(5)], "log-resume-gap"),
    "assigned again": ([ASSIGN, poll(0, 2), ASSIGN, poll(5)], True),
    "assigned again, rewind": ([ASSIGN, poll(0, 2), ASSIGN, poll(2, 5)], "log-reader-rewound"),
    "assigned again, gap": ([ALL, ASSIGN, poll(0), ASSIGN, poll(5)], "log-resume-gap"),
    "assigned elsewhere": ([ASSIGN, poll(0, 2), ELSEWHERE, ASSIGN, poll(2, 5)], True),
    "failed assign": ([ALL, poll(0), op("assign", "[]", type="fail"), poll(5)], "log-resume-gap"),
    "seek rewinds": ([ASSIGN, poll(0, 2), SEEK, poll(0, 2, 5)], True),
    "indeterminate seek": ([poll(0, 2), SEEK.replace(":ok", ":info"), poll(0, 2, 5)], True),
    "gap in a transaction": ([ALL, SUBSCRIBE, steps([0], [5])], "log-resume-gap"),
    "rebalance in a transaction": ([ALL, SUBSCRIBE, steps([0], [5], extra=REBALANCE)], True),
    "missing result": ([ALL, BLANK], "unknown"),
    "missing result, no loss": ([ASSIGN, poll(0), BLANK, poll(5)], "unknown"),
    "missing result, rewind": ([ALL, poll(0), BLANK, poll(0)], "log-reader-rewound"),
    "half of a transaction": ([steps(3, 4, type="info"), poll(0, 2, 3, 5)], "log-record-lost"),
    "other half not reached": ([steps(3, 6, type="info"), poll(0, 2, 3, 5)], "unknown"),
    "unproven offset": ([send(5, 7, process=3, type="info"), ALL], True),
    "proven offset": ([send(7, 106, type="info"), ALL, poll(6)], "log-record-duplicated"),
    "failed poll skips": ([ALL, poll(0, 5, type="fail")], "log-record-skipped"),
    "read before the commit": ([ALL, steps(6, [6])], "log-read-before-commit"),
    "read after the commit": ([ALL, steps(6, []), poll(6)], True),
    "cycle": ([ALL, concurrent((6, [7]), (7, [8]), (8, [6]))], "log-transaction-cycle"),
    "cycle through a process": (
        [ALL, during(([7], 6), poll(6), steps(7))],
        "log-transaction-cycle",
    ),
    "cycle through real time": (
        [ALL, during(([7], 6), poll(6), steps(7, process=2))],
        "log-transaction-cycle",
    ),
    "late acknowledgement": ([ALL, during(([6], 7), steps(6), poll(7))], True),
    "late commit": ([ALL, steps([], 7, type="info"), steps(6, process=2), poll(6, 7)], True),
    "read before the send": ([ALL, poll(6), steps(6, [])], "log-record-never-appended"),
    "offset -1": ([send(-1, 106), ALL, poll(6)], True),
    "timeout may advance": ([ALL, SEEK, BLANK.replace(":ok", ":info"), poll(5)], True),
    "failure stays": ([ALL, poll(0), BLANK.replace(":ok", ":fail"), poll(5)], "log-resume-gap"),
    "cycle with a write-write edge": ([concurrent((6, 8), ([6], 7)), ALL, poll(7, 8)], True),
    "producer goes back": ([steps(7), ASSIGN, steps(6), ALL, poll(6, 7)], "log-appends-reordered"),
    "producer reassigned": ([steps(7), ELSEWHERE, steps(6), ALL, poll(6, 7)], True),
    "late indeterminate send": ([steps(7, type="info"), steps(6), ALL, poll(6, 7)], True),
    "altered send": ([op("send", "[[:send K 1]]", "[[:send K [6 106]]]"), ALL, poll(6)], "unknown"),
    "pairs as values": (
        [
            send(6, "[1 2]"),
            op("send", "[[:send K [3 4]]]", type="info", process=3),
            ALL,
            op("poll", "[[:poll]]", "[[:poll {K [[6 [1 2]] [7 [3 4]]]}]]"),
        ],
        True,
    ),
    "rebalance": ([ASSIGN, SUBSCRIBE, poll(0), poll(5, extra=REBALANCE), poll(2)], True),
    "subscribe continues": ([poll(0), SUBSCRIBE, poll(2), SUBSCRIBE, poll(0, 2, 5)], True),
    "subscribe rewinds": ([poll(0, 2), SUBSCRIBE, poll(2, 5)], "unknown"),
    "subscribe skips": ([ALL, ASSIGN, poll(0), SUBSCRIBE, poll(5)], "unknown"),
    "subscribe rebalances": ([poll(0, 2), SUBSCRIBE, poll(2, 5, extra=REBALANCE)], True),
    "crash": ([ASSIGN, poll(0, 2), CRASH, poll(0, 2, 5)], True),
    "failed poll advances": ([ALL, poll(0), poll(2, type="fail"), poll(5)], "log-resume-gap"),
    "indeterminate poll advances": ([ALL, poll(0), poll(2, type="info"), poll(5)], True),
    "indeterminate poll rewinds": ([poll(0), poll(2, type="info"), poll(2, 5)], True),
    "abort rewinds": ([ASSIGN, poll(0), steps([2], 6, type="fail"), poll(2, 5)], True),
    "aborted read": ([transaction(6, 7, "fail"), poll(0, 2, 5, 6)], "log-failed-append-visible"),
    "indeterminate, aborted": ([transaction(3, 4, "info"), ALL], True),
    "indeterminate, committed": ([transaction(6, 7, "info"), ALL, poll(6, 7, process=2)], True),
    "interleaved": ([transaction(1, 3), poll(0, 1, 2, 3, 5)], True),
    "reversed sends": ([transaction(7, 6), ALL, poll(6, 7)], "log-appends-reordered"),
    "offset unknown": ([send("nil", 106), ALL, poll(6)], True),
    "offset reused": ([send(5, 7, process=3), ALL], "log-position-conflict"),
}


def written(folder: Path, operations: list[str], key: str = '"a"') -> Path:
    path = folder / "history.edn"
    path.write_text("".join([SENT, *operations]).replace("K", key))
    return path


@pytest.mark.parametrize("key", ['"7"', "7"], ids=["maelstrom", "jepsen"])
@pytest.mark.parametrize("case", CASES)
def test_verdict(tmp_path: Path, case: str, key: str) -> None:
    operations, expected = CASES[case]
    path = written(tmp_path, operations, key)
    for check, model in ((check_file, "log"), (check_all, "all")):
        result = check(path, HistoryFileOptions(model=model))
        found = {each["id"] for each in result.verdict.evidence.get("findings", ())}
        assert (found or {result.verdict.valid}) == {expected}, result.verdict.why
        assert not result.warnings
        assert (result.subject.scanned is not None) == (model == "log")  # both readers are tested


@pytest.mark.parametrize(
    ("case", "unchecked"),
    [
        ("sparse offsets", ""),
        ("rebalance", "gaps before 3 of these polls"),
        ("assigned again", "gaps before 1 of these polls"),
        ("indeterminate, aborted", "2 indeterminate sends"),
        ("producer reassigned", "1 send out of order"),
        ("interleaved", "write isolation in 1 transaction"),
    ],
)
def test_a_valid_verdict_counts_what_was_not_checked(tmp_path: Path, case, unchecked) -> None:
    why = check_file(written(tmp_path, CASES[case][0]), HistoryFileOptions(model="log")).verdict.why
    limits = why.partition("not checked: ")[2]
    assert unchecked in limits
    assert bool(limits) == bool(unchecked)


def test_explanations_show_a_whole_cycle_and_the_proof_of_a_commit(tmp_path: Path) -> None:
    def explain(case):
        path = written(tmp_path, CASES[case][0])
        return explanation_lines(check_file(path, HistoryFileOptions(model="log")).verdict)

    assert sorted(explain("cycle")) == [
        "client 20: append 106 at position 6",
        "client 20: poll: 107 at 7",
        "client 21: append 107 at position 7",
        "client 21: poll: 108 at 8",
        "client 22: append 108 at position 8",
        "client 22: poll: 106 at 6",
    ]
    assert explain("half of a transaction") == [
        "client 1: append 104 at position 4 (indeterminate, but the transaction is visible)",
        "client 1: poll, without 104: …, 102 at 2, 103 at 3, 105 at 5",
        "client 1: poll: 100 at 0, 102 at 2, 103 at 3, 105 at 5 (103 is from that transaction)",
    ]


def test_the_page_shows_the_counterexample(tmp_path: Path) -> None:
    path, page = written(tmp_path, CASES["cycle through a process"][0]), tmp_path / "page.html"
    assert run_command(["check", "--model", "log", str(path), "--report", str(page)]) == 1
    for row in ("append 106 at", "poll: 106 at 6", "append 107 at", "poll: 107 at 7"):
        assert row in page.read_text()


def test_the_explanation_shows_both_operations(tmp_path: Path) -> None:
    verdict = check_file(
        written(tmp_path, CASES["gap"][0]), HistoryFileOptions(model="log")
    ).verdict
    assert explanation_lines(verdict) == [
        "client 0: append 102 at position 2",
        "client 1: poll after position 0, without 102: 105 at 5",
    ]


@pytest.mark.parametrize(
    "bad",
    [
        send(9, 100),
        send('"x"', 1),
        op("poll", "[[:poll]]", "[[:poll 3]]"),
        op("seek", "1"),
        op("txn", "[[:poll] [:send K 1]]", "[[:poll {}]]"),
    ],
)
def test_a_malformed_operation_is_named(tmp_path: Path, bad: str) -> None:
    with pytest.raises(UsageError, match="operation 6, "):
        check_file(written(tmp_path, [bad]), HistoryFileOptions(model="log"))
