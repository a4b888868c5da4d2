"""The steps that argue why a counterexample is a violation.

They follow a valid partial order of the operations to the point at which none can come next, go
round a cycle, or refute each possible writer of a read. `story_steps` has the steps of a run.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import count
from typing import Final

import msgspec

from harness.checkers.finding_table import OUTCOME_LABELS, Row
from harness.checkers.isolation.analysis import key_text, value_or_nothing
from harness.checkers.witness import Edge, Order, UnexplainedRead
from harness.history.columns import freeze
from harness.report.drawings import cycle, picture
from harness.report.drawings.bars import Operation
from harness.report.drawings.fault_markers import Mark
from harness.wording.sentences import join_with_and

# Matches the prefix of a successful outcome, which explanations omit.
SUCCESS: Final = re.compile(rf"^{OUTCOME_LABELS['ok']}(?:; )?")
DEFAULT_REPR: Final = " object at 0x"  # marks a model state that has no readable representation


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """One step in the explanation of a violation.

    Attributes:
        kind: `did` (an operation), `stuck` (an operation that no order explains), `edge` (of a
            cycle, or from a possible writer) or `mark` (a fault, its end, or a change of role).
        what: The description of the operation, edge or fault.
        time: The time of the step in nanoseconds.
        who: The client and the node.
        node, role: The node that served an operation of a run, and its role at that time.
        when: The time as text.
        when_in_detail: For a fault, the time with the interval in which it took effect.
        then: The state after the step, or the reason why the step is impossible.
        operations: The history indices of the invocations that the step refers to.
        fault: The number of the fault that the step refers to.
        mark: The time of the drawing's mark that the step refers to.
        edge: The number by which the drawing's arrows refer to the step.
        depth: The number of cases that enclose the step.
    """

    kind: str
    what: str
    time: int = 0
    who: str = ""
    node: str = ""
    role: str = ""
    when: str = ""
    when_in_detail: str = ""
    then: str = ""
    operations: Sequence[int] = ()
    fault: int | None = None
    mark: int | None = None
    edge: int | None = None
    depth: int = 0


def operation_step(
    o: Operation, style: picture.DrawingStyle, *, kind: str = "did", then: str = ""
) -> Step:
    if o.expiry and o.expiry == (o.meaning or o.lines):  # no client sent it, at no recorded time
        what = ", ".join(o.expiry)
        return Step(kind=kind, what=what, time=o.call, then=then, operations=[o.index])
    # Omit the note on the outcome, such as "failed", if the step's result text starts with it.
    ending = "" if then.startswith(o.ending) else o.ending
    return Step(
        kind=kind,
        who=o.who,
        what=", ".join(filter(None, [*(o.meaning or o.lines), ending])),
        when=style.moment(o.call, o.index),
        time=o.ret if kind == "stuck" and o.ret is not None else o.call,
        then=then,
        operations=[o.index],
    )


def order_steps(
    order: Order, by_index: Mapping[int, Operation], style: picture.DrawingStyle
) -> Iterator[Step]:
    """Yield a step for each operation of a partial linearization, with the state after it.

    Then yield a step for each operation that cannot come next.
    """

    def part_after(applied: Sequence[int], index: int) -> Operation:
        o = by_index[index]
        remaining = o.parts[applied.count(index) :] if o.parts else ()
        return msgspec.structs.replace(o, meaning=remaining[0]) if remaining else o

    for i, (index, state) in enumerate(zip(order.order, order.states, strict=False)):
        o = part_after(order.order[:i], index)
        readable = state and DEFAULT_REPR not in state
        yield operation_step(o, style, then=f"the state is {state}" if readable else "")
    for each in order.next:
        o = part_after(order.order, each["index"])
        yield operation_step(o, style, kind="stuck", then=each["why"])


def edge_steps(edges: Sequence[Edge], by_index: Mapping[int, Operation]) -> Iterator[Step]:
    """Yield a sentence for each edge of a cycle."""
    for number, edge in enumerate(edges):
        one, other = (by_index[index].name for index in edge.operations)
        cited = (index for each in (edge, *edge.premises()) for index in each.operations)
        then = ""
        if edge.reader is not None and edge.reader in by_index:
            then = (
                f"in the other order, {by_index[edge.reader].name} would have missed a write that "
                f"precedes it, which is a cycle with the edge {cycle.label_on_key('rw', edge.key)}"
            )
        yield Step(
            kind="edge",
            when=cycle.edge_label(edge),
            who=f"{one} precedes {other}",
            what=edge.why,
            then=then,
            operations=[index for index in dict.fromkeys(cited) if index in by_index],
            edge=number,
        )


def read_steps(reads: Sequence[UnexplainedRead], by_index: Mapping[int, Operation]) -> list[Step]:
    """Return a step for each read that no order explains, and for each of its possible writers."""
    numbers = count()  # in the order of `UnexplainedRead.cases`

    def steps_of(read: UnexplainedRead, depth: int) -> Iterator[Step]:
        names = [
            "the initial state" if each.operation is None else by_index[each.operation].name
            for each in read.writers
        ]
        writers = [each.operation for each in read.writers if each.operation is not None]
        yield Step(
            kind="stuck",
            who=by_index[read.operation].name,
            what=f"read {value_or_nothing(freeze(read.value))} from {key_text(read.key)}",
            then=f"its possible writers are {join_with_and(names)}" if names else "",
            operations=[read.operation, *writers],
            depth=depth,
        )
        for name, writer in zip(names, read.writers, strict=True):
            anomaly = f"{writer.why} ({writer.anomaly})" if writer.anomaly else writer.why
            yield Step(
                kind="edge",
                when=cycle.label_on_key("wr", read.key),
                who=f"if event {read.operation} saw {name}",
                what="no writer fits the following read" if writer.unexplained else anomaly,
                operations=[i for i in (read.operation, writer.operation) if i is not None],
                edge=next(numbers),
                depth=depth + 1,
            )
            if writer.unexplained is not None:
                yield from steps_of(writer.unexplained, depth + 2)

    return [step for read in reads for step in steps_of(read, 0)]


def row_steps(
    rows: Sequence[Row], by_index: Mapping[int, Operation], style: picture.DrawingStyle
) -> Iterator[Step]:
    """Yield an explanation step for each row of a violation's table of events.

    Rows of faults are skipped, because the story has the faults.
    """
    for row in rows:
        time, outcome = round(row.begin_s * 1e9), SUCCESS.sub("", row.outcome)
        if row.index is not None:
            yield operation_step(by_index[row.index], style, then=outcome)
        elif row.fault is None:
            when = style.moment(time, 0)
            yield Step(kind="did", who=row.who, what=row.what, when=when, time=time, then=outcome)


def with_marks(
    marks: Sequence[Mark], steps: Sequence[Step], style: picture.DrawingStyle
) -> Iterator[Step]:
    """Interleave faults and promotions with the steps, each once its injection is complete.

    An injection that overlaps the last step precedes that step, whose reply it may explain.
    """
    remaining = list(marks)
    for step in steps:
        # Without timestamps, a fault has the time of the event that precedes it.
        while remaining and remaining[0].time < step.time + style.timed:
            if (remaining[0].end or 0) > step.time and step is not steps[-1]:
                break
            yield _mark_step(remaining.pop(0), style)
        yield step
    # The event that lost a write may follow the read that missed it.
    yield from (_mark_step(each, style) for each in remaining)


def _mark_step(mark: Mark, style: picture.DrawingStyle) -> Step:
    return Step(
        kind="mark",
        what=mark.label,
        when=style.extent(mark),
        when_in_detail=style.period(mark),
        time=mark.time,
        fault=mark.fault,
        mark=mark.time,
    )
