"""The first error of a log that is new after a position."""

import pytest

from harness.history.server_logs import new_errors
from harness.history.server_logs.new_errors import first_new_error
from tests.support.short_runs import table

PYTHON = [
    "Traceback (most recent call last):",
    '  File "/srv/store.py", line 7, in load',
    "    raise_error(data)",
    "    ~~~~~~~~~~~^^^^^^",
    "EOFError: Ran out of input",
]
JAVA = ["java.io.EOFException: short header", "\tat store.Log.failed(Log.java:7)"]
REFUSED = "ConnectionRefusedError: [Errno 111] Connection refused"


@table(
    "before, after, expected",
    {
        "no error": ([], ["started", "sync done, error=nil", "0 failed"], None),
        "the exception of Node.js, not its source line": (
            [],
            ["file:///s.mjs:3", "  throw new Error(reason);", "        ^", "", "Error: locked"],
            (5, "Error: locked", ""),
        ),
        "an old error with other numbers": (["error: peer 1"], ["error: peer 22"], None),
        "a new error after an old one": (
            ["2027-01-08 10:00:00 ERROR slow disk"],
            [
                "2027-01-08 10:00:09 ERROR slow disk",
                "2027-01-08 10:00:09 FATAL bad header",
                "error: x",
            ],
            (3, "FATAL bad header", ""),
        ),
        "a bare traceback": ([], PYTHON, (5, PYTHON[-1], "")),
        "an old traceback": (PYTHON, PYTHON, None),
        "an announced traceback": ([], ["load failed", *PYTHON], (1, "load failed", PYTHON[-1])),
        "an old message with a new exception": (
            ["load failed", *PYTHON[:-1], "KeyError: 1"],
            ["load failed", *PYTHON],
            (7, "load failed", PYTHON[-1]),
        ),
        "an exception with any name": ([], [*PYTHON[:-1], "store.Torn"], (5, "store.Torn", "")),
        "Java": ([], ["ERROR in main", *JAVA], (1, "ERROR in main", JAVA[0])),
        "Go": (
            [],
            ["panic: index out of range", "", "goroutine 1 [running]:", "\t/src/error.go:7 +0x1"],
            (1, "panic: index out of range", ""),
        ),
        "Redis": (
            [],
            ["7:M 08 Jan 2027 10:00:00.123 # Bad file format reading the append only file"],
            (1, "Bad file format reading the append only file", ""),
        ),
        "a warning": ([], [REFUSED, "WARN short log"], (2, "WARN short log", "")),
        "a warning first": ([], ["WARN short log", "bad magic"], (2, "bad magic", "")),
        "only a connection error": ([], [REFUSED], (1, REFUSED, "")),
        "a connection error first": ([], [REFUSED, "bad magic"], (2, "bad magic", "")),
    },
)
def test_the_first_new_error(before, after, expected):
    error = first_new_error([*before, *after], len(before))
    assert (error and error[:3]) == expected


def test_repetitions_are_counted():
    assert first_new_error(["error 1", "fatal", "error 2", "error 3"], 0).occurrences == 3


@pytest.mark.parametrize(("first", "expected"), [(REFUSED, True), ("started", False)])
def test_passed_over_connection_errors_are_reported(first, expected):
    assert first_new_error([first, "bad magic"], 0).follows_connection_errors is expected


def test_the_last_line_before_an_exit_is_an_error():
    assert first_new_error(["up", "the dump is empty", "up"], 1, {2}).message == "the dump is empty"


def test_an_endless_log_is_searched_only_in_part(monkeypatch):
    monkeypatch.setattr(new_errors, "MAX_LINES_AFTER", 10)
    assert first_new_error(iter(lambda: "error " + "x" * 10_000, None), 0).occurrences == 10
