"""The story of a hand-made failure, with its damaged files and new errors. Times are in ms."""

import random
from pathlib import Path

import pytest

from harness.cli.output.postmortem import story_text
from harness.history.event_types.damaged_files import FileDamaged
from harness.history.event_types.log_positions import ExitPosition, LogPositions
from harness.history.events import FaultEnded
from harness.judging.story import Kind, Part, story_of
from harness.judging.violations import Violation
from harness.report.transcript import with_transcripts
from harness.running.execution.log_positions import LogCounter
from harness.wording.file_damage import describe_damage
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS
from tests.support.short_runs import ShortRun, call, event, fault, read, table

NO_RECOVERY = Violation(claim="recovers", id="recovers", kind="recovers", rank="time", sentence="")
NOTHING = {"lost_bytes": 0, "lost_names": 0}
EMPTY_DUMP = {
    "file": "dump",
    "size_before": 10_024,
    "size_after": 0,
    "lost_bytes": 10_024,
    "renamed_from": "dump.tmp",
    "missing": ("sync-before-rename",),
}
SHORT_LOG = {"file": "log", "size_before": 90, "size_after": 60, "lost_bytes": 30}


def served(at, node="n1"):
    return call(at, "write", at, served_by=node)


def refused(at):
    return call(at, "write", at, type="fail", error="not ready")


def power(at, *nodes):
    return fault("power", at, at + 100, nodes=[*nodes] or ["n1"], effect=NOTHING)


def pause(at):
    return fault("pause", at, at + 100, node="n1")


def damaged(number, node="n1", **fields):
    fields = {"missing": ("file-sync",), **(fields or EMPTY_DUMP)}
    return event(END_MS, FileDamaged(fault=number, node=node, **fields))


def exits(*rows, faults=()):
    """The log positions of a run, whose exits are (process, time, lines, is unexpected)."""
    ends = [ExitPosition(process=p, time=at * MS, lines=n, unexpected=u) for p, at, n, u in rows]
    return event(END_MS, LogPositions(exits=ends, faults=[*faults]))


def broken_run(steps, **spec):
    return ShortRun("register", steps, recovery_error="no node is the leader", **spec)


def text_of(steps, folder=None, **spec):
    run = broken_run(steps, **spec)
    results = with_transcripts(run.judge(), run.recorded, folder)
    lines = story_text(results.told_check(""), folder or Path())
    return [" ".join(line.split()) for line in lines]


def write_logs(folder, **logs):
    for node, lines in logs.items():
        (folder / "logs" / node).mkdir(parents=True, exist_ok=True)
        (folder / "logs" / node / f"{node}.log").write_text("".join(f"{e}\n" for e in lines))


@table(
    "steps, expected",
    {
        "the fault after the last success": ([pause(500), served(900), power(1000)], [1000]),
        "service ended soon after a restart": (
            [power(1000), served(1200), *map(refused, (1300, 1400, 1500)), pause(2000)],
            [1000],
        ),
        "one error does not decide between two faults": (
            [power(1000), served(1200), refused(1300), pause(2000)],
            [1000, 2000],
        ),
        "reads outlive writes": (
            [served(900), power(1000), read(2500, 1), pause(3000)],
            [1000, 3000],
        ),
        "a cluster dies in stages": (
            [served(900), power(1000), served(1900, "n3"), power(2000, "n3")]
            + [refused(at) for at in (1200, 1300, 1400)],
            [1000, 2000],
        ),
        "a former primary need not serve": (
            [served(900), power(1000), served(1900, "n3"), power(2000, "n3")],
            [2000],
        ),
        "a replica exits after its restart": (
            [
                power(1000, "n2"),
                served(1900),
                power(2000),
                exits(("n2", 1000, 0, False), ("n2", 1200, 1, True)),
            ],
            [1000, 2000],
        ),
        "a replica was damaged earlier": (
            [power(1000, "n2"), damaged(0, "n2"), served(1900), power(2000)],
            [1000, 2000],
        ),
        "a node that served again is no candidate": (
            [power(1000), damaged(0), served(1900), power(2000), damaged(1)],
            [2000],
        ),
        "unless the later failure damaged nothing": (
            [power(1000), damaged(0), served(1900), power(2000)],
            [1000, 2000],
        ),
    },
)
def test_the_origins_of_a_failed_recovery(steps, expected):
    story = story_of(NO_RECOVERY, broken_run(steps).recorded())
    assert [each.began // MS for each in story.origins.faults] == expected
    candidates = [each.time // MS for each in story.events if each.part is Part.CANDIDATE]
    assert candidates == (expected if expected[1:] else [])


@pytest.mark.parametrize("seed", range(40))
def test_later_faults_never_displace_the_origin_and_all_faults_end(seed):
    rng = random.Random(seed)
    times = range(1000, 1000 * rng.randint(2, 15), 1000)
    fatal = rng.choice(times)
    steps = [(power if at == fatal else rng.choice([power, pause]))(at) for at in times]
    steps += [damaged(times.index(fatal))]
    steps += [(served if at < fatal else refused)(at) for at in range(150, times[-1] + 900, 200)]
    story = story_of(NO_RECOVERY, broken_run(steps).recorded())
    began = [each.fault for each in story.of_kind(Kind.FAULT)]
    assert began[0].began == fatal * MS
    assert story.origins.faults == began[:1]
    assert [each.fault for each in story.of_kind(Kind.HEALING)] == began


def test_an_unknown_recovery_shows_files_errors_and_copies(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "disks/n1/0").mkdir(parents=True)
    write_logs(
        tmp_path,
        n1=["error: slow", "error: slow", "failed to load full dump"],
        n2=["error: slow", "waiting for a leader", "error: slow"],
        n3=["up", "fatal: no quorum"],
    )
    positions = exits(("n1", 1000, 1, False), faults=[(0, {"n1": 0, "n2": 1, "n3": 1})])
    steps = [served(900), power(1000), damaged(0, **EMPTY_DUMP, copies="disks/n1/0"), power(2000)]
    lines = text_of([*steps, positions], tmp_path)
    assert lines[0] == "1.000 s n1 lost power (service ended here)"
    assert lines[5:] == [
        "The power failure at 1.000 s damaged 1 file:",
        "n1 dump renamed from dump.tmp before its data was synced; now empty (10,024 bytes lost); "
        "missing: fsync before the rename",
        'n1 logged "failed to load full dump" (first new error; logs/n1/n1.log:3)',
        'n3 logged "fatal: no quorum" (first new error; logs/n3/n3.log:2)',
        "files disks/n1/0/{before,after}",
        "The power failure at 2.000 s damaged no file.",
    ]


def test_an_error_after_a_later_power_failure_is_not_attributed_to_the_first(tmp_path):
    write_logs(tmp_path, n1=["started", "error: torn"])
    positions = exits(("n1", 1000, 0, False), ("n1", 2000, 1, False))
    steps = [served(900), power(1000), damaged(0), power(2000), positions]
    assert "torn" not in "".join(text_of(steps, tmp_path))


def test_a_failed_restart_is_listed():
    def failed_healing(run):
        run.event(1100, FaultEnded(fault="power", number=0), "n1 exited")

    lines = text_of([served(900), fault("power", 1000, nodes=["n1"]), failed_healing])
    assert lines[1] == "1.100 s a restart of n1 was attempted"


def test_several_damaging_failures_are_candidates():
    lines = text_of([served(900), power(1000), damaged(0), power(2000), damaged(1)])
    assert [line for line in lines if line.startswith("The power")] == [
        f"The power failure at {at}.000 s damaged 1 file (a candidate for the cause):"
        for at in (1, 2)
    ]


def test_many_files_are_counted_and_their_names_stay_text():
    files = [damaged(0, **SHORT_LOG | {"file": f"\x1b[2J{i}"}) for i in range(5)]
    lines = text_of([served(900), power(1000), *files, damaged(0, **SHORT_LOG, omitted=4)])
    assert lines[-5] == "The power failure at 1.000 s damaged 10 files:"
    assert lines[-1] == "n1 … 7 more files"
    assert "\x1b" not in "".join(lines)


@table(
    "effect, expected",
    {
        "only totals": ({"lost_bytes": 9}, "discarded unsynced data, in files that the run did"),
        "no measurement": ({}, "may have damaged files that the run did not record"),
        "untracked writes": (NOTHING | {"bypassed": ["mmap"]}, "may have damaged files"),
    },
)
def test_unrecorded_damage_is_not_denied(effect, expected):
    steps = [served(900), fault("power", 1000, 1100, nodes=["n1"], effect=effect)]
    assert expected in text_of(steps)[-1]


@table(
    "fields, expected",
    {
        "a sync that may have been next": (
            {},
            "written but not synced; lost its last 30 bytes of 90; "
            "not yet completed: fsync of the file",
        ),
        "a group commit, or a log without syncs": (
            {"never_synced": True, "waiting_writes": 3},
            "written but never synced; lost its last 30 bytes of 90; "
            "awaited by 3 writes: fsync of the file",
        ),
        "a torn header": (
            {"lost_bytes": 0, "reverted_bytes": 8, "reverted_at": 4, "overwritten": True}
            | {"torn": True, "later_changes": 1},
            "overwritten in place but not synced; 8 bytes from offset 4 reverted to old contents "
            "(a torn write); missing: fsync of the file",
        ),
        "an undone truncation": (
            {"size_after": 224, "lost_bytes": 0, "reverted_bytes": 224, "later_changes": 1},
            "truncated and written but not synced; now 224 bytes with earlier contents, instead of "
            "90; missing: fsync of the file",
        ),
        "an undone rename": (
            {"undone": "rename", "renamed_from": "new", "missing": ("directory-sync",)}
            | {"trimmed": ("wal",)},
            "renamed from new, but its directory was not synced; now the earlier file again "
            "(60 bytes instead of 90); n1 trimmed or replaced wal before this file was durable; "
            "missing: fsync of the directory after the rename",
        ),
    },
)
def test_the_wording_of_damage(fields, expected):
    damage = FileDamaged(**{"node": "n1", "missing": ("file-sync",), **SHORT_LOG, **fields})
    assert describe_damage(damage) == expected
    in_loss = expected.replace("awaited by 3 writes", "missing")
    assert describe_damage(damage, is_loss=True) == in_loss


def test_lines_are_counted_at_each_fault(tmp_path):
    counter = LogCounter(tmp_path)
    for number, lines in enumerate([["a"], ["a", "b", "c"]]):
        write_logs(tmp_path, n1=lines)
        counter.count_before_fault(number)
    assert counter.positions([], int).faults == [(0, {"n1": 1}), (1, {"n1": 3})]
