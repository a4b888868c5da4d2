"""Pub/Sub delivery: each type of violation, next to valid histories."""

from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.record import DiscoveredServers
from harness.history.recorded import Recorded
from harness.redis.checkers import pubsub as claim
from harness.redis.checkers.pubsub import MessageDelivery
from harness.topology import Shard
from tests.support.history_builders import Row, overlapping

BOTH_PUBLISH_COMMANDS = "PUBLISH SPUBLISH"


def publish_op(
    number: int, at: int, *, f: str = "publish-exec", type: str = "ok", node: str = "n1"
) -> Row:
    """Return an operation that publishes message `number`, starting at `at` and taking 1 ms."""
    return Row(f, type, [0, number], [0, number], at, at + 1, node=node)


def subscription_op(
    begin: int, end: int, *, node: str = "n1", by: str = "PSUBSCRIBE *", **fields: Any
) -> Row:
    """Return an operation that subscribes at `begin` and finishes unsubscribing at `end`.

    The server confirms both the subscription and the unsubscription after 1 ms.

    Args:
        by: The subscribe command.
        **fields: Fields of the result, such as `heard`, the numbers of the received messages.
    """
    result = {"since": (end - begin - 1) * 1000, "until": (end - begin - 1) * 1000, **fields}
    return Row("listen", "ok", [0, end - begin], [0, {by: result}], begin, end, node=node)


def check_delivery(*rows: Row, final: list[int], logged: bool = True) -> Verdict:
    recorded = overlapping(rows, final=[(0, final)])
    for op in recorded.history:
        op.how = BOTH_PUBLISH_COMMANDS if op.f.startswith("publish") else None
    shard = Shard(nodes=["n1", "n2"], primary="n1")
    run_record = replace(recorded.record, found=DiscoveredServers(shards=[shard]))
    return MessageDelivery(logged=logged).check(Recorded(recorded.history, run_record))


def test_a_subscriber_receives_every_message_once_and_in_order() -> None:
    verdict = check_delivery(
        publish_op(0, 10),
        publish_op(2, 20),
        publish_op(4, 30),
        subscription_op(0, 50, heard=[0, 2, 4]),
        subscription_op(15, 50, heard=[2, 4]),
        subscription_op(0, 25, by="SUBSCRIBE a", heard=[0, 2]),
        subscription_op(0, 25, by="SUBSCRIBE b"),
        final=[0, 2, 4],
    )
    assert verdict.valid is True
    assert verdict.evidence == {"subscriptions": 4, "heard": 7}


def test_a_message_concurrent_with_subscribing_or_unsubscribing_is_optional() -> None:
    for received in ([], [0], [2], [0, 2]):
        rows = publish_op(0, 10), publish_op(2, 29), publish_op(4, 60)
        verdict = check_delivery(
            *rows,
            subscription_op(10, 30, heard=received),
            subscription_op(50, 70, heard=[4]),
            final=[0, 2, 4],
        )
        assert verdict.valid is True, received


def test_a_replica_may_deliver_much_later() -> None:
    verdict = check_delivery(
        publish_op(0, 10),
        publish_op(2, 20),
        subscription_op(5, 50, node="n2"),
        subscription_op(60, 90, node="n2", heard=[0, 2]),
        final=[0, 2],
    )
    assert verdict.valid is True


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ([subscription_op(0, 50, heard=[0, 2, 7])], claim.NEVER_PUBLISHED),
        ([subscription_op(0, 50, by="SUBSCRIBE b", heard=[0])], claim.NEVER_PUBLISHED),
        ([subscription_op(0, 50, heard=[0, 2, 2])], claim.DUPLICATED),
        ([subscription_op(0, 50, heard=[2, 0])], claim.REORDERED),
        ([subscription_op(0, 50, heard=[0, 2], late=[2])], claim.AFTER_UNSUBSCRIBE),
        ([subscription_op(0, 50, by="SSUBSCRIBE a", heard=[0, 2], kept=True)], claim.OUTLIVED_SLOT),
        (
            [publish_op(4, 30, type="fail"), subscription_op(0, 50, heard=[0, 2, 4])],
            claim.UNCOMMITTED,
        ),
        (
            [publish_op(4, 30, f=claim.ABORTED_PUBLISH), subscription_op(0, 50, heard=[0, 2, 4])],
            claim.UNCOMMITTED,
        ),
        # The transaction that published this message also pushed to a list. That element is missing
        # from the final read, so the transaction was lost.
        (
            [publish_op(4, 30, type="info"), subscription_op(0, 50, heard=[0, 2, 4])],
            claim.UNCOMMITTED,
        ),
        # The publishing node must deliver message 2 before it confirms the unsubscription.
        ([subscription_op(0, 50, heard=[0])], claim.MISSED),
        (
            [
                subscription_op(0, 50, node="n2", heard=[0, 2]),
                subscription_op(0, 70, node="n2", heard=[0]),
            ],
            claim.MISSED,
        ),
        # A restarted replica delivers the same messages again.
        (
            [
                subscription_op(0, 50, node="n2", heard=[0, 2]),
                subscription_op(60, 90, node="n2", heard=[0, 2]),
            ],
            claim.REDELIVERED,
        ),
    ],
)
def test_each_kind_of_violation_is_found(rows: list[Row], kind: str) -> None:
    verdict = check_delivery(publish_op(0, 10), publish_op(2, 20), *rows, final=[0, 2])
    assert verdict.valid is False
    assert kind in verdict.evidence["violations"], verdict.why


def test_a_gap_between_received_messages_is_found_without_timing_information() -> None:
    """The end of the subscription and the lag of the replica are both unknown."""
    rows = publish_op(0, 10), publish_op(2, 20), publish_op(4, 30)
    with_gap = subscription_op(0, 50, node="n2", heard=[0, 4], until=None)
    assert check_delivery(*rows, with_gap, final=[0, 2, 4]).evidence["violations"] == {
        claim.MISSED: 1
    }
    truncated = subscription_op(0, 50, node="n2", heard=[0], until=None)
    assert check_delivery(*rows, truncated, final=[0, 2, 4]).valid is True


def test_properties_that_are_not_guaranteed_are_measured() -> None:
    verdict = check_delivery(
        publish_op(0, 10),
        publish_op(2, 20),
        subscription_op(0, 50, heard=[2]),
        final=[0],
        logged=False,
    )
    assert verdict.valid is True
    assert verdict.evidence["measured"] == {claim.MISSED: 1, claim.UNCOMMITTED: 1}
    assert [(each.reason, each.count) for each in verdict.exemptions] == [("no-log", 2)]
    assert verdict.as_required().valid is False


def test_complete_delivery_without_a_log_passes_on_request() -> None:
    rows = publish_op(0, 10), subscription_op(0, 50, heard=[0])
    verdict = check_delivery(*rows, final=[0], logged=False)
    assert (verdict.as_required().valid, verdict.exemptions) == (True, ())


def test_the_verdict_is_unknown_without_messages() -> None:
    assert check_delivery(subscription_op(0, 50), final=[]).valid is UNKNOWN


def test_a_message_is_not_uncommitted_just_because_its_list_has_no_final_read() -> None:
    publish_to_other_key = publish_op(2, 20)._replace(asked=[1, 2], answered=[1, 2])
    subscription = subscription_op(0, 50, heard=[2])
    subscription = subscription._replace(asked=[1, 50], answered=[1, subscription.answered[1]])
    assert (
        check_delivery(publish_op(0, 10), publish_to_other_key, subscription, final=[0]).valid
        is True
    )


def test_a_node_delivers_in_one_order_across_subscriptions() -> None:
    first = subscription_op(15, 50, node="n2", heard=[2])
    second = subscription_op(60, 90, node="n2", heard=[0])
    verdict = check_delivery(publish_op(0, 10), publish_op(2, 20), first, second, final=[0, 2])
    assert verdict.valid is False
    assert {*verdict.evidence["violations"]} <= {claim.REORDERED, claim.MISSED}
