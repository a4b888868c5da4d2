"""Tests how the events of a history file are ordered, and how several files are merged.

Events keep their line order unless their timestamps contradict it.
"""

import json
import random

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, HistoryUnderCheck
from harness.cli import run_command
from harness.formats.jepsen import read_json
from tests.support.exploration import seeds


def pair(process, f, value, start, end):
    """Return the invocation and the successful completion of one operation."""
    invoked = {"type": "invoke", "process": process, "f": f, "time": start}
    return [invoked | {"value": None if f == "read" else value},
            invoked | {"type": "ok", "time": end, "value": value}]  # fmt: skip


def write(path, events):
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(json.dumps(event) + "\n" for event in events))
    return path


def check(capsys, *arguments):
    """Run `harness check` with the register model. Return its exit code and stderr."""
    code = run_command(["check", "--model", "register", *map(str, arguments)])
    return code, capsys.readouterr().err


@pytest.mark.parametrize("padding", [0, 500])
def test_calls_that_are_logged_with_their_replies_are_sorted(tmp_path, capsys, padding):
    """Events are sorted even if time goes back only slightly in a long history."""
    events = [*pair(0, "write", 1, 1, 2), *pair(0, "read", 1, 9, 10), *pair(1, "write", 2, 4, 5)]
    for i in range(padding):
        events += pair(0, "write", 3, 20 + 9 * i, 25 + 9 * i)
    code, stderr = check(capsys, write(tmp_path / "h.json", events))
    assert code == 1
    assert "sorted by time" in stderr


def test_ties_keep_the_line_order(tmp_path, capsys):
    stale = [*pair(0, "write", 1, 1, 2), *pair(0, "write", 2, 3, 5), *pair(1, "read", 1, 5, 6)]
    code, stderr = check(capsys, write(tmp_path / "h.json", stale))
    assert (code, "sorted" in stderr) == (1, False)
    code, stderr = check(capsys, write(tmp_path / "h.json", [*pair(2, "read", 2, 8, 9), *stale]))
    assert (code, "sorted" in stderr) == (1, True)


def test_a_tie_between_concatenated_logs_is_concurrent(tmp_path, capsys):
    first = [*pair(0, "write", 1, 1, 2), *pair(0, "write", 2, 3, 5)]
    second = [*pair(1, "read", 1, 3, 4), *pair(1, "read", 1, 5, 6)]
    code, stderr = check(capsys, write(tmp_path / "h.json", first + second))
    assert code == 0
    assert "with equal timestamps are treated as concurrent" in stderr


@pytest.mark.parametrize(
    ("end", "why"), [(0, "of a process go backwards"), (None, "has no timestamp")]
)
def test_times_that_cannot_be_right_are_not_used(tmp_path, capsys, end, why):
    events = [*pair(0, "write", 1, 5, 6), *pair(0, "read", 1, 7, end)]
    code, stderr = check(capsys, write(tmp_path / "h.json", events))
    assert code == 0
    assert why in stderr


def test_the_scanner_sorts_as_the_reader_does(tmp_path):
    scanned = 0
    for seed in seeds(100):
        rng = random.Random(seed)
        times, pairs = [1, 1, 1], []
        for i in range(8):
            process = rng.randrange(3)
            start = times[process] + rng.randrange(40)
            times[process] = start + rng.randrange(40)
            f, value = rng.choice([("write", i), ("read", i), ("read", None)])
            pairs += pair(process, f, value, start, times[process])
        path = write(tmp_path / "h.json", pairs)
        subject = HistoryUnderCheck(path, HistoryFileOptions(model="register"))
        if subject.scanned is not None:
            scanned += subject.scanned.text.is_sorted
            assert list(subject.scanned) == read_json(path).pairs(), seed
    assert scanned > 50


@pytest.mark.parametrize("processes", [(0, 1), (0, 0)])
@pytest.mark.parametrize(("seen", "code"), [(2, 0), (1, 1)])
def test_a_file_for_each_client_is_merged_on_request(tmp_path, capsys, processes, seen, code):
    ann, bob = processes
    logs = tmp_path / "logs"
    write(logs / "ann.json", [*pair(ann, "write", 1, 1, 5), *pair(ann, "read", seen, 20, 25)])
    write(logs / "bob.json", [*pair(bob, "write", 2, 10, 12), *pair(bob, "read", 2, 13, 22)])
    assert "pass --merge" in check(capsys, logs)[1]
    found, stderr = check(capsys, "--merge", logs)
    assert found == code
    assert "the same clock" in stderr
    assert "pass --merge" not in stderr


def test_separate_histories_are_not_taken_for_parts(tmp_path, capsys):
    for name in "ab":
        write(tmp_path / f"{name}.json", [*pair(0, "write", 1, 1, 2), *pair(1, "read", 1, 3, 4)])
    code, stderr = check(capsys, tmp_path)
    assert (code, "merge" in stderr) == (0, False)


def test_tables_without_clients_are_merged_and_errors_name_their_file(tmp_path, capsys):
    (tmp_path / "a.csv").write_text("op,value,start_ms,end_ms\nwrite,1,0,5\nread,1,20,25\n")
    (tmp_path / "b.csv").write_text("op,value,start_s,end_s\nwrite,2,0.010,0.012\n")
    assert check(capsys, "--merge", tmp_path)[0] == 1
    (tmp_path / "b.csv").write_text("op,value,start,end\nwrite,2,10,12\n")
    assert "start has no unit" in check(capsys, "--merge", tmp_path)[1]
    (tmp_path / "b.csv").write_text("op,value,start_s,end_s\nwrite,2,soon,0.012\n")
    assert "b.csv:2: cannot parse 'soon' as a time" in check(capsys, "--merge", tmp_path)[1]


def test_files_without_times_or_of_different_shapes_are_not_merged(tmp_path, capsys):
    write(tmp_path / "a.json", pair(0, "write", 1, 1, 2))
    write(tmp_path / "b.json", pair(1, "read", 1, None, None))
    assert "b.json:1: --merge requires a timestamp" in check(capsys, "--merge", tmp_path)[1]
    write(tmp_path / "b.json", [{"op": "read", "value": 1, "start": 3, "end": 4}])
    assert "b.json has one row per operation" in check(capsys, "--merge", tmp_path)[1]
