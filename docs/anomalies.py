"""The catalogue of anomalies: example histories, the checkers' verdicts, and pictures.

`docs/generate.py` writes `anomalies.md` and the pictures from this catalogue.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import harness
from harness.checkers import consistency, isolation
from harness.checkers.isolation import graph
from harness.checkers.verdict import Verdict
from harness.checkers.witness import witnesses
from harness.history import History, Op
from harness.report.drawings import bars, cycle, picture
from harness.report.template import TEMPLATES, VIEWER

# Matches the CSS rules that a standalone picture needs: its styles and the colour variables.
PICTURE_CSS_RULE = re.compile(r"^(?::root|\.picture) [^{>]*\{[^}]+\}", re.MULTILINE)


EDGE_KIND_NAMES = graph.KINDS | {graph.KEYTIME: "realtime of a key"}


class ExampleOperation(NamedTuple):
    """An operation, with the indices of its invocation (`call`) and completion (`end`)."""

    process: int
    call: int
    end: int
    f: str
    value: Any
    outcome: str = "ok"


class AnomalyExample(NamedTuple):
    """An example history that shows one anomaly.

    Attributes:
        name: The anomaly's name, as the checker reports it if it reports one.
        judged_by: An isolation level, a consistency model, or `linearizable`.
        operations: The history. The last operation reveals the anomaly.
        file: The picture's file name, needed if another example has the same `name`.
    """

    name: str
    title: str
    text: str
    judged_by: str
    operations: Sequence[ExampleOperation]
    file: str = ""

    @property
    def slug(self) -> str:
        return self.file or self.name.lower()

    @property
    def anchor(self) -> str:
        """The Markdown anchor of the example's heading."""
        return f"{self.title}: {self.name}".lower().replace(" ", "-").replace(":", "")

    def history(self) -> History:
        events = {}
        for operation in self.operations:
            invoked_value = (
                [[f, k, None] if f == "r" else [f, k, v] for f, k, v in operation.value]
                if operation.f == "txn"
                else None
                if operation.f == "read"
                else operation.value
            )
            events[operation.call] = ("invoke", operation.process, operation.f, invoked_value)
            events[operation.end] = (
                operation.outcome,
                operation.process,
                operation.f,
                operation.value,
            )
        assert sorted(events) == list(range(2 * len(self.operations))), self.name
        return History(Op(at, at, *events[at]) for at in sorted(events))

    def verdict(self) -> Verdict:
        history = self.history()
        if self.judged_by == "linearizable":
            register = harness.load("harness.models", "register")()
            return harness.check_linearizable(history, register)
        if self.judged_by in consistency.MODELS:
            return consistency.check(history, self.judged_by)
        return isolation.check(history, self.judged_by)

    def drawing(self) -> str:
        """Return an SVG file that shows the operations and any dependency cycle."""
        pairs = {pair.invoke.index: pair for pair in self.history().pairs()}
        last = self.operations[-1]
        edges = [edge for its in witnesses(self.verdict().evidence) for edge in its.edges]
        its = [bars.operation(pairs[operation.call], stuck=operation is last and not edges)
               for operation in self.operations]  # fmt: skip
        style = picture.style_of(its, timed=False)
        parts = filter(
            None, [picture.draw_horizontal(its, [], style), cycle.ring(edges, its, style)]
        )
        return _stack_drawings_as_svg(list(parts))


def _stack_drawings_as_svg(drawings: Sequence[picture.Drawing]) -> str:
    """Return a standalone SVG file with the drawings stacked vertically."""
    css = "".join(file.read_text() for file in (TEMPLATES / "page.css", VIEWER / "witness.css"))
    width, height, parts = max(each.needed for each in drawings), 0, []
    for each in drawings:
        parts.append(f'<svg y="{height}" width="{width}" height="{each.high}">{each.svg}</svg>')
        height += each.high + 16
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" class="picture" viewBox="0 0 {width} {height}" '
        f'width="{width}" height="{height}"><style>{"".join(PICTURE_CSS_RULE.findall(css))}</style>'
        f"{''.join(parts)}</svg>\n"
    )


def txn(
    process: int, call: int, end: int, *steps: Sequence[Any], outcome: str = "ok"
) -> ExampleOperation:
    """Return a transaction, given its steps as (function, key, value)."""
    return ExampleOperation(process, call, end, "txn", [list(step) for step in steps], outcome)


TRANSACTIONS = (
    AnomalyExample(
        "G0", "Dirty write",
        "Two transactions write the same keys, and each key ends with another order of them. It "
        "comes from writes that are applied one by one, without a lock or a common order.",
        "read-uncommitted",
        [txn(0, 0, 2, ("append", "x", 1), ("append", "y", 1)),
         txn(1, 1, 3, ("append", "x", 2), ("append", "y", 2)),
         txn(2, 4, 5, ("r", "x", [1, 2]), ("r", "y", [2, 1]))],
    ),
    AnomalyExample(
        "G1a", "Aborted read",
        "A transaction reads what another one wrote that was rolled back, or refused.",
        "read-committed",
        [txn(0, 0, 2, ("w", "x", 1), outcome="fail"), txn(1, 1, 3, ("r", "x", 1))],
    ),
    AnomalyExample(
        "G1b", "Intermediate read",
        "A transaction reads a value that its writer has replaced before it committed.",
        "read-committed",
        [txn(0, 0, 2, ("w", "x", 1), ("w", "x", 2)), txn(1, 1, 3, ("r", "x", 1))],
    ),
    AnomalyExample(
        "G1c", "Circular information flow",
        "Two transactions read from each other, so neither can have been first.",
        "read-committed",
        [txn(0, 0, 2, ("w", "x", 1), ("r", "y", 1)), txn(1, 1, 3, ("w", "y", 1), ("r", "x", 1))],
    ),
    AnomalyExample(
        "G-single", "Read skew",
        "A transaction sees one half of another one, and then misses the other half.",
        "snapshot-isolation",
        [txn(0, 0, 2, ("w", "x", 1), ("w", "y", 1)), txn(1, 1, 3, ("r", "x", 1), ("r", "y", None))],
    ),
    AnomalyExample(
        "G-single", "Fractured read",
        "A transaction misses one half of another one, and then sees the other half.",
        "snapshot-isolation",
        [txn(0, 0, 2, ("w", "x", 1), ("w", "y", 1)), txn(1, 1, 3, ("r", "y", None), ("r", "x", 1))],
        "fractured-read",
    ),
    AnomalyExample(
        "G-nonadjacent", "Long fork",
        "Two readers see two independent writes in opposite orders, as from replicas that got them "
        "by different ways.",
        "snapshot-isolation",
        [txn(0, 0, 4, ("w", "x", 1)), txn(1, 1, 5, ("w", "y", 1)),
         txn(2, 2, 6, ("r", "x", 1), ("r", "y", None)),
         txn(3, 3, 7, ("r", "x", None), ("r", "y", 1))],
    ),
    AnomalyExample(
        "G2-item", "Write skew",
        "Each of two transactions reads what the other one changes. Two doctors go off duty, as "
        "each sees that the other one is there. Snapshot isolation allows it.",
        "serializable",
        [txn(0, 0, 2, ("r", "x", None), ("w", "y", 1)),
         txn(1, 1, 3, ("r", "y", None), ("w", "x", 1))],
    ),
    AnomalyExample(
        "lost-update", "Lost update",
        "Two transactions read the same version and replace it; the first one's change is gone. On "
        "Redis it is a GET and a SET without WATCH.",
        "snapshot-isolation",
        [txn(0, 0, 2, ("r", "x", None), ("w", "x", 1)),
         txn(1, 1, 3, ("r", "x", None), ("w", "x", 2))],
    ),
    AnomalyExample(
        "non-repeatable-read", "Non-repeatable read",
        "A transaction reads a key twice and gets two versions, although it wrote none of them.",
        "repeatable-read",
        [txn(0, 0, 2, ("w", "x", 1)), txn(1, 1, 3, ("r", "x", None), ("r", "x", 1))],
    ),
    AnomalyExample(
        "internal", "Internal inconsistency",
        "A transaction does not see its own write.",
        "read-committed",
        [txn(0, 0, 1, ("w", "x", 1), ("r", "x", None))],
    ),
    AnomalyExample(
        "future-read", "Read from the future",
        "A transaction reads what it writes only later.",
        "read-committed",
        [txn(0, 0, 1, ("r", "x", 1), ("w", "x", 1))],
    ),
    AnomalyExample(
        "dirty-update", "Dirty update",
        "A committed version is built on one that was rolled back.",
        "read-committed",
        [txn(0, 0, 2, ("append", "x", 1), outcome="fail"), txn(1, 1, 3, ("append", "x", 2)),
         txn(2, 4, 5, ("r", "x", [1, 2]))],
    ),
    AnomalyExample(
        "incompatible-order", "Incompatible orders",
        "Two reads of a list disagree on its elements, as after a split brain: no list had both.",
        "read-committed",
        [txn(0, 0, 2, ("append", "x", 1)), txn(1, 1, 3, ("append", "x", 2)),
         txn(2, 4, 6, ("r", "x", [1])), txn(3, 5, 7, ("r", "x", [2]))],
    ),
    AnomalyExample(
        "duplicate-elements", "Duplicate elements",
        "One append was executed twice, as by a client or a proxy that tried again.",
        "read-uncommitted",
        [txn(0, 0, 1, ("append", "x", 1)), txn(1, 2, 3, ("r", "x", [1, 1]))],
    ),
    AnomalyExample(
        "cyclic-versions", "Cyclic versions",
        "The appends of one transaction are in an order in which it did not make them.",
        "read-uncommitted",
        [txn(0, 0, 1, ("append", "x", 1), ("append", "x", 2)), txn(1, 2, 3, ("r", "x", [2, 1]))],
    ),
    AnomalyExample(
        "thin-air", "Value out of thin air",
        "A transaction reads what nobody wrote.",
        "read-uncommitted",
        [txn(0, 0, 1, ("w", "x", 1)), txn(1, 2, 3, ("r", "x", 9))],
    ),
    AnomalyExample(
        "G1c-process", "A session that reads its future",
        "A transaction reads what its own client writes only in a later one. Levels without "
        "sessions allow it.",
        "strong-session-serializable",
        [txn(0, 0, 1, ("r", "x", 1)), txn(0, 2, 3, ("w", "x", 1))],
    ),
    AnomalyExample(
        "G-single-process", "Reads that go backwards in a session",
        "With `-process` a cycle needs the order of one client's transactions: here it sees an "
        "older version after a newer one. Serializability allows it, strong session "
        "serializability does not.",
        "strong-session-serializable",
        [txn(0, 0, 1, ("w", "x", 1)), txn(0, 2, 3, ("w", "x", 2)), txn(1, 4, 5, ("r", "x", 2)),
         txn(1, 6, 7, ("r", "x", 1))],
    ),
    AnomalyExample(
        "G-single-realtime", "Stale read",
        "With `-realtime` a cycle needs the order of real time: a transaction began after another "
        "one had ended, and does not see it.",
        "strict-serializable",
        [txn(0, 0, 1, ("w", "x", 1)), txn(1, 2, 3, ("r", "x", None))],
    ),
    AnomalyExample(
        "G-single-realtime", "Causal reverse",
        "Two writes of different keys follow each other, and a reader sees the second without the "
        "first. Clocks of two shards that differ a little suffice.",
        "strict-serializable",
        [txn(0, 1, 2, ("w", "x", 1)), txn(1, 3, 4, ("w", "y", 1)),
         txn(2, 0, 5, ("r", "y", 1), ("r", "x", None))],
        "causal-reverse",
    ),
)  # fmt: skip

OBJECTS = (
    AnomalyExample(
        "stale-read",
        "Stale read",
        "A write was acknowledged, and a later read does not see it: replicas of Redis answer so, "
        "and a primary that does not know yet that it was replaced.",
        "linearizable",
        [
            ExampleOperation(0, 0, 1, "write", 1),
            ExampleOperation(0, 2, 3, "write", 2),
            ExampleOperation(1, 4, 5, "read", 1),
        ],
    ),
    AnomalyExample(
        "lost-read",
        "A value that was read is missing",
        "A client reads a value whose write was not acknowledged yet. The primary fails, and "
        "nobody has the value any more: what was read has never been. MemoryDB answers such a read "
        "only when the log has the write; `harness demo` shows both.",
        "linearizable",
        [
            ExampleOperation(0, 0, 1, "write", 1),
            ExampleOperation(1, 2, 5, "write", 2, "info"),
            ExampleOperation(2, 3, 4, "read", 2),
            ExampleOperation(3, 6, 7, "read", 1),
        ],
    ),
    AnomalyExample(
        "read-your-writes",
        "A client does not see its own write",
        "It writes at the primary and reads at a replica that lags behind.",
        "read-your-writes",
        [ExampleOperation(0, 0, 1, "append", 1), ExampleOperation(0, 2, 3, "read", [])],
    ),
    AnomalyExample(
        "monotonic-reads",
        "Reads that go backwards",
        "A client reads at one replica, then at another one that knows less.",
        "monotonic-reads",
        [
            ExampleOperation(0, 0, 1, "append", 1),
            ExampleOperation(1, 2, 3, "read", [1]),
            ExampleOperation(1, 4, 5, "read", []),
        ],
    ),
    AnomalyExample(
        "monotonic-writes",
        "A client's writes in another order",
        "The second write is there, the first one is not.",
        "monotonic-writes",
        [
            ExampleOperation(0, 0, 1, "append", 1),
            ExampleOperation(0, 2, 3, "append", 2),
            ExampleOperation(1, 4, 5, "read", [2]),
        ],
    ),
    AnomalyExample(
        "writes-follow-reads",
        "An answer without its question",
        "A client sees a write and makes another one upon it. Somebody sees the second without the "
        "first.",
        "writes-follow-reads",
        [
            ExampleOperation(0, 0, 1, "append", 1),
            ExampleOperation(1, 2, 3, "read", [1]),
            ExampleOperation(1, 4, 5, "append", 2),
            ExampleOperation(2, 6, 7, "read", [2]),
        ],
    ),
)


def section(examples: Sequence[AnomalyExample]) -> Callable[[], str]:
    """Return a function that generates the Markdown entries of the examples."""

    def markdown_parts() -> Iterator[str]:
        for each in examples:
            verdict = each.verdict()
            assert verdict.valid is False, each.name
            evidence = verdict.evidence
            yield f"### {each.title}: `{each.name}`\n\n{each.text}\n\n"
            yield f"![The operations of the example](anomalies/{each.slug}.svg)\n\n"
            yield f"> {_checker_explanation(each, verdict)}\n\n"
            if "broken" in evidence:
                summary = (
                    f"The weakest that forbids it: {_format_as_code_list(evidence['broken'])}."
                )
                if evidence["holds"]:
                    summary = (
                        "The strongest that allows it: "
                        f"{_format_as_code_list(evidence['holds'])}. {summary}"
                    )
                yield f"{summary}\n\n"

    return lambda: "".join(markdown_parts())


def _format_as_code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def levels() -> Iterator[tuple[str, ...]]:
    """Yield a table row for each isolation level."""
    strict = [isolation.check(each.history(), "strict-serializable") for each in TRANSACTIONS]

    def example_links(level: str, limit: str) -> str:
        return ", ".join(
            f"[{each.title.lower()}](anomalies.md#{each.anchor})"
            for each, verdict in zip(TRANSACTIONS, strict, strict=True)
            if level in verdict.evidence[limit]
        )

    for name, definition in isolation.LEVELS.items():
        kinds = ", ".join(text for kind, text in EDGE_KIND_NAMES.items() if definition.kinds & kind)
        apart = ", without two rw in a row" if definition.snapshots else ""
        sees = f"; a read sees {definition.sees}" if definition.sees else ""
        yield (
            f"`{name}`",
            definition.promises,
            f"{kinds}{apart}{sees}",
            _format_as_code_list(definition.implies),
            definition.source,
            example_links(name, "broken"),
            example_links(name, "holds"),
        )


def _checker_explanation(example: AnomalyExample, verdict: Verdict) -> str:
    """Return the checker's explanation of the example's anomaly."""
    named = {each["name"]: each["why"] for each in verdict.evidence.get("anomalies", ())}
    return str(named.get(example.name, verdict.why)).partition("; the strongest")[0]


def drawings() -> dict[str, str]:
    """Return the SVG picture of each example, by file name."""
    return {f"{each.slug}.svg": each.drawing() for each in (*TRANSACTIONS, *OBJECTS)}
