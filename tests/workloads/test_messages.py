"""Tests the pub/sub workload `messages`: the reference MemoryDB passes, and bugs are found."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from harness.history.record import PlannedOperation
from harness.history.results import Results
from harness.redis.checkers import pubsub as claim
from targets.memorydb_py.node.channels import PubSubChannels
from targets.memorydb_py.node.execution import Execution
from tests.support.exploration import seeds, soak_except
from tests.support.scripted_runs import fault, operation, simulate

pytestmark = pytest.mark.system

# By name: the faults, and the number of nodes and shards.
SCENARIOS = {
    "none": ([], 3, 1),
    "cut-and-kill": ([fault("cut-and-kill", 0.4, 0.7, victim="primary")], 3, 1),
    # The fault is healed before the slots can migrate back.
    "move-slots": ([fault("move-slots", 0.4, 0.42, slot=0, count=8192, to=0, aimed=True)], 4, 2),
}


def run_scenario(folder: Path, scenario: str, **spec_fields: Any) -> Results:
    faults, nodes, shards = SCENARIOS[scenario]
    options = {"lease-ms": "300", "backoff-ms": "500", "shards": str(shards)}
    return simulate(
        folder, *faults, workload="messages", nodes=nodes, options=options, **spec_fields
    ).results


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("scenario", soak_except(SCENARIOS, "move-slots", "cut-and-kill"))
def test_the_reference_is_valid(tmp_path: Path, scenario: str, seed: int) -> None:
    results = run_scenario(tmp_path, scenario, seed=seed, time_limit_s=3, rate=150, concurrency=20)
    assert results.valid is True, results.why
    assert results.claims["messages"].evidence["heard"] > 500


def deliver_before_commit(
    original: Callable[..., int], self: Execution, session: Any, outcome: Any
) -> int:
    """Deliver messages before their entry is committed."""
    self._node.channels.publish(outcome.messages)
    outcome.messages = []
    return original(self, session, outcome)


def skip_one_subscriber(original: Callable[..., None], self: PubSubChannels, messages: Any) -> None:
    """Deliver messages to all but the first subscriber, if a channel has three or more."""
    for message in messages:
        subscribers = self.listeners[b"s" if message.sharded else b""].get(message.channel, {})
        first = dict(list(subscribers.items())[:1]) if len(subscribers) > 2 else {}
        for number in first:
            del subscribers[number]
        original(self, [message])
        subscribers.update(first)


def keep_sharded_subscribers(
    original: Callable[..., None], self: PubSubChannels, name: bytes
) -> None:
    """Do nothing, so that subscribers stay subscribed after their slot has migrated."""


def scripted_operations(nodes: int) -> list[PlannedOperation]:
    """Return three subscribers for each node, and one publisher, all active during the fault."""
    listens = [
        operation(0.1, client, "listen", [0, 1000], node=f"n{client % nodes + 1}")
        for client in range(1, 3 * nodes + 1)
    ]
    publishes = [
        operation(n / 20, 0, "publish-exec", [0, n], how="PUBLISH SPUBLISH") for n in range(4, 20)
    ]
    return listens + publishes


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    ("owner", "method", "faulty_method", "scenario", "kind"),
    [
        (Execution, "log_outcome", deliver_before_commit, "cut-and-kill", claim.UNCOMMITTED),
        (PubSubChannels, "deliver", skip_one_subscriber, "none", claim.MISSED),
        (
            PubSubChannels,
            "close_shard_channel",
            keep_sharded_subscribers,
            "move-slots",
            claim.OUTLIVED_SLOT,
        ),
    ],
    ids=["before commit", "subscriber skipped", "subscription outlives slot"],
)
def test_injected_delivery_bugs_are_detected(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    owner: Any,
    method: str,
    faulty_method: Any,
    scenario: str,
    kind: str,
    seed: int,
) -> None:
    given = {
        "operations": scripted_operations(SCENARIOS[scenario][1]),
        "concurrency": 13,
        "time_limit_s": 1.3,
    }
    assert run_scenario(tmp_path, scenario, seed=seed, **given).claims["messages"].valid is True
    original = getattr(owner, method)
    monkeypatch.setattr(owner, method, lambda *given: faulty_method(original, *given))
    found = run_scenario(tmp_path, scenario, seed=seed, **given).claims["messages"]
    assert kind in found.evidence.get("violations", {}), found
