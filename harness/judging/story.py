"""Tells a violation as one list of events, in the order in which they took effect.

The headline, the terminal's steps, the report's diagram and the page of a minimized run render this
list, and select nothing themselves. It has the counterexample's operations, the cause of a missing
write, the promotions that changed the serving node, and the faults that led to them. It begins with
the faults at which service or data ended (`origins`). Times are in ns.
"""

from collections.abc import Iterator, Sequence
from enum import StrEnum
from itertools import pairwise
from typing import Final

from msgspec import Struct

from harness.account.faults import Faults
from harness.account.loss_causes import Cause, Event, MissingWrite
from harness.account.primaries import Primaries
from harness.account.primary_changes import Change, PrimaryChanges
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import key_of
from harness.judging import causes
from harness.judging.missing_writes import ViolationCause, cause_of
from harness.judging.origins import OUTAGE_CAUSE_WINDOW_NS, Origins, origins_of
from harness.judging.serving_roles import PRIMARY, role_of
from harness.judging.violation_time import endpoints, loss_window_of
from harness.judging.violations import Violation
from harness.violations.wording import node_of

MAX_OTHER_FAULTS: Final = 2  # besides those that led to a promotion or a restart
MAX_OPERATIONS: Final = 40  # of a larger minimized run, only the counterexample is told
MAX_FINAL_READS: Final = 3
INSTANT_NS: Final = 20_000_000  # a promotion this soon after its request shares the request's step


class Kind(StrEnum):
    """What happened. Of two events at one time, the kind that is listed first comes first."""

    HEALING = "healing"
    PREPARATION = "preparation"  # what a compound fault does before its kill
    FAULT = "fault"
    RESUMPTION = "resumption"  # of the nodes that a compound fault paused
    REQUEST = "request"  # of a planned failover
    PROMOTION = "promotion"
    DEMOTION = "demotion"
    OPERATION = "operation"


class Part(StrEnum):
    """What is known about an event's part in the violation."""

    CAUSE = "cause"  # measured: the write was missing from then on
    CANDIDATE = "candidate"  # it may have lost the write
    COINCIDENT = "coincident"  # the most notable event during the counterexample
    CONTEXT = "context"


class StoryEvent(Struct, frozen=True, kw_only=True):
    """An event of a story.

    Attributes:
        time: When it took effect. For an operation, that is when it was sent. A change of role is
            only observed afterwards, so it has the time by which it had happened.
        node: The node that served an operation, or that was promoted or demoted.
        role: The role of an operation's node at that time; empty if it is not known.
        fault: The fault that began or was healed, or that requested the promotion.
        earliest: The time after which a promotion happened, by all the evidence of the run.
        failed: The healing was an attempt to restart the victims, which did not all return.
    """

    kind: Kind
    time: int
    part: Part = Part.CONTEXT
    node: str = ""
    role: str = ""
    operation: Pair | None = None
    fault: FaultSpan | None = None
    change: Change | None = None
    earliest: int = 0
    failed: bool = False

    @property
    def began(self) -> int:
        """The start of a fault's injection, which may precede its effect; otherwise `time`."""
        if self.kind is Kind.FAULT and self.fault and not has_preparation(self.fault):
            return self.fault.began
        return self.time

    @property
    def is_kill(self) -> bool:
        """Whether the event ended a process. Some faults do so only when they are healed."""
        if self.fault is None or not self.fault.facts.has("kills"):
            return False
        is_late = self.fault.facts.has("kills-when-healed")
        return self.kind is (Kind.HEALING if is_late else Kind.FAULT)


class Story(Struct, frozen=True, kw_only=True):
    """The events that explain a violation.

    Attributes:
        window: The interval in which the violation arose.
    """

    events: list[StoryEvent]
    found: ViolationCause = ViolationCause(Cause())
    window: tuple[int, int] = (0, 0)
    origins: Origins = Origins()

    def of_kind(self, *kinds: Kind) -> list[StoryEvent]:
        return [each for each in self.events if each.kind in kinds]

    def unordered_with(self, promotion: StoryEvent) -> list[StoryEvent]:
        """Return the operations that are listed before a promotion, but may have followed it."""
        return [
            each
            for each in self.events
            if each.operation and each.time < promotion.time
            if promotion.earliest < each.operation.outcome.time
        ]

    def notable(self, span: tuple[int, int]) -> list[StoryEvent]:
        """Return the events for a headline. A mere candidate must lie within `span`."""
        return [
            each
            for each in self.events
            if each.kind is not Kind.PREPARATION  # its kill stands for the whole fault
            if each.part is Part.CAUSE or each.fault is None or each.fault.effective
            if each.part in (Part.CAUSE, Part.COINCIDENT)
            or (each.part is Part.CANDIDATE and span[0] <= each.began and each.time <= span[1])
        ]


def has_preparation(fault: FaultSpan) -> bool:
    """Return whether a fault's injection ends with its kill, and begins with another step."""
    return fault.facts.has("kills-when-injected") or lags_log_replica(fault)


def lags_log_replica(fault: FaultSpan) -> bool:
    """Return whether a fault makes one log replica lag, harms a second and cuts off a third."""
    return fault.facts.has("kills") and {"behind", "cut_off"} <= fault.details.keys()


def story_of(violation: Violation, recorded: Recorded) -> Story:
    """Return the story of a violation. That of a minimized run has all that happened until then."""
    found, window = cause_of(violation, recorded), _window_of(violation, recorded)
    until = _proven_at(violation, found, recorded)
    teller = _Teller(recorded, _operations_of(violation, until, recorded))
    if found.write is not None and violation.rank != "time":
        teller.add_cause(found.cause, found.write)
    span = violation.start_ns or 0, violation.end_ns or 0
    if window is not None and not Story(events=teller.events(None)).notable(span):
        _add_coincident(teller, violation, found, window, recorded)
    teller.add_changes_of_serving_node()
    origins = origins_of(violation, found, recorded)
    are_candidates = origins.is_final and len(origins.faults) > 1
    teller.add_faults(origins.faults, Part.CANDIDATE if are_candidates else Part.CONTEXT)
    if not violation.operations:
        teller.add_faults(_last_faults(origins, until, recorded))
    if violation.id == "availability":
        for change in PrimaryChanges.of(recorded).changes:
            if change.new and span[0] <= change.latest <= span[1]:
                teller.add(change, Part.CONTEXT, since=change.latest)
    if recorded.record is not None and recorded.record.minimized:
        teller.add_everything(until)
    # A simulated server may exit at the very time of its restart.
    events = teller.events(violation.end_ns if violation.operations else until + 1)
    return Story(events=events, found=found, window=window or (0, 0), origins=origins)


def _proven_at(violation: Violation, found: ViolationCause, recorded: Recorded) -> int:
    """Return when a violation was complete. Only the end of the run shows some losses."""
    is_unread = found.write is not None and found.write.missed is None
    if violation.end_ns is None or violation.claim == "loss" or is_unread:
        return recorded.ended_at
    return violation.end_ns


def _last_faults(origins: Origins, until: int, recorded: Recorded) -> list[FaultSpan]:
    """Return the last faults before a violation that no operation shows, such as an outage.

    If the fault that ended service is known, earlier faults are omitted.
    """
    faults = [each for each in Faults.of(recorded).effective() if each.began <= until]
    if not (origins.is_final or origins.of_service):
        return faults[-MAX_OTHER_FAULTS - 1 :]
    since = min((each.began for each in origins.faults), default=0)
    later = [each for each in faults if each.began >= since and each not in origins.faults]
    return later[-MAX_OTHER_FAULTS:]


def story_of_operations(pairs: Sequence[Pair], recorded: Recorded) -> Story:
    """Return the story of operations that belong to no violation of a run, as in a history file."""
    teller = _Teller(recorded, pairs)
    if pairs:
        last = max(pairs, key=lambda each: each.invoke.index)
        before = [p.invoke.time for p in pairs if p.done and p.done.time < last.invoke.time]
        first, end = min(p.invoke.time for p in pairs), last.outcome.time
        begin, changes = max(before, default=first), PrimaryChanges.of(recorded).changes
        during = [c for c in changes if causes.is_within(c, (begin, end), node_of(last))]
        for change in during[:1]:
            teller.add(change, Part.COINCIDENT, since=begin)
        until = during[0].latest if during else end
        if not teller.add_faults_during(begin, until, nodes=()) and not during:
            teller.add_faults_during(first, end, nodes=())
        teller.add_changes_of_serving_node()
    return Story(events=teller.events(None))


def _operations_of(violation: Violation, until: int, recorded: Recorded) -> list[Pair]:
    indices = {each.index for each in violation.operations}
    if recorded.record is not None and recorded.record.minimized:
        final = recorded.final_index
        planned = [
            p.invoke.index
            for p in recorded.pairs
            if p.invoke.time <= until and (final is None or p.invoke.index < final)
        ]
        indices.update(planned if len(planned) <= MAX_OPERATIONS else ())
        if violation.claim == "loss" and final is not None:  # only the final reads show this loss
            reads = [p.invoke.index for p in recorded.primary_pairs if p.invoke.index >= final]
            indices.update(reads[:MAX_FINAL_READS])
        if final is not None:
            indices.update(_preparing_writes(indices, final, recorded))
    return [recorded.by_index[index] for index in sorted(indices)]


def _preparing_writes(listed: set[int], final: int, recorded: Recorded) -> list[int]:
    """Return the writes that a workload sent in its final phase, before the reads of a story."""
    keyed = [
        p for p in recorded.pairs if p.invoke.index >= final and isinstance(p.invoke.value, list)
    ]
    reads = [p for p in keyed if p.invoke.index in listed]
    return [
        each.invoke.index
        for each in keyed
        if each.invoke.value[1:] != [None] and each.type != "fail"
        if any(each.invoke.index < r.invoke.index and key_of(each) == key_of(r) for r in reads)
    ][:MAX_OPERATIONS]


def _window_of(violation: Violation, recorded: Recorded) -> tuple[int, int] | None:
    """Return when a violation arose; None if no event can be said to coincide with it."""
    start = violation.start_ns
    # The workload's own pauses suffice for a lost update, so a concurrent fault is a coincidence.
    if start is None or violation.end_ns is None or violation.id == "unfenced-update-lost":
        return None
    if violation.id == "availability":
        return start - OUTAGE_CAUSE_WINDOW_NS, start + OUTAGE_CAUSE_WINDOW_NS
    if (ends := endpoints(violation, recorded)) is None:
        return None
    if (loss := loss_window_of(violation, *ends, recorded)) is not None:
        return loss.since, loss.until
    return min(each.invoke.time for each in ends), ends[1].outcome.time


def _add_coincident(
    teller: _Teller,
    violation: Violation,
    found: ViolationCause,
    window: tuple[int, int],
    recorded: Recorded,
) -> None:
    """Add what happened during a violation for which no promotion or restart is a candidate."""
    first, exposing = endpoints(violation, recorded) or (None, None)
    is_timed = violation.rank == "time"
    node = None if first is None or first is exposing else node_of(first)
    if exposing is not None and node and found.write is None and not is_timed:
        reader = node_of(exposing) if recorded.on_primary(exposing) else None
        span = window[0], violation.end_ns or window[1]
        if promotions := causes.promotions_during(recorded, span, window[1], node, reader):
            for each in promotions:
                teller.add(each, Part.COINCIDENT, since=window[0])
            return
    is_outage = violation.id == "availability"
    nodes = () if is_outage else violation.nodes
    fault = causes.notable_fault(
        recorded, *window, node, timed=is_timed and not is_outage, nodes=nodes
    )
    if fault is None and is_outage:  # idle clients notice an outage late
        fault = causes.stop_of_unreplaced_primary(recorded, window[0])
    if fault is not None:
        teller.add_coincident_fault(fault, until=window[1])
    if exposing is not None:
        teller.add_faults_during(*window, nodes=nodes)


def _before_end_of_injection(fault: FaultSpan, rest_ms: object) -> int:
    """Return by when a process was dead, if `rest_ms` of the injection followed. It is rounded."""
    rest_ns = max(0, round((rest_ms - 0.5) * 1e6)) if isinstance(rest_ms, int | float) else 0
    return max(fault.began, fault.injected - rest_ns)


class _Teller:
    """Collects the promotions and faults around some operations, and puts them in order."""

    def __init__(self, recorded: Recorded, pairs: Sequence[Pair]) -> None:
        self._recorded, self._pairs = recorded, sorted(pairs, key=lambda each: each.invoke.time)
        self._all_changes = PrimaryChanges.of(recorded)
        self._changes: list[tuple[Change, Part]] = []
        self._faults: list[tuple[FaultSpan, Part]] = []
        self._healed_too_late: FaultSpan | None = None
        self._whole_until: int | None = None

    def add_cause(self, cause: Cause, write: MissingWrite) -> None:
        """Add the cause of a missing write, or the candidates that preceded its disappearance."""
        events = [e for e in cause.events if cause.is_measured or self._began(e) <= write.gone_by]
        for event in events:
            part = Part.CANDIDATE if cause.event is None else Part.CAUSE
            self.add(event, part, since=write.written.sent)
        self.add_faults(cause.migrations, Part.CANDIDATE)
        if events:
            self.add_faults(causes.faults_that_isolated(write.written, self._recorded))
        else:
            self._add_unrecorded_promotions_after(write.written.sent)

    def _began(self, event: Event) -> int:
        if isinstance(event, Change):
            return self._promotion(event, Part.CONTEXT).earliest
        return event.onset

    def add(self, event: Event, part: Part, *, since: int) -> None:
        """Add a restart, or a promotion with the faults that led to it."""
        if not isinstance(event, Change):
            self.add_faults([event.fault], part)
        elif all(event != each for each, _ in self._changes):
            self._changes.append((event, part))
            self.add_faults(causes.faults_behind(event, self._recorded))
            emptying = self._all_changes.faults_that_emptied(event, since)
            self.add_faults([each for each in emptying if each.effective])

    def add_faults(self, faults: Sequence[FaultSpan], part: Part = Part.CONTEXT) -> None:
        for fault in faults:
            requested = (c for c in self._all_changes.changes if c.request == fault and c.new)
            if (change := next(requested, None)) is not None:
                self.add(change, part, since=change.latest)
            elif all(fault != each for each, _ in self._faults):
                self._faults.append((fault, part))
            elif part is not Part.CONTEXT:
                self._faults = [(f, part if f == fault else p) for f, p in self._faults]

    def add_coincident_fault(self, fault: FaultSpan, *, until: int) -> None:
        """Add the most notable fault of a violation that had arisen by `until`."""
        self.add_faults([fault], Part.COINCIDENT)
        if fault.healing is not None and fault.healing > until:
            self._healed_too_late = fault

    def add_faults_during(self, begin: int, end: int, *, nodes: Sequence[str]) -> bool:
        """Add the first faults that began in an interval, or else the last that were active.

        Returns whether there were any.
        """
        # Without timestamps, a fault that followed the last reply has the time of that reply.
        active = [
            each
            for each in Faults.of(self._recorded).effective()
            if each.overlaps(begin, end - 1) and not each.promoted
            if not nodes or not causes.hit_only_bystanders(each, nodes, end, self._recorded)
        ]
        begun = [each for each in active if each.injected >= begin][:MAX_OTHER_FAULTS]
        self.add_faults(begun or active[-MAX_OTHER_FAULTS:])
        return bool(active)

    def add_changes_of_serving_node(self) -> None:
        """Add the promotion by which two successive operations found different primaries."""
        for change in self._changes_of_serving_node():
            self.add(change, Part.CONTEXT, since=change.latest)

    def _add_unrecorded_promotions_after(self, write_sent: int) -> None:
        """Add the promotions that only replies show. The search for a cause does not know them."""
        for change in self._changes_of_serving_node():
            if change not in self._all_changes.changes and write_sent <= change.earliest:
                self.add(change, Part.CANDIDATE, since=change.latest)

    def _changes_of_serving_node(self) -> Iterator[Change]:
        served = [p for p in self._pairs if self._recorded.on_primary(p) and node_of(p)]
        for before, after in pairwise(served):
            nodes, end = (node_of(before), node_of(after)), after.outcome.time
            if nodes[0] == nodes[1] or not self._all_changes.may_share_data(*nodes, end):
                continue
            own = [c for c in self._all_changes.changes if c.new in nodes and self._began(c) <= end]
            if own:
                yield own[-1]
            elif self._shows_unrecorded_promotion(before, after):
                yield Change(nodes[0], nodes[1], before.invoke.time, after.invoke.time)

    def _shows_unrecorded_promotion(self, before: Pair, after: Pair) -> bool:
        """Routes are not recorded during the final reads, whose replies may name a new primary."""
        routes_to = Primaries.of(self._recorded).routes_to
        is_new = bool(routes_to(node_of(before))) and not routes_to(node_of(after))
        return is_new and after.outcome.role == PRIMARY

    def add_everything(self, until: int) -> None:
        """Add all promotions, demotions and faults up to a time."""
        self._whole_until = until
        for change in self._all_changes.changes:
            if change.new and self._promotion(change, Part.CONTEXT).time <= until:
                self.add(change, Part.CONTEXT, since=change.latest)
        self.add_faults([f for f in Faults.of(self._recorded).effective() if f.began <= until])

    def events(self, end: int | None) -> list[StoryEvent]:
        """Return the events. A healing is listed only if another event, or `end`, follows it."""
        events = [
            *map(self._operation, self._pairs),
            *(self._promotion(*each) for each in self._changes),
            *(self._injection(*each) for each in self._faults),
        ]
        events += [*self._requests(Story(events=events)), *self._preparations()]
        last = max([*(e.time for e in events), *(p.outcome.time for p in self._pairs), end or 0])
        later = [*self._healings(), *self._resumptions(), *self._failed_restarts(last)]
        later += (each for each in self._demotions() if each.time <= (self._whole_until or 0))
        events += [each for each in later if each.time < last or each.part is not Part.CONTEXT]
        order = list(Kind)
        return sorted(events, key=lambda each: (each.time, order.index(each.kind)))

    def _operation(self, pair: Pair) -> StoryEvent:
        return StoryEvent(
            kind=Kind.OPERATION,
            time=pair.invoke.time,
            node=node_of(pair) or "",
            role=role_of(pair, self._recorded),
            operation=pair,
        )

    def _promotion(self, change: Change, part: Part) -> StoryEvent:
        """The harness sees a promotion late, so the new primary may have served before that."""
        earliest = change.earliest
        if change.request is None and change.old:  # it followed the old primary's own promotion
            seen = (each.latest for each in self._all_changes.changes if each.new == change.old)
            earliest = max([earliest, *(time for time in seen if time < change.latest)])
        served = (
            each.invoke.time
            for each in self._pairs
            if node_of(each) == change.new and each.type == "ok" and self._recorded.on_primary(each)
            if each.invoke.time >= earliest
        )
        latest = change.time if change.new or not change.request else change.request.injected
        time = min([latest, *served])
        if change.request is None:
            earliest = max(earliest, self._disturbed_at(change, earliest, time))
        return StoryEvent(
            kind=Kind.PROMOTION,
            time=time,
            earliest=earliest,
            part=part,
            node=change.new or "",
            fault=change.request,
            change=change,
        )

    def _disturbed_at(self, change: Change, since: int, until: int) -> int:
        """Return when the first fault behind an election hit the old primary; 0 if none did.

        Without polled ids, `Change.earliest` is only a generous allowance for late discovery.
        """
        times = []
        for fault in causes.faults_behind(change, self._recorded):
            if causes.hits(fault, change.old) and since <= fault.possibly_until:
                is_cut = any(change.old in link for link in fault.blocked_process_links)
                is_late = has_preparation(fault) and not is_cut
                times.append(self._injection(fault, Part.CONTEXT).time if is_late else fault.began)
        return min((each for each in times if each <= until), default=0)

    def _requests(self, story: Story) -> Iterator[StoryEvent]:
        for each in story.of_kind(Kind.PROMOTION):
            if each.fault is None or not each.fault.promoted:
                continue  # without a known new primary, the event is itself the request
            if each.time - each.fault.began > INSTANT_NS or story.unordered_with(each):
                yield StoryEvent(
                    kind=Kind.REQUEST, time=each.fault.began, fault=each.fault, change=each.change
                )

    def _injection(self, fault: FaultSpan, part: Part) -> StoryEvent:
        """A process runs until its kill or pause is complete, whereas a link may fail at once."""
        time = fault.began
        if self._healing_has_part(fault) and fault.healing is not None:
            part = Part.CONTEXT  # see `_healings`
        elif fault.facts.has("kills-when-injected"):
            time = _before_end_of_injection(fault, fault.arguments.get("silent_ms"))
        elif fault.facts.has("down", "paused", "alters-files") or lags_log_replica(fault):
            time = fault.injected
        elif fault.facts.has("restarts"):
            # The injection includes the restart, so the last operation may have followed it.
            killed = _before_end_of_injection(fault, fault.effect.get("away_ms"))
            time = max(fault.began, min([killed, *(p.invoke.time for p in self._pairs[-1:])]))
        return StoryEvent(kind=Kind.FAULT, time=time, part=part, fault=fault)

    def _healing_has_part(self, fault: FaultSpan) -> bool:
        """A kill stands for its whole fault, unless the violation arose before the kill."""
        return fault.facts.has("kills-when-healed") and fault != self._healed_too_late

    def _preparations(self) -> Iterator[StoryEvent]:
        for fault, part in self._faults:
            if has_preparation(fault) and fault.sentence.detail:
                may_lose = part is Part.CANDIDATE and fault.facts.has("reshards")
                own = part if may_lose else Part.CONTEXT
                yield StoryEvent(kind=Kind.PREPARATION, time=fault.began, part=own, fault=fault)

    def _resumptions(self) -> Iterator[StoryEvent]:
        for fault, _ in self._faults:
            if fault.facts.has("kills-when-injected") and "paused" in fault.details:
                yield StoryEvent(kind=Kind.RESUMPTION, time=fault.injected, fault=fault)

    def _healings(self) -> Iterator[StoryEvent]:
        for fault, part in self._faults:
            if fault.healing is not None and fault.ended != fault.injected:
                time = fault.healing if fault.ended is None else min(fault.healing, fault.ended)
                yield StoryEvent(
                    kind=Kind.HEALING,
                    time=max(time, fault.injected + 1),
                    part=part if self._healing_has_part(fault) else Part.CONTEXT,
                    fault=fault,
                )

    def _failed_restarts(self, last: int) -> Iterator[StoryEvent]:
        """Yield the first attempt to restart the victims of a fault that lasted beyond `last`."""
        for fault, _ in self._faults:
            is_unhealed = fault.healing is None or fault.healing >= last
            time = fault.failed_healing
            if time is not None and fault.facts.has("down") and fault.victims and is_unhealed:
                yield StoryEvent(kind=Kind.HEALING, time=time, fault=fault, failed=True)

    def _demotions(self) -> Iterator[StoryEvent]:
        if self._whole_until is None:
            return
        primaries = Primaries.of(self._recorded)
        for node in primaries.polled_nodes:
            for before, role in pairwise(each for each in primaries.roles_of(node) if each.role):
                if (before.role, role.role) == ("primary", "replica"):
                    yield StoryEvent(kind=Kind.DEMOTION, time=role.since, node=node)
