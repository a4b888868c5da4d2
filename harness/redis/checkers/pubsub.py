"""Checks the messages that Pub/Sub subscribers received against those that were published.

A node delivers a message to all its subscribers at one instant. So each message must have such an
instant: after it was published, inside the subscriptions that received it, and outside those that
did not. This needs no bound on replica lag. Messages that were published together with a list
element must be delivered in the order of that list.

Example: on one node, subscriber A is subscribed from 2 s to 3 s and receives a message. Subscriber
B is subscribed to the same channel from 1 s to 4 s and does not. Every instant at which A can have
received the message is inside B's subscription, so B missed the message.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.checkers.findings import Findings, process_of
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt
from harness.history.values.keyed_values import key_of, number_of
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

NEVER_PUBLISHED: Final = TYPES["message-never-published"]
UNCOMMITTED: Final = TYPES["uncommitted-message"]
DUPLICATED: Final = TYPES["message-duplicated"]
REORDERED: Final = TYPES["messages-reordered"]
AFTER_UNSUBSCRIBE: Final = TYPES["message-after-unsubscribe"]
OUTLIVED_SLOT: Final = TYPES["subscription-outlived-slot"]
MISSED: Final = TYPES["message-missed"]
REDELIVERED: Final = TYPES["message-redelivered"]

# The suffixes of the Pub/Sub channels that belong to one workload key. Each message goes to one of
# these channels.
CHANNELS: Final = "ab"
ALL_CHANNELS: Final = "*"  # the pattern for all channels of a key
PUBLISH_COMMAND_FOR: Final = {
    "SUBSCRIBE": "PUBLISH",
    "PSUBSCRIBE": "PUBLISH",
    "SSUBSCRIBE": "SPUBLISH",
}
PUBLISHES_WITH_LIST_ELEMENT: Final = ("publish-exec", "publish-script")
ABORTED_PUBLISH: Final = "publish-in-vain"


def channel_of(number: int) -> str:
    """Return the suffix of the channel to which the message `number` is published."""
    return CHANNELS[number % len(CHANNELS)]


class SubscriptionResult(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The result of one subscription. Messages are identified by their numbers.

    Attributes:
        since: How long before the operation's end the subscription was confirmed, in µs.
        until: How long after the operation's start the client unsubscribed, in µs; None unless the
            node confirmed it.
        heard: The received messages, in order.
        late: The messages received after the unsubscription was confirmed.
        kept: The node retained the subscription although it redirected a new subscriber.
    """

    since: int
    until: int | None = None
    heard: list[int] = []
    late: list[int] = []
    kept: bool = False


class _PublishedMessage(NamedTuple):
    number: int
    pair: Pair

    @property
    def key(self) -> int:
        return key_of(self.pair.invoke)

    @property
    def node(self) -> str | None:
        """The node at which the message was published, if known."""
        return None if self.pair.done is None else self.pair.done.node

    @property
    def report_row(self) -> tuple[Pair, str]:
        return self.pair, f"published {self.number}"


class _Subscription(NamedTuple):
    """A subscription of one client at one node.

    Attributes:
        pair: The `listen` operation.
        name: The command, and the channel or `*`.
        node: The node.
        since: The time from which the subscription was certainly active.
        until: The time until which it was certainly active; `since` if not known.
        what: The received messages.
    """

    pair: Pair
    name: str
    node: str
    since: int
    until: int
    what: SubscriptionResult

    def matches(self, message: _PublishedMessage) -> bool:
        """Return whether a message matches this subscription."""
        command, _, channel = self.name.partition(" ")
        return (
            message.key == key_of(self.pair.invoke)
            and channel in (ALL_CHANNELS, channel_of(message.number))
            and PUBLISH_COMMAND_FOR[command] in (message.pair.invoke.how or "").split()
        )

    @property
    def ended(self) -> int:
        assert self.pair.done is not None
        return self.pair.done.time

    @property
    def subscriber_label(self) -> str:
        return f"{process_of(self.pair)}, subscribed with {self.name} at {self.node}"

    @property
    def report_row(self) -> tuple[Pair, str]:
        return (
            self.pair,
            f"received {format_count(len(self.what.heard), 'message')} through {self.name}",
        )

    def report(
        self, findings: Findings, type: ViolationType, *messages: _PublishedMessage, **fields: Any
    ) -> None:
        """Report a violation of this subscription that concerns the first of `messages`, if any."""
        if messages:
            fields |= {"value": messages[0].number, "first": messages[0].pair}
        rows = [*(each.report_row for each in messages), self.report_row]
        findings.report(type, rows, wrong=self.pair, subscriber=self.subscriber_label, **fields)


class MessageDelivery:
    """Checks the delivery guarantees of Pub/Sub.

    A subscriber must receive only published messages, at most once, in their publisher's order, and
    only while it is subscribed. No message of an aborted transaction may be delivered.

    Args:
        logged: The target delivers messages from its shard's log. Subscribers must then miss no
            message, receive all messages in log order, and receive only durable messages. Otherwise
            these three properties count only if the user names the check.
    """

    def __init__(self, *, logged: bool) -> None:
        self._logged = logged

    def check(self, recorded: Recorded, /) -> Verdict:
        messages = {each.number: each for each in _published_messages(recorded)}
        subscriptions = list(_subscriptions(recorded))
        findings = Findings(recorded)
        log_findings = findings if self._logged else Findings(recorded)
        shards = _ShardMap(recorded)
        for each in subscriptions:
            self._check_subscription(findings, each, messages, shards)
            if each.what.kept:
                each.report(log_findings, OUTLIVED_SLOT)
        order = _list_positions(recorded)
        final_lists = recorded.final_values or {}
        with_final_list = [
            each for each in subscriptions if key_of(each.pair.invoke) in final_lists
        ]
        _check_against_log_order(log_findings, with_final_list, messages, order, shards)
        _DeliveryTimes(log_findings, subscriptions, shards).check(messages, order)
        received = sum(len(each.what.heard) for each in subscriptions)
        evidence: dict[str, Any] = {"subscriptions": len(subscriptions), "heard": received}
        if not self._logged:
            evidence["measured"] = dict(log_findings.counts)
        if findings:
            return findings.verdict(evidence)
        why = (
            f"{format_count(len(subscriptions), 'subscription')} received "
            f"{format_count(received, 'message')} with no violation of the Pub/Sub "
            "delivery guarantees"
        )
        if not received:
            return Verdict(
                valid=UNKNOWN,
                why="no subscriber received a message, so there was nothing to check",
                evidence=evidence,
            )
        if not log_findings:
            return Verdict(valid=True, why=why, evidence=evidence)
        why += "; anomalies that the target permits: " + ", ".join(log_findings.summary())
        return Verdict(
            valid=True,
            why=why,
            evidence=evidence,
            exemptions=exempt(Excuse.NO_LOG, "violated", log_findings.counts.total(), ANOMALY),
            strict=StrictResult.of(log_findings.verdict({})),
        )

    def _check_subscription(
        self,
        findings: Findings,
        subscription: _Subscription,
        messages: Mapping[int, _PublishedMessage],
        shards: _ShardMap,
    ) -> None:
        """Check the messages of one subscription in isolation."""
        seen: set[int] = set()
        # The latest message of each sequence, such as one publisher's, whose delivery order is
        # guaranteed.
        last: dict[Any, _PublishedMessage] = {}
        for number in subscription.what.heard:
            message = messages.get(number)
            if message is None or not subscription.matches(message):
                subscription.report(findings, NEVER_PUBLISHED, value=number)
                continue
            if number in seen:
                subscription.report(findings, DUPLICATED, message)
                continue
            seen.add(number)
            if message.pair.invoke.f == ABORTED_PUBLISH or message.pair.type == "fail":
                subscription.report(findings, UNCOMMITTED, message, refused=True)
            domain = shards.ordering_domain(message, subscription.node, logged=self._logged)
            before = last.get(domain)
            if before is None or message.pair.invoke.time > before.pair.invoke.time:
                last[domain] = message
            elif domain is not None and _precedes(message.pair, before.pair):
                subscription.report(findings, REORDERED, message, before, later=before.pair)
        for number in subscription.what.late:
            subscription.report(findings, AFTER_UNSUBSCRIBE, value=number)


def _published_messages(recorded: Recorded) -> Iterator[_PublishedMessage]:
    for p in recorded.pairs:
        if p.invoke.f.startswith("publish"):
            yield _PublishedMessage(number_of(p.invoke), p)


def _subscriptions(recorded: Recorded) -> Iterator[_Subscription]:
    for p in recorded.pairs:
        if p.invoke.f != "listen" or p.type != "ok" or p.done is None or p.done.node is None:
            continue
        for name, stored in p.done.value[1].items():
            result = msgspec.convert(stored, SubscriptionResult)
            since = p.done.time - result.since * 1000
            until = since if result.until is None else p.invoke.time + result.until * 1000
            yield _Subscription(p, name, p.done.node, since, max(since, until), result)


def _precedes(a: Pair, b: Pair) -> bool:
    """Return whether `a` was acknowledged before `b` was invoked."""
    return a.type == "ok" and a.done is not None and a.done.time < b.invoke.time


def _list_positions(recorded: Recorded) -> dict[int, int]:
    """Return each message's position in the list to which it was appended when it was published.

    The positions come from the final read.
    """
    final = recorded.final_values or {}
    return {
        number: position
        for elements in final.values()
        for position, number in enumerate(elements or ())
    }


class _ShardMap:
    """Maps nodes to shards. A node that has left its shard counts as a shard of its own."""

    def __init__(self, recorded: Recorded) -> None:
        found = None if recorded.record is None else recorded.record.found
        self._shard_by_node = {
            node: s.name for s in (found.shards if found else ()) for node in s.nodes
        }
        for route in Primaries.of(recorded).routes:
            self._shard_by_node.setdefault(route.node or "", route.shard)
        for fault in Faults.of(recorded):
            if "left" in fault.details:
                node = str(fault.details.get("node"))
                self._shard_by_node[node] = node
        self._has_single_shard = len(set(self._shard_by_node.values())) <= 1

    def shard_of(self, node: str | None) -> str | None:
        """Return the shard of a node; None if it is not known."""
        return self._shard_by_node.get(node or "")

    def reaches(self, message: _PublishedMessage, node: str) -> bool:
        """Return whether a node receives a message through its own shard's log or primary."""
        home = self.shard_of(node)
        return message.node is not None and (
            message.node == node or (home is not None and self.shard_of(message.node) == home)
        )

    def ordering_domain(self, message: _PublishedMessage, node: str, *, logged: bool) -> Any:
        """Return an id of the sequence of messages that `node` must deliver in publication order.

        The sequence is the one that contains `message`. Returns None if no order is guaranteed for
        the message.
        """
        if logged:
            return self.shard_of(node) if self.reaches(message, node) else None
        invoke = message.pair.invoke
        ordered = self._has_single_shard or message.node == node
        return (invoke.process, message.node) if ordered and message.node else None


def _check_against_log_order(
    findings: Findings,
    subscriptions: Sequence[_Subscription],
    messages: Mapping[int, _PublishedMessage],
    order: Mapping[int, int],
    shards: _ShardMap,
) -> None:
    """Check the messages of each subscription against the order of the transaction log.

    That order is known for the messages that were also appended to a list, from the list's final
    read.
    """
    with_list_element = [
        m for m in messages.values() if m.pair.invoke.f in PUBLISHES_WITH_LIST_ELEMENT
    ]
    for subscription in subscriptions:
        matching = {
            m.number: m
            for m in with_list_element
            if subscription.matches(m) and shards.reaches(m, subscription.node)
        }
        received = [number for number in subscription.what.heard if number in matching]
        for number in received:
            if number not in order:
                subscription.report(findings, UNCOMMITTED, matching[number], refused=False)
        known = [number for number in received if number in order]
        last = -1
        for number in known:
            if order[number] < last:
                subscription.report(findings, REORDERED, matching[number], later=None)
            last = max(last, order[number])
        # A subscription is one interval, so it must include every message between the first and the
        # last that it received.
        first = min((order[number] for number in known), default=0)
        for number, message in matching.items():
            if first < order.get(number, -1) < last and number not in received:
                subscription.report(findings, MISSED, message, window=None)


class _DeliveryTimes:
    """Searches for the instants at which nodes delivered their messages."""

    def __init__(
        self, findings: Findings, subscriptions: Sequence[_Subscription], shards: _ShardMap
    ) -> None:
        self._findings = findings
        self._shards = shards
        self._subscriptions_by_node_and_key: dict[tuple[str, Any], list[_Subscription]] = {}
        for each in subscriptions:
            self._subscriptions_by_node_and_key.setdefault(
                (each.node, key_of(each.pair.invoke)), []
            ).append(each)

    def check(self, messages: Mapping[int, _PublishedMessage], order: Mapping[int, int]) -> None:
        """Check all deliveries.

        Args:
            order: For each message that was also appended to a list, its position in that list at
                the end.
        """
        by_key: dict[Any, list[_PublishedMessage]] = {}
        for message in messages.values():
            if message.pair.type != "fail" and message.pair.invoke.f != ABORTED_PUBLISH:
                by_key.setdefault(message.key, []).append(message)
        for (node, key), subscriptions in self._subscriptions_by_node_and_key.items():
            reachable = [m for m in by_key.get(key, ()) if self._shards.reaches(m, node)]
            ordered = sorted(
                (m for m in reachable if m.number in order), key=lambda m: order[m.number]
            )
            self._check_sequence(node, subscriptions, ordered)
            for message in reachable:
                if message.pair.invoke.f not in PUBLISHES_WITH_LIST_ELEMENT:
                    self._check_sequence(node, subscriptions, [message])

    def _check_sequence(
        self,
        node: str,
        subscriptions: Sequence[_Subscription],
        sequence: Sequence[_PublishedMessage],
    ) -> None:
        """Greedily assign each message of a sequence its earliest possible delivery time."""
        earliest = 0
        # The message and subscription that last postponed the delivery time, for the report.
        delaying_miss: tuple[_PublishedMessage, _Subscription] | None = None
        for message in sequence:
            matching = [each for each in subscriptions if each.matches(message)]
            receivers = [each for each in matching if message.number in each.what.heard]
            begin = max([message.pair.invoke.time, *(each.pair.invoke.time for each in receivers)])
            end = min((each.ended for each in receivers), default=None)
            done = message.pair.done
            if message.node == node and done is not None and done.type == "ok":
                end = done.time if end is None else min(end, done.time)
            moment = max(earliest, begin)
            if moment == begin:
                delaying_miss = None
            # Postpone the delivery past every subscription that did not receive the message.
            for each in sorted(matching, key=lambda each: each.since):
                if each not in receivers and each.since < moment < each.until:
                    moment, delaying_miss = each.until, (message, each)
            if end is None or moment <= end:
                earliest = moment
                continue
            self._report(node, message, receivers, delaying_miss, begin, end)
            earliest, delaying_miss = 0, None

    def _report(
        self,
        node: str,
        message: _PublishedMessage,
        receivers: Sequence[_Subscription],
        delaying_miss: tuple[_PublishedMessage, _Subscription] | None,
        begin: int,
        end: int,
    ) -> None:
        """Report a message that has no possible delivery time."""
        rows = [message.report_row, *(each.report_row for each in receivers[:2])]
        fields: dict[str, Any] = {"nodes": [node], "time": end, "value": message.number}
        if begin > end:
            self._findings.report(REDELIVERED, rows, subscribed=begin, **fields)
        elif delaying_miss is not None:
            missed, subscription = delaying_miss
            subscription.report(
                self._findings, MISSED, missed, window=(subscription.since, subscription.until)
            )
        else:
            self._findings.report(REORDERED, rows, subscriber=None, **fields)
