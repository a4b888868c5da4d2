"""The reason codes of runs whose faults did less than was requested."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness.checkers.coverage import Coverage
from harness.checkers.verdict import UNKNOWN
from harness.history.events import Ended, FaultBegan, FaultEnded
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from tests.support.check_history import judge
from tests.support.history_builders import make_run_record
from tests.support.timelines import stalls, timeline


@pytest.mark.parametrize(
    ("planned", "error", "reasons"),
    [
        (1, None, ()),
        (2, None, (Reason.INEFFECTIVE_FAULTS,)),
        (1, "exit code 1", (Reason.REQUEST_FAILED, Reason.INEFFECTIVE_FAULTS)),
    ],
)
def test_every_requested_failover_must_occur(planned, error, reasons):
    began = FaultBegan(fault="fo", did={"requested": True, "command": "true"})
    ended = [] if error else [(2, FaultEnded(fault="fo", effective=True))]
    history = timeline((1, began), *ended, (3, Ended())).history
    history[1].error = error
    record = make_run_record(fault_commands={"fo": "request=true"})
    record = replace(record, plan=[SimpleNamespace(fault="fo")] * planned)
    verdict = Coverage(minimum={}, faults=(), final=False).check(Recorded(history, record))
    assert (verdict.valid, verdict.reasons) == (UNKNOWN if reasons else True, reasons)


def test_an_overload_precedes_its_symptom():
    recorded = timeline((10, stalls((1, 9))), (10, Ended()), requests=[(0, 10, "n1", None)])
    verdict = Coverage(minimum={"write": 2}, faults=(), final=False).check(recorded)
    assert verdict.valid == UNKNOWN
    assert verdict.reasons == (Reason.OVERLOAD, Reason.TOO_FEW_OPERATIONS)


@pytest.mark.parametrize(
    ("name", "effect"),
    [
        ("power", {}),
        ("power", {"bypassed": ["io_uring"]}),
        ("power", {"untracked_files": ["/data/log"]}),
        ("partition", {"direct_links": ["n1>n2:7000"]}),
        ("partition", {"udp_sockets": ["n1:7000"]}),
        ("partition", {"unix_sockets": ["n1:/run/peer"]}),
    ],
)
def test_a_fault_that_was_bypassed_is_a_blind_spot(name, effect):
    recorded = timeline(
        (1, FaultBegan(fault=name, did={"node": "n1"})),
        (2, FaultEnded(fault=name, effective=True, effect=effect)),
        (3, Ended()),
    )
    coverage = judge(recorded, make_run_record()).claims["coverage"]
    assert (Reason.BLIND_SPOT in coverage.reasons) is bool(effect)
    assert ("--env netns" in coverage.why) is bool(effect.keys() & {"udp_sockets", "direct_links"})


@pytest.mark.parametrize("only_paused", [[True], [True, False], [False]])
def test_a_freeze_must_change_a_clock_that_the_server_reads(only_paused):
    events = []
    for number, paused in enumerate(only_paused):
        effect = {"node": "n1", "monotonic_clock": "X86 TSC"} | (
            {"only_paused": True} if paused else {}
        )
        fault, did = {"fault": "clock-freeze", "number": number}, {"node": "n1", "clock_ms": -500}
        events += [
            (2 * number + 1, FaultBegan(**fault, did=did)),
            (2 * number + 2, FaultEnded(**fault, effective=True, effect=effect)),
        ]
    coverage = judge(timeline(*events, (9, Ended())), make_run_record()).claims["coverage"]
    assert (Reason.BLIND_SPOT in coverage.reasons) is all(only_paused)
