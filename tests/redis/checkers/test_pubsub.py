"""Pub/Sub delivery: each type of violation, next to valid histories."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.record import DiscoveredServers
from harness.history.recorded import Recorded
from harness.redis.checkers import pubsub as claim
from harness.redis.checkers.pubsub import MessageDelivery
from harness.topology import Shard
from tests.support.claims import Row, overlapping

BOTH = "PUBLISH SPUBLISH"


def published(number: int, at: int, *, f: str = "publish-exec", type: str = "ok",
              node: str = "n1") -> Row:  # fmt: skip
    """Return an operation that publishes message `number`, starting at `at` and taking 1 ms."""
    return Row(f, type, [0, number], [0, number], at, at + 1, node=node)


def listened(
    begin: int, end: int, *, node: str = "n1", by: str = "PSUBSCRIBE *", **heard: Any
) -> Row:
    """Return an operation that subscribes at `begin` and finishes unsubscribing at `end`.

    The server confirms both the subscription and the unsubscription after 1 ms.

    Args:
        by: The subscribe command.
        **heard: Fields of the result, such as `heard`, the numbers of the received messages.
    """
    what = {"since": (end - begin - 1) * 1000, "until": (end - begin - 1) * 1000, **heard}
    return Row("listen", "ok", [0, end - begin], [0, {by: what}], begin, end, node=node)


def judge(*rows: Row, final: list[int], logged: bool = True) -> Verdict:
    recorded = overlapping(rows, final=[(0, final)])
    for op in recorded.history:
        op.how = BOTH if op.f.startswith("publish") else None
    shard = Shard(nodes=["n1", "n2"], primary="n1")
    of_shard = replace(recorded.record, found=DiscoveredServers(shards=[shard]))
    return MessageDelivery(logged=logged).check(Recorded(recorded.history, of_shard))


def test_a_subscriber_receives_every_message_once_and_in_order() -> None:
    verdict = judge(published(0, 10), published(2, 20), published(4, 30),
                    listened(0, 50, heard=[0, 2, 4]), listened(15, 50, heard=[2, 4]),
                    listened(0, 25, by="SUBSCRIBE a", heard=[0, 2]),
                    listened(0, 25, by="SUBSCRIBE b"), final=[0, 2, 4])  # fmt: skip
    assert verdict.valid is True
    assert verdict.evidence == {"subscriptions": 4, "heard": 7}


def test_a_message_concurrent_with_subscribing_or_unsubscribing_is_optional() -> None:
    for heard in ([], [0], [2], [0, 2]):
        rows = published(0, 10), published(2, 29), published(4, 60)
        verdict = judge(*rows, listened(10, 30, heard=heard), listened(50, 70, heard=[4]),
                        final=[0, 2, 4])  # fmt: skip
        assert verdict.valid is True, heard


def test_a_replica_may_deliver_much_later() -> None:
    verdict = judge(published(0, 10), published(2, 20), listened(5, 50, node="n2"),
                    listened(60, 90, node="n2", heard=[0, 2]), final=[0, 2])  # fmt: skip
    assert verdict.valid is True


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ([listened(0, 50, heard=[0, 2, 7])], claim.NEVER_PUBLISHED),
        ([listened(0, 50, by="SUBSCRIBE b", heard=[0])], claim.NEVER_PUBLISHED),
        ([listened(0, 50, heard=[0, 2, 2])], claim.DUPLICATED),
        ([listened(0, 50, heard=[2, 0])], claim.REORDERED),
        ([listened(0, 50, heard=[0, 2], late=[2])], claim.AFTER_UNSUBSCRIBE),
        ([listened(0, 50, by="SSUBSCRIBE a", heard=[0, 2], kept=True)], claim.OUTLIVED_SLOT),
        ([published(4, 30, type="fail"), listened(0, 50, heard=[0, 2, 4])], claim.UNCOMMITTED),
        ([published(4, 30, f=claim.ABORTED_PUBLISH), listened(0, 50, heard=[0, 2, 4])],
         claim.UNCOMMITTED),
        # The message's element is missing from the final list, so its transaction was lost.
        ([published(4, 30, type="info"), listened(0, 50, heard=[0, 2, 4])], claim.UNCOMMITTED),
        # The publishing node must deliver message 2 before it confirms the unsubscription.
        ([listened(0, 50, heard=[0])], claim.MISSED),
        ([listened(0, 50, node="n2", heard=[0, 2]), listened(0, 70, node="n2", heard=[0])],
         claim.MISSED),
        # A restarted replica delivers the same messages again.
        ([listened(0, 50, node="n2", heard=[0, 2]), listened(60, 90, node="n2", heard=[0, 2])],
         claim.REDELIVERED),
    ],
)  # fmt: skip
def test_each_kind_of_violation_is_found(rows: list[Row], kind: str) -> None:
    verdict = judge(published(0, 10), published(2, 20), *rows, final=[0, 2])
    assert verdict.valid is False
    assert kind in verdict.evidence["violations"], verdict.why


def test_a_gap_between_two_messages_is_found_without_any_time() -> None:
    """The end of the subscription and the lag of the replica are both unknown."""
    rows = published(0, 10), published(2, 20), published(4, 30)
    lost = listened(0, 50, node="n2", heard=[0, 4], until=None)
    assert judge(*rows, lost, final=[0, 2, 4]).evidence["violations"] == {claim.MISSED: 1}
    cut = listened(0, 50, node="n2", heard=[0], until=None)
    assert judge(*rows, cut, final=[0, 2, 4]).valid is True


def test_properties_that_are_not_guaranteed_are_measured() -> None:
    verdict = judge(published(0, 10), published(2, 20), listened(0, 50, heard=[2]),
                    final=[0], logged=False)  # fmt: skip
    assert verdict.valid is True
    assert verdict.evidence["measured"] == {claim.MISSED: 1, claim.UNCOMMITTED: 1}


def test_without_a_message_nothing_is_known() -> None:
    assert judge(listened(0, 50), final=[]).valid is UNKNOWN


def test_a_list_that_nobody_read_in_the_end_has_lost_nothing() -> None:
    of_another_key = published(2, 20)._replace(asked=[1, 2], answered=[1, 2])
    heard = listened(0, 50, heard=[2])
    heard = heard._replace(asked=[1, 50], answered=[1, heard.answered[1]])
    assert judge(published(0, 10), of_another_key, heard, final=[0]).valid is True
