"""A hunt excuses a lost write only if a restart, rather than a failover, explains it."""

import pytest

from harness.history.events import FaultBegan, FaultEnded, NodeRole, Primaries, RolesSeen
from harness.judging.missing_writes import cause_of
from harness.judging.restarts import restart_explains
from harness.judging.violations import violations
from tests.support.histories.summaries import check_history, primary_history
from tests.support.histories.summaries import key_0_operation as op
from tests.support.history_builders import MS


def is_explained(fault, *events, read_at="n1", promoted_ms=None):
    """Lose a write that n1 acknowledged at 11 ms, with a fault on n1 from 15 ms to 20 ms."""
    rows = [op("write", 1, 10, 11), *(op("read", None, t, t + 3, read_at) for t in (30, 35))]
    changes = [(0, "s1", "n1"), *([(promoted_ms * MS, "s1", "n2")] if promoted_ms else [])]
    began = FaultBegan(fault=fault, did={"node": "n1"} if fault == "kill" else {})
    ended = FaultEnded(fault=fault, effective=True)
    recorded = primary_history(
        rows, (15, began), (20, ended), *events, (40, Primaries(changes=changes))
    )
    recorded.final_index = recorded.pairs[-1].invoke.index
    return restart_explains(
        cause_of(violations(check_history(recorded), recorded)[0], recorded), recorded
    )


def test_a_write_to_a_replaced_primary_is_lost_whatever_it_had_saved():
    assert is_explained("kill")
    assert not is_explained("kill", read_at="n2", promoted_ms=5)


def test_a_promotion_after_the_read_began_does_not_explain_the_loss():
    assert is_explained("kill", promoted_ms=31)


@pytest.mark.parametrize("silent", ["n1", "n2"])
def test_role_queries_show_which_node_a_fault_command_stopped(silent):
    roles = {"n1": "primary", "n2": "replica"}
    changes = [
        *((0, *each) for each in roles.items()),
        (16, silent, None),
        (19, silent, roles[silent]),
    ]
    seen = RolesSeen(changes=[NodeRole(since=ms * MS, node=n, role=r) for ms, n, r in changes])
    assert is_explained("reboot", (40, seen)) is (silent == "n1")
