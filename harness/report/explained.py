"""Explains a violation step by step: what its operations did in an order that explains some of
them, and why no other one can come next; or why each transaction of a cycle precedes the next.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Any, Final

import msgspec
from markupsafe import Markup

from harness.checkers.accesses import is_transaction
from harness.checkers.findings import OUTCOMES, Row
from harness.checkers.witness import Edge, Order, Witness, witnesses
from harness.history.moments import are_real
from harness.history.names import client_name
from harness.history.operations import Pair
from harness.history.record import Results, Verdict
from harness.history.recorded import Recorded
from harness.judging.violation_time import LossWindow
from harness.judging.violations import Violation, violations
from harness.models.transactions import in_group
from harness.report.drawings import cycle, picture
from harness.report.drawings.bars import Operation, Values, operation
from harness.report.drawings.marks import Happened, Mark

# A step does not mention success. Earlier releases stored it as "answered".
SUCCESS: Final = re.compile(rf"^(?:{OUTCOMES['ok']}|answered)(?:; )?")
NO_WORDS: Final = " object at 0x"  # in a state that its model does not tell
SHOWN_MAX: Final = 8  # operations that are drawn; the others are folded


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """A step of an explanation. `who` did `what`, `when`; `then`: the state after it, or why it
    can't be. `kind`: did, stuck, edge or mark. `operations`: that it is about, by their
    invocations; `fault`: the number of a fault. `time`: in ns."""

    kind: str
    what: str
    time: int = 0
    who: str = ""
    when: str = ""
    then: str = ""
    operations: Sequence[int] = ()
    fault: int | None = None


class Explained(msgspec.Struct, frozen=True, kw_only=True):
    """What a page shows of a violation, or of operations that have an order. `before`: steps that
    are folded, as the state after them tells enough. `notes`: what else is to be said. `others`:
    orders that get no further, in words."""

    sentence: str
    operations: Sequence[Operation]
    steps: Sequence[Step]
    before: Sequence[Step] = ()
    marks: Sequence[Mark] = ()
    edges: Sequence[Edge] = ()
    notes: Sequence[str] = ()
    others: Sequence[str] = ()
    timed: bool = True

    def drawn(self, link: str) -> Markup:
        """Return the pictures. `link`: where an operation is found, with `{}` for its position."""
        if not self.operations:
            return Markup()
        look = picture.look_of(self.operations, self.marks, timed=self.timed, link=link)
        graph = cycle.draw(self.edges, self.operations, look)
        return graph + picture.draw(self.operations, self.marks, look)

    def marked(self, text: str) -> Markup:
        """Return a text in which the values of the operations are marked."""
        return Markup(Values.of(self.operations).marked(text, "b"))


class Alike(msgspec.Struct, frozen=True, kw_only=True):
    """Violations of one type, `id`. `count`: how many there are; some are `explained`. `others`: an
    operation of each other one, by the position of its invocation, as the difference to the one
    before; runs of earlier releases have none."""

    claim: str
    id: str = ""
    kind: str
    count: int
    explained: list[Explained]
    others: list[int] = []


class Explaining:
    """Explains what was found in one history. `timed`: whether its times are those of a clock."""

    def __init__(self, recorded: Recorded, *, timed: bool = True) -> None:
        self._recorded = recorded
        self._timed = timed
        self._happened = Happened(recorded) if timed else None

    def witness(
        self,
        witness: Witness,
        sentence: str,
        *,
        keyed: bool = False,
        gone: LossWindow | None = None,
    ) -> Explained:
        """Explain operations that contradict each other. `keyed`: their values are [key, value].
        `gone`: when it was lost what is missing."""
        keys = _keys(witness.edges)
        made: dict[int, Operation] = {}
        for index, its in zip_longest(witness.operations, witness.shown):
            stuck = bool(its and its.get("stuck") and not witness.edges)
            pair = self._recorded.by_index[index]
            one = operation(pair, its, stuck=stuck, keys=keys, keyed=keyed)
            made[index] = _joined(made[index], one) if index in made else one
        found = list(made.values())
        if witness.orders and not witness.orders[0].next:
            found = _numbered(found, witness.orders[0])
        return self._explained(
            found,
            witness.orders,
            sentence=sentence,
            edges=witness.edges,
            notes=_notes(witness),
            others=[order.words for order in witness.orders[1:]],
            gone=gone,
        )

    def violation(self, its: Violation, gone: LossWindow | None = None) -> Explained:
        """Explain a violation of a claim. `gone`: when it was lost what is missing."""
        if its.witness is not None:
            return self.witness(its.witness, its.sentence, gone=gone)
        found = []
        for did in its.operations:
            pair, stuck = self._recorded.by_index[did.index], did.index == its.wrong
            if its.finding is None:  # an anomaly of transactions
                found.append(_on_key(pair, its.key, stuck=stuck))
            else:
                found.append(operation(pair, did=did.what, stuck=stuck))
        rows = () if its.finding is None else its.finding.rows
        return self._explained(found, (), sentence=its.sentence, rows=rows, gone=gone)

    def _explained(
        self,
        found: Sequence[Operation],
        orders: Sequence[Order],
        *,
        sentence: str,
        rows: Sequence[Row] = (),
        edges: Sequence[Edge] = (),
        notes: Sequence[str] = (),
        others: Sequence[str] = (),
        gone: LossWindow | None = None,
    ) -> Explained:
        by_index = {o.index: o for o in found}
        look = picture.look_of(found, timed=self._timed)
        if edges and edges[0].operations:
            steps = list(_of_edges(edges, by_index, look))
        elif orders:
            steps = list(_of_order(orders[0], by_index, look))
        else:
            steps = list(_of_rows(rows, by_index, look)) or [_did(o, look) for o in found]
        whole = edges or (orders and not orders[0].next)  # which must be seen as one
        hidden = 0 if whole else max(0, len(steps) - SHOWN_MAX)
        seen = {index for step in steps[hidden:] for index in step.operations}
        drawn = [o for o in found if o.index in seen] if hidden else found
        marks = self._happened.between(drawn, gone) if self._happened else []
        return Explained(
            sentence=sentence,
            operations=drawn,
            steps=steps if edges else list(_with(marks, steps[hidden:], look)),
            before=steps[:hidden],
            marks=marks,
            edges=edges,
            notes=notes,
            others=others,
            timed=self._timed,
        )


def _on_key(pair: Pair, key: Any, *, stuck: bool) -> Operation:
    """Return a transaction of which the steps on a key are told. Its value may have the group of
    its keys before the steps; then the key begins with it."""
    steps = pair.value
    if not is_transaction(steps):
        steps = in_group(*steps)
    its = {"f": pair.invoke.f, "value": steps, "outcome": pair.type}
    return operation(pair, its, stuck=stuck, keys=[str(key)])


def _joined(one: Operation, other: Operation) -> Operation:
    """Return what evidence tells as two operations, and was one in the history."""
    kind = other.kind if other.kind == "stuck" else one.kind
    lines = [*one.lines, *other.lines]
    return msgspec.structs.replace(one, lines=lines, parts=(one.lines, other.lines), kind=kind)


def _numbered(operations: Sequence[Operation], order: Order) -> list[Operation]:
    """Return operations that tell their place in an order which explains them all."""
    places: dict[int, list[str]] = {}
    for place, index in enumerate(order.order, 1):
        places.setdefault(index, []).append(str(place))
    found = []
    for o in operations:
        its, parts = places.get(o.index, []), o.parts
        if len(its) == 2:  # a transaction that reads, and writes later
            reads = [line for line in o.lines if line.startswith("read ")]
            parts = reads, [line for line in o.lines if line not in reads]
        found.append(msgspec.structs.replace(o, place=" and ".join(its), parts=parts))
    return found


def _keys(edges: Sequence[Edge]) -> frozenset[str]:
    """Return the keys that a cycle is about."""
    every = [*edges, *(each for edge in edges for each in edge.because)]
    return frozenset(str(edge.key) for edge in every if edge.key is not None)


def _notes(witness: Witness) -> list[str]:
    notes = []
    if witness.later:
        notes.append("The violation does not depend on the state before these operations.")
    if not witness.minimal and not witness.edges:
        notes.append("This counterexample may not be minimal.")
    return notes


def _did(o: Operation, look: picture.Look, *, kind: str = "did", then: str = "") -> Step:
    ending = "" if then.startswith(o.ending) else o.ending  # `then` may be the outcome in full
    return Step(
        kind=kind,
        who=o.who,
        what=", ".join(filter(None, [*o.lines, ending])),
        when=look.moment(o.call, o.index),
        time=o.ret if kind == "stuck" and o.ret is not None else o.call,
        then=then,
        operations=[o.index],
    )


def _of_order(
    order: Order, by_index: Mapping[int, Operation], look: picture.Look
) -> Iterator[Step]:
    """Yield the operations of an order, each with the state after it, and those that can't be
    next. Results of earlier releases have the last state alone."""
    states = order.states or [*[""] * (len(order.order) - 1), order.leaves]
    for i, (index, state) in enumerate(zip(order.order, states, strict=False)):
        o = by_index[index]
        if o.parts:
            lines = o.parts[order.order[:i].count(index)]
            o = msgspec.structs.replace(o, lines=lines)
        told = state and NO_WORDS not in state
        yield _did(o, look, then=f"the state is {state}" if told else "")
    for each in order.next:
        why = f"this operation cannot come next: {each['why']}"
        yield _did(by_index[each["index"]], look, kind="stuck", then=why)


def _of_edges(
    edges: Sequence[Edge], by_index: Mapping[int, Operation], look: picture.Look
) -> Iterator[Step]:
    """Yield a sentence for each edge of a cycle."""
    for edge in edges:
        one, other = (_named(by_index[index], by_index, look) for index in edge.operations)
        yield Step(
            kind="edge",
            when=cycle.named(edge),
            who=f"{one} precedes {other}",
            what=edge.why,
            operations=list(edge.operations),
        )


def _named(o: Operation, others: Mapping[int, Operation], look: picture.Look) -> str:
    """Return the client of a transaction, and when it began where that client has several."""
    alone = sum(each.process == o.process for each in others.values()) == 1
    return client_name(o.process) + ("" if alone else f" at {look.moment(o.call, o.index)}")


def _of_rows(
    rows: Sequence[Row], by_index: Mapping[int, Operation], look: picture.Look
) -> Iterator[Step]:
    """Yield what belongs to a finding, without the faults: `marks` has those that matter."""
    for row in rows:
        time, outcome = round(row.begin_s * 1e9), SUCCESS.sub("", row.outcome)
        if row.index is not None:
            yield _did(by_index[row.index], look, then=outcome)
        elif row.fault is None:
            when = look.moment(time, 0)
            yield Step(kind="did", who=row.who, what=row.what, when=when, time=time, then=outcome)


def _with(marks: Sequence[Mark], steps: Sequence[Step], look: picture.Look) -> Iterator[Step]:
    """Yield steps with what happened to the nodes before each of them."""
    left = list(marks)
    for step in steps:
        while left and left[0].time <= step.time:
            mark = left.pop(0)
            when = look.moment(mark.time, 0)
            yield Step(kind="mark", what=mark.label, when=when, time=mark.time, fault=mark.fault)
        yield step


def explained(results: Results, recorded: Recorded, gone: LossWindow | None = None) -> list[Alike]:
    """Explain the violations that the claims of a run tell, the worst first. `gone`: when it was
    lost what the first one misses."""
    explaining = Explaining(recorded)
    alike: dict[tuple[str, str], Alike] = {}
    for i, each in enumerate(violations(results, recorded)):
        evidence = results.claims[each.claim].evidence
        # Earlier releases counted by kind.
        by, name = ("_by_id", each.id) if "violations_by_id" in evidence else ("", each.kind)
        its = Alike(claim=each.claim, id=each.id, kind=each.kind, explained=[],
                    count=evidence.get(f"violations{by}", {}).get(name, 0),
                    others=evidence.get(f"others{by}", {}).get(name, []))  # fmt: skip
        told = explaining.violation(each, None if i else gone)
        alike.setdefault((each.claim, each.id), its).explained.append(told)
    return list(alike.values())


def explanations(
    verdict: Verdict, recorded: Recorded, orders: Sequence[Witness] = ()
) -> list[Explained]:
    """Explain the verdict on a history that was checked against a model. `orders`: that explain the
    answers of a valid one."""
    explaining = Explaining(recorded, timed=are_real(recorded.history))
    keyed = bool(verdict.evidence.get("keyed"))
    return [
        explaining.witness(each, each.sentence or verdict.why, keyed=keyed)
        for each in (*orders, *witnesses(verdict.evidence))
        if each.operations
    ]
