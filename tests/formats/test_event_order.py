"""Tests how the events of a history file are ordered, and how several files are merged.

Events keep their line order unless their timestamps contradict it.
"""

import json
import random

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, HistoryUnderCheck
from harness.cli import run_command
from tests.support.exploration import seeds
from tests.support.histories.readers import read_json


def operation_events(process, f, value, start, end):
    """Return the invocation and the successful completion of one operation."""
    invoked = {"type": "invoke", "process": process, "f": f, "time": start}
    return [
        invoked | {"value": None if f == "read" else value},
        invoked | {"type": "ok", "time": end, "value": value},
    ]


def write_events(path, events):
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(json.dumps(event) + "\n" for event in events))
    return path


def run_check(capsys, *arguments):
    """Run `harness check` with the register model. Return its exit code and stderr."""
    code = run_command(["check", "--model", "register", *map(str, arguments)])
    return code, capsys.readouterr().err


@pytest.mark.parametrize("padding", [0, 500])
def test_invocations_logged_at_completion_time_are_sorted(tmp_path, capsys, padding):
    """Events are sorted even if time goes back only slightly in a long history."""
    events = [
        *operation_events(0, "write", 1, 1, 2),
        *operation_events(0, "read", 1, 9, 10),
        *operation_events(1, "write", 2, 4, 5),
    ]
    for i in range(padding):
        events += operation_events(0, "write", 3, 20 + 9 * i, 25 + 9 * i)
    code, stderr = run_check(capsys, write_events(tmp_path / "h.json", events))
    assert code == 1
    assert "sorted by time" in stderr


def test_ties_keep_the_line_order(tmp_path, capsys):
    stale = [
        *operation_events(0, "write", 1, 1, 2),
        *operation_events(0, "write", 2, 3, 5),
        *operation_events(1, "read", 1, 5, 6),
    ]
    code, stderr = run_check(capsys, write_events(tmp_path / "h.json", stale))
    assert (code, "sorted" in stderr) == (1, False)
    code, stderr = run_check(
        capsys, write_events(tmp_path / "h.json", [*operation_events(2, "read", 2, 8, 9), *stale])
    )
    assert (code, "sorted" in stderr) == (1, True)


def test_a_tie_between_concatenated_logs_is_concurrent(tmp_path, capsys):
    first = [*operation_events(0, "write", 1, 1, 2), *operation_events(0, "write", 2, 3, 5)]
    second = [*operation_events(1, "read", 1, 3, 4), *operation_events(1, "read", 1, 5, 6)]
    code, stderr = run_check(capsys, write_events(tmp_path / "h.json", first + second))
    assert code == 0
    assert "with equal timestamps are treated as concurrent" in stderr


@pytest.mark.parametrize("end", [0, None])
def test_inconsistent_timestamps_matter_only_if_the_orders_disagree(tmp_path, capsys, end):
    events = [*operation_events(0, "write", 1, 5, 6), *operation_events(0, "read", 1, 7, end)]
    code, stderr = run_check(capsys, write_events(tmp_path / "h.json", events))
    assert (code, "warning" in stderr) == (0, False)


def test_native_scanner_sorts_events_like_the_python_reader(tmp_path):
    scanned = 0
    for seed in seeds(100):
        rng = random.Random(seed)
        times, pairs = [1, 1, 1], []
        for i in range(8):
            process = rng.randrange(3)
            start = times[process] + rng.randrange(40)
            times[process] = start + rng.randrange(40)
            f, value = rng.choice([("write", i), ("read", i), ("read", None)])
            pairs += operation_events(process, f, value, start, times[process])
        path = write_events(tmp_path / "h.json", pairs)
        subject = HistoryUnderCheck(path, HistoryFileOptions(model="register"))
        if subject.scanned is not None:
            scanned += subject.scanned.text.is_sorted
            assert list(subject.scanned) == read_json(path, nil_is_a_value=True).pairs(), seed
    assert scanned > 50


@pytest.mark.parametrize("processes", [(0, 1), (0, 0)])
@pytest.mark.parametrize(("seen", "code"), [(2, 0), (1, 1)])
def test_per_client_files_are_merged_on_request(tmp_path, capsys, processes, seen, code):
    ann, bob = processes
    logs = tmp_path / "logs"
    write_events(
        logs / "ann.json",
        [*operation_events(ann, "write", 1, 1, 5), *operation_events(ann, "read", seen, 20, 25)],
    )
    write_events(
        logs / "bob.json",
        [*operation_events(bob, "write", 2, 10, 12), *operation_events(bob, "read", 2, 13, 22)],
    )
    assert "pass --merge" in run_check(capsys, logs)[1]
    found, stderr = run_check(capsys, "--merge", logs)
    assert found == code
    assert "the same clock" in stderr
    assert "pass --merge" not in stderr


def test_merging_is_not_suggested_for_independent_histories(tmp_path, capsys):
    for name in "ab":
        write_events(
            tmp_path / f"{name}.json",
            [*operation_events(0, "write", 1, 1, 2), *operation_events(1, "read", 1, 3, 4)],
        )
    code, stderr = run_check(capsys, tmp_path)
    assert (code, "merge" in stderr) == (0, False)


def test_tables_without_clients_are_merged_and_errors_name_their_file(tmp_path, capsys):
    (tmp_path / "a.csv").write_text("op,value,start_ms,end_ms\nwrite,1,0,5\nread,1,20,25\n")
    (tmp_path / "b.csv").write_text("op,value,start_s,end_s\nwrite,2,0.010,0.012\n")
    assert run_check(capsys, "--merge", tmp_path)[0] == 1
    (tmp_path / "b.csv").write_text("op,value,start,end\nwrite,2,10,12\n")
    assert "start has no unit" in run_check(capsys, "--merge", tmp_path)[1]
    (tmp_path / "b.csv").write_text("op,value,start_s,end_s\nwrite,2,soon,0.012\n")
    assert "b.csv:2: cannot parse 'soon' as a time" in run_check(capsys, "--merge", tmp_path)[1]


def test_files_without_times_or_of_different_shapes_are_not_merged(tmp_path, capsys):
    write_events(tmp_path / "a.json", operation_events(0, "write", 1, 1, 2))
    write_events(tmp_path / "b.json", operation_events(1, "read", 1, None, None))
    assert "b.json:1: --merge requires a timestamp" in run_check(capsys, "--merge", tmp_path)[1]
    write_events(tmp_path / "b.json", [{"op": "read", "value": 1, "start": 3, "end": 4}])
    assert "b.json has one row per operation" in run_check(capsys, "--merge", tmp_path)[1]
