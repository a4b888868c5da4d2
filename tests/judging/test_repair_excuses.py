"""A failover that only the harness's repair made possible does not pass `fails-over`."""

import pytest

from harness.checkers.verdict import Verdict
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.history.schema.reasons import Reason
from harness.judging.repairs import discount_repairs
from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.replicated_runs import change, decided, replicated_run

REPAIRED = (Reason.REPAIRED_CONFIGURATION,)


def findings_with(effects):
    return [
        ConfigFinding(kind=Kind.NEVER_PROMOTED, origin="redis.conf:1", text="", effect=each)
        for each in effects
    ]


def results_with(effects, *, fails_over=True, primaries=((0, "n1"), (2000, "n2"))):
    run = replicated_run(primaries=primaries)
    run.fault("kill", 1000, 5000, node="n1")
    change(run, "target", findings=findings_with(effects))
    change(run, "asked", fails_over=fails_over)
    return run.judge()


@pytest.mark.parametrize(
    ("effects", "expected"),
    [
        ([], (VALID,)),
        ([Effect.REMARK], (VALID,)),
        ([Effect.REPAIR], (VALID,)),
        ([Effect.NO_FAILOVER], (UNKNOWN, "fails-over")),
        ([Effect.REMARK, Effect.NO_FAILOVER], (UNKNOWN, "fails-over")),
    ],
)
def test_only_a_repair_that_enables_failovers_counts(effects, expected):
    results = results_with(effects)
    assert decided(results) == expected
    assert results.claims["fails-over"].reasons == (() if expected == (VALID,) else REPAIRED)


def test_a_target_without_automatic_failover_passes():
    assert decided(results_with([Effect.NO_FAILOVER], fails_over=False)) == (VALID,)


def test_a_check_that_did_not_pass_keeps_its_result():
    results = results_with([Effect.NO_FAILOVER], primaries=())
    assert results.claims["fails-over"].reasons == (Reason.INCOMPLETE_RUN,)
    failed = {"fails-over": Verdict(valid=False, why="no replica was promoted")}
    findings = findings_with([Effect.NO_FAILOVER, Effect.UNDECIDED])
    assert discount_repairs(failed, findings, failed, Recorded(History())) == failed


@pytest.mark.parametrize(
    ("kind", "fault", "fails_over", "is_decided"),
    [
        (Kind.UNREAD_PART, "pause", False, False),
        (Kind.UNREAD_SENTINEL, "pause", False, True),
        (Kind.UNREAD_SENTINEL, "pause", True, False),
        (Kind.MEMORY_DISK, "pause", False, True),
        (Kind.MEMORY_DISK, "kill", False, False),
    ],
)
def test_a_known_difference_withholds_the_passes_that_it_concerns(
    kind, fault, fails_over, is_decided
):
    run = replicated_run(primaries=((0, "n1"), (2000, "n2")))
    run.fault(fault, 1000, 5000, node="n1")
    finding = ConfigFinding(kind=kind, origin="compose.yml:3", text="", effect=Effect.UNDECIDED)
    change(run, "target", findings=[finding])
    change(run, "asked", fails_over=fails_over)
    results = run.judge()
    assert decided(results)[0] == (VALID if is_decided else UNKNOWN)
    assert is_decided or "compose.yml:3" in results.why


@pytest.mark.parametrize(
    ("faults", "code"),
    [([], VALID), (["pause", "pause"], VALID), (["pause", "kill"], UNKNOWN)],
    ids=["no fault", "only pauses", "one restart"],
)
def test_a_disk_in_memory_matters_once_any_fault_restarts_a_process(faults, code):
    run = replicated_run()
    for number, fault in enumerate(faults, 1):
        run.fault(fault, 1000 * number, 1000 * number + 500, node="n2")
    disk = ConfigFinding(kind=Kind.MEMORY_DISK, origin="a.yml:3", text="", effect=Effect.UNDECIDED)
    change(run, "target", findings=[disk])
    assert run.judge().exit_code == code


@pytest.mark.parametrize(("faults", "is_checked"), [(["mine"], False), (["mine", "kill"], True)])
def test_failovers_that_a_provider_performs_on_request_are_not_checked(faults, is_checked):
    run = replicated_run(fault_commands={"mine": "request=a"})
    change(run, faults=faults)
    change(run, "asked", fails_over=True)
    assert ("fails-over" in run.judge().claims) == is_checked
