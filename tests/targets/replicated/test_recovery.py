"""The definition of a recovered shard."""

import pytest

from harness.topology import Shard
from targets.replicated.recovery import RecoveryCheck

SHARD = Shard(nodes=("n1", "n2"), primary="n1")
PRIMARY = {"role": "master", "master_replid": "a", "master_repl_offset": "9"}
REPLICA = PRIMARY | {"role": "slave", "master_link_status": "up", "slave_repl_offset": "9"}


@pytest.mark.parametrize(
    ("n1", "n2", "problem"),
    [
        (PRIMARY, PRIMARY, "split brain"),
        (REPLICA, REPLICA, "no node reports"),
        (REPLICA, PRIMARY, "clients are sent to n1"),
        (PRIMARY, {}, "n2 did not report"),
        (PRIMARY, REPLICA | {"master_link_status": "down"}, "is down"),
        (PRIMARY, REPLICA | {"master_replid": "b"}, "not the data of the primary"),
        (PRIMARY, REPLICA | {"slave_repl_offset": "8"}, "has not caught up"),
    ],
)
def test_shard_recovers_only_when_all_nodes_lead_to_one_primary(n1, n2, problem):
    check = RecoveryCheck()
    assert problem in check.problem(SHARD, {"n1": n1, "n2": n2})
    assert check.problem(SHARD, {"n1": PRIMARY, "n2": REPLICA}) is None


def test_replica_may_lag_behind_writes_that_follow_the_healing():
    check = RecoveryCheck()
    assert check.problem(SHARD, {"n1": PRIMARY, "n2": REPLICA | {"slave_repl_offset": "1"}})
    assert not check.problem(SHARD, {"n1": PRIMARY | {"master_repl_offset": "99"}, "n2": REPLICA})
