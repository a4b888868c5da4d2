"""The common format of counterexamples (witnesses) for checkers that search for an order.

A witness is a set of operations that no order explains, with a sentence that describes it. Each
family of checkers adds its own details:

- Isolation adds `edges`: why each transaction in a cycle precedes the next. Without a cycle, it
  adds the reads that are `unexplained`, with their possible writers if values repeat.
- Linearizability adds `orders`: partial linearizations, and why no operation can extend them. It
  has no edges, because a model need not declare dependencies between operations.
- The other consistency models have only the sentence.

Checkers without a model report a `Finding` instead (`findings.py`). A lost write, for example,
violates a guarantee regardless of order, and the active faults explain it.

`as_json` and `as_evidence` write witnesses to results.json in one layout, and
`witnesses` reads them back. Reports therefore need not know which checker found a violation.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any

import msgspec


class Edge(msgspec.Struct, frozen=True, kw_only=True):
    """A dependency that orders one operation before another.

    Attributes:
        before: A description of the earlier operation.
        after: A description of the later operation.
        why: A clause that explains the order.
        kind: ww, wr, rw, process or realtime.
        operations: The invocation indices of both operations.
        key: The key on which the dependency was observed.
        value: A value of `key` that shows the dependency; see `isolation.dependency_facts`.
        later: A later value of `key` that shows it.
        because: The edges from which this edge was inferred.
    """

    before: str
    after: str
    why: str
    kind: str = ""
    operations: Sequence[int] = ()
    key: Any = None
    value: Any = None
    later: Any = None
    because: Sequence[Edge] = ()

    def premises(self) -> Iterator[Edge]:
        """Yield the edges from which this edge was inferred, directly or indirectly."""
        for each in self.because:
            yield each
            yield from each.premises()

    @property
    def reader(self) -> int | None:
        """For a ww edge, the transaction that proves it: it read `later` after the first write."""
        if self.kind != "ww" or not self.because:
            return None
        writer, reader = self.because[-1].operations
        return reader if writer == self.operations[1] else None

    def as_json(self) -> dict[str, Any]:
        """Return the edge in the format of results.json."""
        found = {name: getattr(self, name) for name in self.__struct_fields__}
        because = [edge.as_json() for edge in self.because]
        return found | {"operations": list(self.operations), "because": because}


def keys_in(edges: Sequence[Edge]) -> list[Any]:
    """Return the keys of some edges and of all their premises."""
    every = (each for edge in edges for each in (edge, *edge.premises()))
    return [*dict.fromkeys(each.key for each in every if each.key is not None)]


class PossibleWriter(msgspec.Struct, frozen=True, kw_only=True):
    """A write of a repeated value, and the proof that a read did not see it.

    Attributes:
        operation: The writer's invocation index; None for the initial state.
        anomaly: The name of the anomaly that would follow, if it has one.
        why: The description of that anomaly.
        keys: The keys that `why` cites.
        unexplained: Instead of an anomaly, a further read that no writer would then fit.
    """

    operation: int | None
    anomaly: str = ""
    why: str = ""
    keys: Sequence[Any] = ()
    unexplained: UnexplainedRead | None = None


class UnexplainedRead(msgspec.Struct, frozen=True, kw_only=True):
    """A read that no order explains. `operation` is the index of its transaction's invocation."""

    operation: int
    key: Any
    value: Any
    writers: Sequence[PossibleWriter] = ()

    def cases(self) -> Iterator[tuple[UnexplainedRead, PossibleWriter]]:
        """Yield each possible writer of this read and of further reads, in the proof's order."""
        for writer in self.writers:
            yield self, writer
            if writer.unexplained is not None:
                yield from writer.unexplained.cases()


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """A partial linearization that no operation can extend.

    Attributes:
        order: The invocation indices of the operations, in order.
        leaves: The model's state after the last operation.
        next: One entry per operation that could come next, with its `index` and `why` it cannot.
        words: A text that describes the order and the rejected operations.
        states: The state after each operation.
    """

    order: Sequence[int]
    leaves: str
    next: Sequence[dict[str, Any]]
    words: str
    states: Sequence[str] = ()


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The type of violation that a counterexample shows. `Finding` documents the shared fields.

    Attributes:
        was_read: For a stale or lost value, whether the earlier operation `first` read it, rather
            than writing it.
        may_be_lost: Whether no later operation returned the stale or lost value.
    """

    id: str
    cause: str = ""
    keys: Sequence[Any] = ()
    value: Any = None
    first: int | None = None
    wrong: int | None = None
    was_read: bool = False
    may_be_lost: bool = False
    heading: str = ""
    summary: str = ""

    def as_json(self) -> dict[str, Any]:
        return {"violation": msgspec.to_builtins(self, enc_hook=str)}


class Witness(msgspec.Struct, frozen=True, kw_only=True):
    """A counterexample: operations that contradict each other.

    Attributes:
        operations: The invocation indices of the operations.
        sentence: A description of the contradiction.
        edges: The dependency cycle, if there is one.
        orders: The partial linearizations that cannot be extended.
        shown: The operations in the format of `picture.draw`, if the checker provides it.
        words: One line of text per operation.
        key: The key of the operations.
        minimal: Whether no operation can be removed.
        later: Whether earlier operations are omitted, because the initial state does not matter.
        diagnosis: The type of violation, if the checker identifies it.
        unexplained: The reads that no order explains, if there is no cycle.
    """

    operations: Sequence[int]
    sentence: str = ""
    edges: Sequence[Edge] = ()
    orders: Sequence[Order] = ()
    shown: Sequence[dict[str, Any]] = ()
    words: Sequence[str] = ()
    key: Hashable = None
    minimal: bool = True
    later: bool = False
    diagnosis: Diagnosis | None = None
    unexplained: Sequence[UnexplainedRead] = ()

    @property
    def cited_keys(self) -> frozenset[str]:
        """The keys that the diagnosis, the edges and the unexplained reads cite."""
        keys = [*keys_in(self.edges), *(self.diagnosis.keys if self.diagnosis else ())]
        for first in self.unexplained:
            keys.append(first.key)
            keys += [key for read, case in first.cases() for key in (read.key, *case.keys)]
        return frozenset(map(str, keys))

    def assert_cites_own_operations(self) -> None:
        """Assert that the explanation cites only `operations`, before it is stored.

        Stored counterexamples of earlier releases and of user-defined checks are exempt.
        """
        edges = (each for edge in self.edges for each in (edge, *edge.premises()))
        cited: set[int | None] = {index for edge in edges for index in edge.operations}
        for order in self.orders:
            cited.update(order.order, (each["index"] for each in order.next))
        for first in self.unexplained:
            cited.add(first.operation)
            cited.update(each.operation for case in first.cases() for each in case)
        if self.diagnosis is not None:
            cited.update([self.diagnosis.first, self.diagnosis.wrong])
        outside = cited - {*self.operations, None, -1}  # None and -1 stand for the initial state
        assert not outside, f"operations {outside} are cited outside the counterexample"

    def as_json(self) -> dict[str, Any]:
        """Return the counterexample in the format of results.json. `shown` must not be empty."""
        self.assert_cites_own_operations()
        return {
            "key": self.key,
            "sentence": self.sentence,
            "words": self.words,
            "minimal": self.minimal,
            "whatever_came_before": self.later,
            "prefixes": [msgspec.structs.asdict(order) for order in self.orders],
            "cycle": [edge.as_json() for edge in self.edges],
            "operations": self.shown,
            **(self.diagnosis.as_json() if self.diagnosis else {}),
        }


def as_evidence(witness: Witness) -> dict[str, Any]:
    """Return the verdict's evidence for a counterexample with only operation indices.

    Counterexamples that also describe their operations (`shown`) are stored in the list `witnesses`
    instead.
    """
    witness.assert_cites_own_operations()
    steps = [edge.as_json() for edge in witness.edges]
    found = ({"cycle": steps} if steps else {}) | {"contradicted_by": list(witness.operations)}
    return found | (witness.diagnosis.as_json() if witness.diagnosis else {})


def witnesses(evidence: Mapping[str, Any]) -> list[Witness]:
    """Parse the counterexamples in a verdict's evidence. User-defined checks may omit fields.

    Evidence with another layout has no counterexamples, because a user's check may store anything.
    """
    try:
        return _parse_witnesses(evidence)
    except LookupError, TypeError, AttributeError, msgspec.ValidationError:
        return []


def _parse_witnesses(evidence: Mapping[str, Any]) -> list[Witness]:
    found = [
        Witness(
            operations=[each["index"] for each in stored.get("operations", ())],
            sentence=stored.get("sentence", ""),
            edges=[msgspec.convert(step, Edge) for step in stored.get("cycle", ())],
            orders=[msgspec.convert(order, Order) for order in stored.get("prefixes", ())],
            shown=stored.get("operations", ()),
            words=stored.get("words", ()),
            key=stored.get("key"),
            minimal=stored.get("minimal", True),
            later=stored.get("whatever_came_before", False),
            diagnosis=_parse_diagnosis(stored),
        )
        for stored in evidence.get("witnesses", ())
    ]
    if "contradicted_by" in evidence:
        edges = [msgspec.convert(step, Edge) for step in evidence.get("cycle", ())]
        found.append(
            Witness(
                operations=msgspec.convert(evidence["contradicted_by"], list[int]),
                edges=edges,
                diagnosis=_parse_diagnosis(evidence),
                unexplained=msgspec.convert(evidence.get("unexplained", ()), list[UnexplainedRead]),
            )
        )
    return found


def _parse_diagnosis(stored: Mapping[str, Any]) -> Diagnosis | None:
    return msgspec.convert(stored["violation"], Diagnosis) if "violation" in stored else None


def has_unwritten_value(evidence: Mapping[str, Any]) -> bool:
    """Return whether the first counterexample is a read of a value that was never written."""
    first = _parse_diagnosis(next(iter(evidence.get("witnesses", ())), evidence))
    return first is not None and first.id in ("value-never-written", "thin-air")


def diagnosis_of_anomaly(
    name: str, keys: Sequence[Any], cycle: int = 0, kinds: Sequence[str] = ()
) -> Diagnosis:
    """Return the diagnosis of a transaction anomaly.

    Args:
        name: The anomaly, optionally followed by a comma and its common name.
        keys: The affected keys.
        cycle: The number of transactions in the dependency cycle; 0 if there is no cycle.
        kinds: The kinds of the cycle's edges.
    """
    from harness.violations import TYPES
    from harness.violations.wording import render, subject

    anomaly, _, common = name.partition(", ")
    id = "dependency-cycle" if cycle else anomaly
    if id not in TYPES:
        return Diagnosis(id=id or "no-serial-order", keys=keys)
    fields = {
        "on": subject("key", keys),
        "anomaly": anomaly,
        "common": common,
        "size": cycle,
        "kinds": sorted(kinds),
    }
    heading, summary = render(TYPES[id].heading, fields), render(TYPES[id].summary, fields)
    return Diagnosis(id=id, keys=keys, heading=heading, summary=summary)


def strongest_satisfied_models(evidence: Mapping[str, Any]) -> Sequence[str]:
    """Return the strongest models or levels that were found to hold, if the evidence has them."""
    found = evidence.get("holds")
    return found if isinstance(found, list) else []


def witness_size(evidence: Mapping[str, Any]) -> int | None:
    """Return the number of operations in the smallest counterexample, or None."""
    return min((len(witness.operations) for witness in witnesses(evidence)), default=0) or None
