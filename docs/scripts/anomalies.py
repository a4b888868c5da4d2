"""The catalogue of anomalies: example histories, the checkers' verdicts, and pictures.

`docs/scripts/generate.py` writes `anomalies.md` and the pictures from this catalogue.
"""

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


EDGE_KIND_NAMES = graph.KINDS | {graph.KEYTIME: "per-key realtime"}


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
        its = [
            bars.operation(pairs[operation.call], stuck=operation is last and not edges)
            for operation in self.operations
        ]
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
        "Two transactions write the same keys, and the keys apply the writes in different orders, "
        "because no lock orders the transactions.",
        "read-uncommitted",
        [txn(0, 0, 2, ("append", "x", 1), ("append", "y", 1)),
         txn(1, 1, 3, ("append", "x", 2), ("append", "y", 2)),
         txn(2, 4, 5, ("r", "x", [1, 2]), ("r", "y", [2, 1]))],
    ),
    AnomalyExample(
        "G1a", "Aborted read",
        "A transaction reads a value that an aborted transaction wrote.",
        "read-committed",
        [txn(0, 0, 2, ("w", "x", 1), outcome="fail"), txn(1, 1, 3, ("r", "x", 1))],
    ),
    AnomalyExample(
        "G1b", "Intermediate read",
        "A transaction reads a value that the writing transaction overwrote before committing.",
        "read-committed",
        [txn(0, 0, 2, ("w", "x", 1), ("w", "x", 2)), txn(1, 1, 3, ("r", "x", 1))],
    ),
    AnomalyExample(
        "G1c", "Circular information flow",
        "Two transactions read each other's writes, so neither transaction can have run first.",
        "read-committed",
        [txn(0, 0, 2, ("w", "x", 1), ("r", "y", 1)), txn(1, 1, 3, ("w", "y", 1), ("r", "x", 1))],
    ),
    AnomalyExample(
        "G-single", "Observed transaction vanishes",
        "A transaction reads one write of another transaction, and then misses a second write of "
        "that transaction. Reports call it read skew, of which it is a special case.",
        "snapshot-isolation",
        [txn(0, 0, 2, ("w", "x", 1), ("w", "y", 1)), txn(1, 1, 3, ("r", "x", 1), ("r", "y", None))],
    ),
    AnomalyExample(
        "G-single", "Read skew",
        "A transaction misses one write of another transaction, and then reads a second write of "
        "that transaction. This is also called a fractured read. Monotonic atomic view allows it.",
        "snapshot-isolation",
        [txn(0, 0, 2, ("w", "x", 1), ("w", "y", 1)), txn(1, 1, 3, ("r", "y", None), ("r", "x", 1))],
        "fractured-read",
    ),
    AnomalyExample(
        "G-nonadjacent", "Long fork",
        "Two readers observe two independent writes in opposite orders, for example on different "
        "replicas.",
        "snapshot-isolation",
        [txn(0, 0, 4, ("w", "x", 1)), txn(1, 1, 5, ("w", "y", 1)),
         txn(2, 2, 6, ("r", "x", 1), ("r", "y", None)),
         txn(3, 3, 7, ("r", "x", None), ("r", "y", 1))],
    ),
    AnomalyExample(
        "G2-item", "Write skew",
        "Each of two concurrent transactions reads a key that the other transaction changes, and "
        "misses the change.",
        "serializable",
        [txn(0, 0, 2, ("r", "x", None), ("w", "y", 1)),
         txn(1, 1, 3, ("r", "y", None), ("w", "x", 1))],
    ),
    AnomalyExample(
        "lost-update", "Lost update",
        "Two transactions read the same version of a key and both overwrite it, as with GET and "
        "SET without WATCH.",
        "snapshot-isolation",
        [txn(0, 0, 2, ("r", "x", None), ("w", "x", 1)),
         txn(1, 1, 3, ("r", "x", None), ("w", "x", 2))],
    ),
    AnomalyExample(
        "non-repeatable-read", "Non-repeatable read",
        "A transaction reads two different values from a key that it has not written.",
        "repeatable-read",
        [txn(0, 0, 2, ("w", "x", 1)), txn(1, 1, 3, ("r", "x", None), ("r", "x", 1))],
    ),
    AnomalyExample(
        "internal", "Internal inconsistency",
        "A transaction does not see its own earlier write.",
        "read-committed",
        [txn(0, 0, 1, ("w", "x", 1), ("r", "x", None))],
    ),
    AnomalyExample(
        "future-read", "Future read",
        "A transaction reads a value before writing that value itself.",
        "read-committed",
        [txn(0, 0, 1, ("r", "x", 1), ("w", "x", 1))],
    ),
    AnomalyExample(
        "dirty-update", "Dirty update",
        "A committed write builds on the write of an aborted transaction.",
        "read-committed",
        [txn(0, 0, 2, ("append", "x", 1), outcome="fail"), txn(1, 1, 3, ("append", "x", 2)),
         txn(2, 4, 5, ("r", "x", [1, 2]))],
    ),
    AnomalyExample(
        "incompatible-order", "Incompatible orders",
        "Two reads return lists of which neither is a prefix of the other, for example after a "
        "split brain.",
        "read-committed",
        [txn(0, 0, 2, ("append", "x", 1)), txn(1, 1, 3, ("append", "x", 2)),
         txn(2, 4, 6, ("r", "x", [1])), txn(3, 5, 7, ("r", "x", [2]))],
    ),
    AnomalyExample(
        "duplicate-elements", "Duplicate elements",
        "One append takes effect twice, for example because a client or proxy retried it.",
        "read-uncommitted",
        [txn(0, 0, 1, ("append", "x", 1)), txn(1, 2, 3, ("r", "x", [1, 1]))],
    ),
    AnomalyExample(
        "cyclic-versions", "Cyclic versions",
        "A list contains one transaction's appends in the wrong order.",
        "read-uncommitted",
        [txn(0, 0, 1, ("append", "x", 1), ("append", "x", 2)), txn(1, 2, 3, ("r", "x", [2, 1]))],
    ),
    AnomalyExample(
        "thin-air", "Thin-air read",
        "A transaction reads a value that was never written.",
        "read-uncommitted",
        [txn(0, 0, 1, ("w", "x", 1)), txn(1, 2, 3, ("r", "x", 9))],
    ),
    AnomalyExample(
        "G1c-process", "Session future read",
        "A transaction reads a value that the same client writes in a later transaction.",
        "strong-session-serializable",
        [txn(0, 0, 1, ("r", "x", 1)), txn(0, 2, 3, ("w", "x", 1))],
    ),
    AnomalyExample(
        "G-single-process", "Non-monotonic read",
        "A client reads a newer version of a key, and then an older version in a later "
        "transaction.",
        "strong-session-serializable",
        [txn(0, 0, 1, ("w", "x", 1)), txn(0, 2, 3, ("w", "x", 2)), txn(1, 4, 5, ("r", "x", 2)),
         txn(1, 6, 7, ("r", "x", 1))],
    ),
    AnomalyExample(
        "G-single-realtime", "Stale read",
        "A transaction misses a write that committed before the transaction began.",
        "strict-serializable",
        [txn(0, 0, 1, ("w", "x", 1)), txn(1, 2, 3, ("r", "x", None))],
    ),
    AnomalyExample(
        "G-single-realtime", "Causal reverse",
        "A reader sees only the later of two consecutive writes to different keys. Clock skew "
        "between shards can cause this anomaly.",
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
        "A read misses a write that was acknowledged before the read began. Redis replicas and "
        "stale primaries return stale reads.",
        "linearizable",
        [
            ExampleOperation(0, 0, 1, "write", 1),
            ExampleOperation(0, 2, 3, "write", 2),
            ExampleOperation(1, 4, 5, "read", 1),
        ],
    ),
    AnomalyExample(
        "lost-write",
        "Lost write",
        "A client reads a value whose write is not yet acknowledged, and a failover then loses "
        "that value. MemoryDB prevents this anomaly by delaying the read's reply until the write "
        "is in the transaction log. `harness demo` shows both behaviors.",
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
        "Own write missing",
        "A client misses its own write, for example because it writes to the primary and reads "
        "from a lagging replica.",
        "read-your-writes",
        [ExampleOperation(0, 0, 1, "append", 1), ExampleOperation(0, 2, 3, "read", [])],
    ),
    AnomalyExample(
        "monotonic-reads",
        "Reads go backwards",
        "A client reads older data than it read before, for example after switching to a lagging "
        "replica.",
        "monotonic-reads",
        [
            ExampleOperation(0, 0, 1, "append", 1),
            ExampleOperation(1, 2, 3, "read", [1]),
            ExampleOperation(1, 4, 5, "read", []),
        ],
    ),
    AnomalyExample(
        "monotonic-writes",
        "Writes out of order",
        "A reader sees a client's second write without that client's first write.",
        "monotonic-writes",
        [
            ExampleOperation(0, 0, 1, "append", 1),
            ExampleOperation(0, 2, 3, "append", 2),
            ExampleOperation(1, 4, 5, "read", [2]),
        ],
    ),
    AnomalyExample(
        "writes-follow-reads",
        "Effect without cause",
        "A client reads one write and then makes a second write. Another client sees only the "
        "second write.",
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
            yield f"![Timeline](../images/anomalies/{each.slug}.svg)\n\n"
            yield f"> {_checker_explanation(each, verdict)}\n\n"
            if "broken" in evidence:
                weakest = _format_as_code_list(evidence["broken"])
                yield f"Forbidden by {weakest} and stronger levels.\n\n"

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
        exception = " (unless two rw edges are adjacent)" if definition.snapshots else ""
        yield (
            f"`{name}`",
            definition.promises,
            f"{kinds}{exception}",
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
