"""A fault excuses a crash only on the nodes, at the times and of the kinds that it may explain."""

import pytest
from msgspec.structs import replace

from harness.account.faults import Faults
from harness.checkers.health.crashes import Crashes, _may_corrupt
from harness.history.events import Alarm, Crashed, FaultBegan, InvariantBroken, ProcessEnded
from harness.history.operations import History
from harness.history.record import Promise
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.inputs.description import Description
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.replicated_runs import change, decided, read, replicated_run

NOTHING, SOMETHING = Promise("anything may happen", binds=False), Promise("no data is lost")
EXCUSED, CRASHED = (UNKNOWN, "crashes"), (INVALID, "crashes")
DISK = {"node": "n1", "fails": "write"}
NO_OPENS, NO_FORKS = DISK | {"fails": "open"}, DISK | {"fails": "fork"}
NO_READS, NO_SYNCS = DISK | {"fails": "read"}, DISK | {"fails": "sync"}
MISSING, MALFORMED = "stat: No such file or directory", "Bad file format reading the file"
DISK_PANIC = "Replica was unable to write command to disk"


def crash(kind="assertion", at=15_000, process="n1", *, after=None, cause="x", **fields):
    """Return a crash that ended a process. Times are in ms."""
    times = {"after": after and after * MS, "until": at and at * MS}
    return Crashed(process=process, kind=kind, cause=cause, **{"fatal": True, **times, **fields})


def run_with(kind, guarantee, *events, **did):
    """Return a run with a fault from 10 s to 20 s, after which the logs showed `events`."""
    run = replicated_run(guarantees={kind: guarantee} if guarantee else {})
    run.fault(kind, 10_000, 20_000, **did)
    for each in events:
        run.event(61_900, each)
    return run


@pytest.mark.parametrize("guarantee", [None, NOTHING])
@pytest.mark.parametrize(
    ("victim", "crashed", "expected"),
    [
        ("n1", crash(), EXCUSED),
        ("n1", crash(at=10_000), EXCUSED),
        ("n1", crash(at=9999), CRASHED),
        ("n1", crash("restart", after=12_000), EXCUSED),
        ("n1", crash("data", after=12_000), CRASHED),
        ("n1", crash("signal", cause="SIGABRT"), EXCUSED),
        ("n1", crash("signal", cause="SIGFPE in rate"), EXCUSED),
        ("n1", crash("signal", cause="an unrecorded cause"), EXCUSED),
        ("n1", crash("signal", cause="SIGSEGV"), CRASHED),
        ("n1", crash(process="n2"), EXCUSED),  # the replica follows a primary with a wrong clock
        ("n3", crash(process="n3"), EXCUSED),
        ("n3", crash(process="az3"), EXCUSED),  # it may share the victim's host
        ("n3", crash(process="n1"), CRASHED),
        ("n3", crash(process="n1", at=None, fatal=False), CRASHED),
        ("n1", crash(at=None, fatal=False), EXCUSED),  # the log does not show when
        ("n1", crash(at=50_000, fatal=False), EXCUSED),
        ("n1", crash(at=None, after=40_000, fatal=False), CRASHED),
    ],
)
def test_a_wrong_clock(guarantee, victim, crashed, expected):
    assert decided(run_with("clock-freeze", guarantee, crashed, node=victim).judge()) == expected


@pytest.mark.parametrize(
    ("kind", "guarantee", "did", "crashed", "last_ms"),
    [
        ("clock-freeze", NOTHING, {"node": "n1"}, crash(), 30_000),
        ("clock-jump", None, {"node": "n1"}, crash(), 22_000),
        ("full-disk", None, DISK, crash(), 30_000),
        ("full-disk", None, DISK, crash("signal"), 22_000),
        ("full-disk", SOMETHING, DISK, crash("data", after=12_000), 22_000),
    ],
)
def test_an_excuse_ends_soon_after_the_healing(kind, guarantee, did, crashed, last_ms):
    for until, expected in ((last_ms * MS, EXCUSED), (last_ms * MS + 1, CRASHED)):
        run = run_with(kind, guarantee, replace(crashed, until=until), **did)
        assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("kind", "guarantee", "did", "crashed", "expected"),
    [
        ("clock-freeze", SOMETHING, {"node": "n1"}, crash(), CRASHED),
        ("pause", None, {"node": "n1"}, crash(), CRASHED),
        ("pause", SOMETHING, {"node": "n1"}, crash(), CRASHED),
        ("pause", NOTHING, {"node": "n1"}, crash("signal", 50_000, "n2"), EXCUSED),
        ("pause", NOTHING, {"node": "n3"}, crash("signal", 50_000, "n3"), EXCUSED),
        ("pause", NOTHING, {"node": "n3"}, crash("signal", 50_000, "n2"), CRASHED),
        ("full-disk", NOTHING, DISK, crash("signal", 50_000, after=20_000), EXCUSED),
        ("full-disk", NOTHING, DISK, crash("signal", 50_000, "n2", after=20_000), CRASHED),
        ("full-disk", NOTHING, DISK, crash("signal", 50_000), CRASHED),
        ("full-disk", None, DISK, crash("signal", 50_000, after=20_000), EXCUSED),
        ("full-disk", SOMETHING, DISK, crash(quote="len > 0"), CRASHED),
        ("full-disk", SOMETHING, DISK, crash(quote="No space left on device"), EXCUSED),
        ("full-disk", SOMETHING, DISK, crash(quote="Input/output error"), EXCUSED),
        ("full-disk", SOMETHING, DISK, crash("signal", quote=DISK_PANIC), CRASHED),
        ("full-disk", SOMETHING, DISK, crash(at=50_000, after=20_000, quote=DISK_PANIC), EXCUSED),
        ("full-disk", SOMETHING, DISK, crash(at=50_000, after=20_001, quote=DISK_PANIC), CRASHED),
        ("full-disk", SOMETHING, DISK, crash("signal", cause="SIGABRT"), EXCUSED),
        ("full-disk", SOMETHING, DISK, crash("signal", cause="SIGABRT", quote="free()"), CRASHED),
        ("full-disk", SOMETHING, DISK, crash("data", 21_000, after=20_000), EXCUSED),
        ("full-disk", SOMETHING, DISK, crash("data", 21_000, after=20_001), CRASHED),
        ("full-disk", SOMETHING, NO_OPENS, crash("data", after=12_000), EXCUSED),
        ("full-disk", SOMETHING, NO_OPENS, crash("data", after=12_000, quote=MISSING), CRASHED),
        ("full-disk", SOMETHING, DISK, crash("data", after=12_000, quote=MALFORMED), CRASHED),
        ("unreadable-disk", SOMETHING, NO_READS, crash("data", after=1, quote=MALFORMED), EXCUSED),
        ("full-disk", SOMETHING, NO_SYNCS, crash("data", after=12_000, quote=MALFORMED), EXCUSED),
        ("full-disk", SOMETHING, NO_FORKS, crash("data", after=12_000), CRASHED),
        ("full-disk", SOMETHING, NO_FORKS, crash(quote="pipe == -1"), CRASHED),
        ("full-disk", SOMETHING, NO_FORKS, crash(quote="Cannot allocate memory"), EXCUSED),
        ("full-disk", SOMETHING, NO_OPENS, crash(quote="Too many open files"), EXCUSED),
        ("full-disk", SOMETHING, DISK, crash(quote="Too many open files"), CRASHED),
        ("power", SOMETHING, {"nodes": ["n1"]}, crash(quote=DISK_PANIC), CRASHED),
        ("power", SOMETHING, {"nodes": ["n1"]}, crash("restart", after=12_000), EXCUSED),
        ("power", SOMETHING, {"nodes": ["n1"]}, crash("restart", process="n2"), CRASHED),
        ("kill", None, {"node": "n1"}, crash("restart", after=12_000), CRASHED),
        ("upgrade", None, {"node": "n1"}, crash("restart", after=12_000), EXCUSED),
        ("upgrade", None, {"node": "n1"}, crash("data", after=12_000), CRASHED),
        ("slow-disk", None, {"node": "n1"}, crash(after=12_000), CRASHED),
        ("damage", SOMETHING, {"process": "n1", "file": "log"}, crash("data", 50_000), EXCUSED),
        ("damage", SOMETHING, {"node": "n1", "file": "log"}, crash("data", 50_000), CRASHED),
    ],
)
def test_other_faults(kind, guarantee, did, crashed, expected):
    assert decided(run_with(kind, guarantee, crashed, **did).judge()) == expected


@pytest.mark.parametrize(("at", "expected"), [(37_999, CRASHED), (38_000, EXCUSED)])
def test_a_fault_on_a_replica_reaches_other_nodes_with_its_promotion(at, expected):
    run = replicated_run(primaries=[(0, "n1"), (40_000, "n3")], guarantees={"pause": NOTHING})
    run.fault("pause", 10_000, 20_000, node="n3")
    run.event(61_900, crash(at=at, process="n2"))
    assert decided(run.judge()) == expected


@pytest.mark.parametrize("guarantee", [None, NOTHING])
@pytest.mark.parametrize(
    ("at", "node", "fields", "expected"),
    [
        (5000, "n1", {}, CRASHED),
        (2000, "n1", {}, EXCUSED),
        (9998, "n1", {}, CRASHED),
        (9999, "n1", {}, EXCUSED),  # the reply may follow a restart
        (5000, "n2", {}, EXCUSED),
        (5000, "n1", {"type": "fail", "error": "refused"}, EXCUSED),
    ],
)
def test_a_process_that_started_before_a_fault_read_no_altered_file(
    guarantee, at, node, fields, expected
):
    run = run_with("failing-sync", guarantee, crash("signal", 50_000, after=2000), **DISK)
    read(run, at, node, **fields)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("crashed", "expected"),
    [
        (crash("data", after=2000), EXCUSED),
        (crash("restart", after=2000), EXCUSED),
        (crash("signal", after=2000), CRASHED),
        (crash("data"), CRASHED),
        (crash("data", after=2000, fatal=False), CRASHED),
        (crash("data", 5000, after=2000), CRASHED),
    ],
)
def test_a_process_that_served_a_client_had_loaded_its_data(crashed, expected):
    run = run_with("pause", None, crashed)
    read(run, 5000, "n1")
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(("at", "expected"), [(12_000, EXCUSED), (12_001, CRASHED)])
def test_a_failed_injection_excuses_crashes_only_briefly(at, expected):
    run = replicated_run()
    run.event(10_000, FaultBegan(fault="clock-jump"), error="no such clock")
    run.event(61_900, crash(at=at))
    assert decided(run.judge()) == expected


def test_a_fault_that_was_never_healed_excuses_until_the_end():
    run = replicated_run()
    run.fault("clock-jump", 10_000, node="n1")
    run.event(61_900, crash(at=59_000))
    assert decided(run.judge()) == (UNKNOWN, "coverage", "crashes")


def test_an_excused_crash_does_not_hide_another():
    run = run_with("clock-jump", None, crash(), crash(at=50_000), node="n1")
    assert decided(run.judge()) == CRASHED


@pytest.mark.parametrize(
    ("guarantee", "gave_up", "expected"),
    [(None, True, EXCUSED), (None, False, (VALID,)), (SOMETHING, True, (VALID,))],
)
def test_an_orderly_exit_on_a_failing_disk(guarantee, gave_up, expected):
    run = run_with("full-disk", guarantee, effect={"node": "n1", "gave_up": gave_up}, **DISK)
    assert decided(run.judge()) == expected


def test_a_database_of_a_test_file_may_exit_on_a_failing_disk():
    run = run_with("full-disk", None, effect={"node": "n1", "gave_up": True}, **DISK)
    change(run, "spec", database=Description(file="test.toml", name="store"))
    assert decided(run.judge()) == (VALID,)


def test_a_run_that_ended_early_may_have_missed_a_crash():
    verdict = Crashes().check(Recorded(History(), replicated_run().record))
    assert (verdict.valid, verdict.judged) == ("unknown", True)
    assert verdict.reasons == (Reason.INCOMPLETE_RUN,)


def test_an_exit_without_a_crash_is_unknown():
    exited = ProcessEnded(process="n1", what="was killed", code=-9, at=15_000 * MS)
    assert decided(run_with("pause", None, exited).judge()) == (UNKNOWN, "coverage", "crashes")


@pytest.mark.parametrize(("environment", "gated"), [("external", UNKNOWN), ("local", VALID)])
def test_servers_without_logs_pass_unless_a_gate_names_the_check(environment, gated):
    run = replicated_run()
    change(run, "environment", environment=environment)
    results = run.judge()
    assert decided(results) == (VALID,)
    assert results.with_gate(["crashes"]).exit_code == gated


CORRUPT = Alarm(process="n1", what="a wrong checksum", damage=True)


@pytest.mark.parametrize(
    ("kind", "events", "effect", "valid"),
    [
        ("pause", [CORRUPT], {}, False),
        ("slow-disk", [CORRUPT], {}, False),
        ("damage", [CORRUPT], {}, "unknown"),
        ("damage", [], {"noticed": False}, False),
        ("damage", [], {"noticed": True}, True),
        ("pause", [Alarm(process="n1", what="a warning")], {}, True),
    ],
)
def test_corrupt_data_must_be_noticed_and_needs_a_disk_fault(kind, events, effect, valid):
    results = run_with(kind, None, *events, effect=effect, process="n1", file="log").judge()
    assert results.claims["damage"].valid == valid
    assert (decided(results) == (INVALID, "damage")) == (valid is False)


def test_a_broken_invariant_is_a_violation():
    broken = InvariantBroken(process="n1", what="a gap in the log")
    assert decided(run_with("power", None, broken).judge()) == (INVALID, "invariants")


def test_a_disk_fault_that_was_never_healed_excuses_a_later_process():
    run = replicated_run(guarantees={"full-disk": SOMETHING})
    run.fault("full-disk", 10_000, **DISK)
    run.event(61_900, crash(at=50_000, after=20_001, quote=DISK_PANIC))
    assert run.judge().exit_codes()["crashes"] == UNKNOWN


@pytest.mark.parametrize("has_record", [True, False])
def test_a_failed_write_may_corrupt_data_if_no_guarantee_was_recorded(has_record):
    run = run_with("full-disk", SOMETHING, **DISK)
    run.judge()
    recorded = Recorded(
        run.recorded.history, replace(run.record, asked=None) if has_record else None
    )
    assert _may_corrupt(next(iter(Faults.of(run.recorded))), recorded)
