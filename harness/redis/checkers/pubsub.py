"""What subscribers of channels heard, compared with what was published.

A node sends a message to all of its subscribers at one moment, so there must be such a moment for
each message: after it was published, within the subscriptions that heard it, and outside of those
that did not. That needs no bound on how late a replica may be. Messages that were published with
an element of a list have its order, and so have their moments.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from harness.checkers.findings import Findings, process_of
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Primaries
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES, ViolationType

INVENTED: Final = TYPES["message-never-published"]
NEVER: Final = TYPES["uncommitted-message"]
TWICE: Final = TYPES["message-duplicated"]
ORDER: Final = TYPES["messages-reordered"]
LATE: Final = TYPES["message-after-unsubscribe"]
KEPT: Final = TYPES["subscription-outlived-slot"]
MISSED: Final = TYPES["message-missed"]
AGAIN: Final = TYPES["message-redelivered"]

CHANNELS: Final = "ab"  # of each key; a message is for one of them
EVERY: Final = "*"  # of its channels, as a pattern
PUBLISHES: Final = {"SUBSCRIBE": "PUBLISH", "PSUBSCRIBE": "PUBLISH", "SSUBSCRIBE": "SPUBLISH"}
WITH_ELEMENT: Final = ("publish-exec", "publish-script")
IN_VAIN: Final = "publish-in-vain"


def channel_of(number: int) -> str:
    """Return which of the channels of its key a message is for."""
    return CHANNELS[number % len(CHANNELS)]


class Heard(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What a client heard by one subscription, as the numbers of messages. `since`: how long before
    the end of the operation it was confirmed; `until`: how long after its beginning its end was
    asked for, None unless the node confirmed that; both in µs. `late`: what came after its end had
    been confirmed. `kept`: the node had it still when it sent a new subscriber elsewhere."""

    since: int
    until: int | None = None
    heard: list[int] = []
    late: list[int] = []
    kept: bool = False


class _Message(NamedTuple):
    number: int
    pair: Pair

    @property
    def key(self) -> Any:
        return self.pair.invoke.value[0]

    @property
    def node(self) -> str | None:
        """Where it was published, if that is known."""
        return None if self.pair.done is None else self.pair.done.node

    @property
    def told(self) -> tuple[Pair, str]:
        return self.pair, f"published {self.number}"


class _Subscription(NamedTuple):
    """`name`: the command, and the channel or `*`. `since`, `until`: it stood between these times,
    and `until` is `since` where that is not known."""

    pair: Pair
    name: str
    node: str
    since: int
    until: int
    what: Heard

    def fits(self, message: _Message) -> bool:
        """Return whether it is to hear a message."""
        command, _, channel = self.name.partition(" ")
        return (
            message.key == self.pair.invoke.value[0]
            and channel in (EVERY, channel_of(message.number))
            and PUBLISHES[command] in (message.pair.invoke.how or "").split()
        )

    @property
    def ended(self) -> int:
        assert self.pair.done is not None
        return self.pair.done.time

    @property
    def who(self) -> str:
        return f"{process_of(self.pair)}, subscribed with {self.name} at {self.node}"

    @property
    def told(self) -> tuple[Pair, str]:
        return self.pair, f"received {counted(len(self.what.heard), 'message')} through {self.name}"

    def report(
        self, findings: Findings, type: ViolationType, *messages: _Message, **fields: Any
    ) -> None:
        """Add a violation of this subscription, about the first of the messages, if any."""
        if messages:
            fields |= {"value": messages[0].number, "first": messages[0].pair}
        rows = [*(each.told for each in messages), self.told]
        findings.report(type, rows, wrong=self.pair, subscriber=self.who, **fields)


class Messages:
    """The claim that subscribers hear only what was published, once, in the order of its publisher,
    and while they are subscribed; and that nobody hears of a transaction that did not happen.

    `logged`: the target delivers messages from a log of their shard, so that nobody misses one, all
    hear them in the order of the log, and what is heard stays. Elsewhere that is measured."""

    def __init__(self, *, logged: bool) -> None:
        self._logged = logged

    def check(self, recorded: Recorded, /) -> Verdict:
        messages = {each.number: each for each in _published(recorded)}
        subscriptions = list(_subscriptions(recorded))
        findings = Findings(recorded)
        more = findings if self._logged else Findings(recorded)
        homes = _Homes(recorded)
        for each in subscriptions:
            self._check_one(findings, each, messages, homes)
            if each.what.kept:
                each.report(more, KEPT)
        order = _in_lists(recorded)
        read = recorded.final_values or {}
        of_lists = [each for each in subscriptions if each.pair.invoke.value[0] in read]
        _check_lists(more, of_lists, messages, order, homes)
        _Moments(more, subscriptions, homes).check(messages, order)
        heard = sum(len(each.what.heard) for each in subscriptions)
        evidence: dict[str, Any] = {"subscriptions": len(subscriptions), "heard": heard}
        if not self._logged:
            evidence["measured"] = dict(more.counts)
        if findings:
            return findings.verdict(evidence)
        why = (
            f"{counted(len(subscriptions), 'subscription')} received {counted(heard, 'message')} "
            "with no violation of the Pub/Sub delivery guarantees"
        )
        if not heard:
            return Verdict(
                valid=UNKNOWN,
                why="no subscriber received a message, so there was nothing to check",
                evidence=evidence,
            )
        if not self._logged and more:
            why += "; anomalies that the target permits: " + ", ".join(more.summary())
        return Verdict(valid=True, why=why, evidence=evidence)

    def _check_one(
        self,
        findings: Findings,
        its: _Subscription,
        messages: Mapping[int, _Message],
        homes: _Homes,
    ) -> None:
        """Judge what one subscription heard by itself."""
        seen: set[int] = set()
        last: dict[Any, _Message] = {}  # by who published it: the one that was published last
        for number in its.what.heard:
            message = messages.get(number)
            if message is None or not its.fits(message):
                its.report(findings, INVENTED, value=number)
                continue
            if number in seen:
                its.report(findings, TWICE, message)
                continue
            seen.add(number)
            if message.pair.invoke.f == IN_VAIN or message.pair.type == "fail":
                its.report(findings, NEVER, message, refused=True)
            of = homes.order_of(message, its.node, logged=self._logged)
            before = last.get(of)
            if before is None or message.pair.invoke.time > before.pair.invoke.time:
                last[of] = message
            elif of is not None and _precedes(message.pair, before.pair):
                its.report(findings, ORDER, message, before, later=before.pair)
        for number in its.what.late:
            its.report(findings, LATE, value=number)


def _published(recorded: Recorded) -> Iterator[_Message]:
    for p in recorded.pairs:
        if p.invoke.f.startswith("publish"):
            yield _Message(p.invoke.value[1], p)


def _subscriptions(recorded: Recorded) -> Iterator[_Subscription]:
    for p in recorded.pairs:
        if p.invoke.f != "listen" or p.type != "ok" or p.done is None or p.done.node is None:
            continue
        for name, told in p.done.value[1].items():
            what = msgspec.convert(told, Heard)
            since = p.done.time - what.since * 1000
            until = since if what.until is None else p.invoke.time + what.until * 1000
            yield _Subscription(p, name, p.done.node, since, max(since, until), what)


def _precedes(a: Pair, b: Pair) -> bool:
    """Return whether an operation had been answered when another one began."""
    return a.type == "ok" and a.done is not None and a.done.time < b.invoke.time


def _in_lists(recorded: Recorded) -> dict[int, int]:
    """Return the places of messages that were published with an element in the list of their key,
    as it was read in the end."""
    final = recorded.final_values or {}
    return {number: place for its in final.values() for place, number in enumerate(its or ())}


class _Homes:
    """Which shard each node belongs to. One that has left its shard is by itself."""

    def __init__(self, recorded: Recorded) -> None:
        found = None if recorded.record is None else recorded.record.found
        self._of = {node: s.name for s in (found.shards if found else ()) for node in s.nodes}
        for event in recorded.events.of(Primaries):
            for _, shard, node in event.what.changes:
                self._of.setdefault(node or "", shard)
        for began, _ in recorded.events.faults():
            if "left" in began.what.did:
                self._of[str(began.what.did.get("node"))] = str(began.what.did.get("node"))
        self._one = len(set(self._of.values())) <= 1

    def of(self, node: str | None) -> str | None:
        """Return the shard of a node; None if it is not known."""
        return self._of.get(node or "")

    def reaches(self, message: _Message, node: str) -> bool:
        """Return whether a node gets a message from the log or the primary of its own shard."""
        home = self.of(node)
        return message.node is not None and (
            message.node == node or (home is not None and self.of(message.node) == home)
        )

    def order_of(self, message: _Message, node: str, *, logged: bool) -> Any:
        """Return with what messages one is in order at a node; None if with none."""
        if logged:
            return self.of(node) if self.reaches(message, node) else None
        invoke = message.pair.invoke
        ordered = self._one or message.node == node
        return (invoke.process, message.node) if ordered and message.node else None


def _check_lists(
    findings: Findings,
    subscriptions: Sequence[_Subscription],
    messages: Mapping[int, _Message],
    order: Mapping[int, int],
    homes: _Homes,
) -> None:
    """Judge what each subscription heard by the lists, which have the order of the log."""
    together = [m for m in messages.values() if m.pair.invoke.f in WITH_ELEMENT]
    for its in subscriptions:
        fitting = {m.number: m for m in together if its.fits(m) and homes.reaches(m, its.node)}
        heard = [number for number in its.what.heard if number in fitting]
        for number in heard:
            if number not in order:
                its.report(findings, NEVER, fitting[number], refused=False)
        known = [number for number in heard if number in order]
        last = -1
        for number in known:
            if order[number] < last:
                its.report(findings, ORDER, fitting[number], later=None)
            last = max(last, order[number])
        first = min((order[number] for number in known), default=0)
        for number, message in fitting.items():
            if first < order.get(number, -1) < last and number not in heard:
                its.report(findings, MISSED, message, window=None)


class _Moments:
    """Looks for the moments at which nodes delivered their messages."""

    def __init__(
        self, findings: Findings, subscriptions: Sequence[_Subscription], homes: _Homes
    ) -> None:
        self._findings = findings
        self._homes = homes
        self._at: dict[tuple[str, Any], list[_Subscription]] = {}
        for each in subscriptions:
            self._at.setdefault((each.node, each.pair.invoke.value[0]), []).append(each)

    def check(self, messages: Mapping[int, _Message], order: Mapping[int, int]) -> None:
        """`order`: the places of some messages in the lists of their keys."""
        by_key: dict[Any, list[_Message]] = {}
        for message in messages.values():
            if message.pair.type != "fail" and message.pair.invoke.f != IN_VAIN:
                by_key.setdefault(message.key, []).append(message)
        for (node, key), subscriptions in self._at.items():
            its = [m for m in by_key.get(key, ()) if self._homes.reaches(m, node)]
            ordered = sorted((m for m in its if m.number in order), key=lambda m: order[m.number])
            self._check_row(node, subscriptions, ordered)
            for message in its:
                if message.pair.invoke.f not in WITH_ELEMENT:
                    self._check_row(node, subscriptions, [message])

    def _check_row(
        self, node: str, subscriptions: Sequence[_Subscription], row: Sequence[_Message]
    ) -> None:
        """Give each message of a row the earliest moment that it can have after the one before."""
        earliest = 0
        late: tuple[_Message, _Subscription] | None = None  # who missed what, if that was so late
        for message in row:
            fitting = [each for each in subscriptions if each.fits(message)]
            heard = [each for each in fitting if message.number in each.what.heard]
            begin = max([message.pair.invoke.time, *(each.pair.invoke.time for each in heard)])
            end = min((each.ended for each in heard), default=None)
            done = message.pair.done
            if message.node == node and done is not None and done.type == "ok":
                end = done.time if end is None else min(end, done.time)
            moment = max(earliest, begin)
            if moment == begin:
                late = None
            for each in sorted(fitting, key=lambda each: each.since):
                if each not in heard and each.since < moment < each.until:
                    moment, late = each.until, (message, each)
            if end is None or moment <= end:
                earliest = moment
                continue
            self._tell(node, message, heard, late, begin, end)
            earliest, late = 0, None

    def _tell(
        self,
        node: str,
        message: _Message,
        heard: Sequence[_Subscription],
        late: tuple[_Message, _Subscription] | None,
        begin: int,
        end: int,
    ) -> None:
        told = [message.told, *(each.told for each in heard[:2])]
        fields: dict[str, Any] = {"nodes": [node], "time": end, "value": message.number}
        if begin > end:
            self._findings.report(AGAIN, told, subscribed=begin, **fields)
        elif late is not None:
            missed, who = late
            who.report(self._findings, MISSED, missed, window=(who.since, who.until))
        else:
            self._findings.report(ORDER, told, subscriber=None, **fields)
