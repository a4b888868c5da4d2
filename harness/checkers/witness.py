"""What shows a violation, in one form for all checkers.

A violation is a contradiction: no order of some operations explains what clients saw. A witness has
these operations and a sentence. Beyond that, checkers know different things. Isolation knows why a
transaction precedes another, for each in a cycle: `edges`. Linearizability knows how far an order
gets, and why no operation can come next: `orders`. It has no edges, as a model need not say which
operation depends on which. Models of consistency have the sentence alone.

Claims without a model show a `Finding` (`findings.py`), which is of another nature: a write
that is gone contradicts a promise and no order, and what explains it are the faults that stood.

In results.json the fields are where every release looks for them: `as_json` and `as_evidence` write
them, and `witnesses` reads them, so that pages, terminals and JUnit need not know who found what.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import Any

import msgspec

from harness.violations import TYPES
from harness.violations.wording import render, subject


class Edge(msgspec.Struct, frozen=True, kw_only=True):
    """Why one operation precedes another: both as texts, and a clause. `operations`: both, by their
    invocations. `kind`: ww, wr, rw, process or realtime; `value` and `later` of `key` show it, as
    `isolation.facts` says. `because`: the edges that it follows from. Runs of earlier releases have
    the texts alone."""

    before: str
    after: str
    why: str
    kind: str = ""
    operations: Sequence[int] = ()
    key: Any = None
    value: Any = None
    later: Any = None
    because: Sequence[Edge] = ()

    def as_json(self) -> dict[str, Any]:
        """Return an edge as it stands in evidence."""
        found = {name: getattr(self, name) for name in self.__struct_fields__}
        because = [edge.as_json() for edge in self.because]
        return found | {"operations": list(self.operations), "because": because}


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """An order of operations that no other one can extend. `order`: their invocations. `leaves`:
    the state after them. `next`: the invocations that could come next (`index`), and `why` they
    can't. `words`: all that as text. `states`: the state after each; runs of earlier releases have
    none."""

    order: Sequence[int]
    leaves: str
    next: Sequence[dict[str, Any]]
    words: str
    states: Sequence[str] = ()


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The type of violation that a witness shows. The fields that `claims.findings.Finding` has too
    mean the same here.

    Attributes:
        was_read: `first` read the missing value, and did not write it.
        may_be_lost: No later operation returned the missing value.
    """

    id: str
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
    """Operations that contradict each other, by their invocations.

    `shown`: the same as `picture.draw` takes them, if the checker tells them. `words`: a line for
    each. `key`: that they are on. `minimal`: whether none can be left out. `later`: whether earlier
    operations are left out, as the initial state does not matter. `diagnosis`: None in runs of
    earlier releases.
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

    def as_json(self) -> dict[str, Any]:
        """Return a witness with operations that are shown, as it stands in evidence."""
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
    """Return a witness that names its operations only, as evidence. Those that show them are listed
    as `witnesses`."""
    steps = [edge.as_json() for edge in witness.edges]
    found = ({"cycle": steps} if steps else {}) | {"contradicted_by": list(witness.operations)}
    return found | (witness.diagnosis.as_json() if witness.diagnosis else {})


def witnesses(evidence: Mapping[str, Any]) -> list[Witness]:
    """Return the witnesses in the evidence of a verdict, also of one that was stored. Claims of
    users may have some that lack fields."""
    found = [
        Witness(
            operations=[each["index"] for each in its.get("operations", ())],
            sentence=its.get("sentence", ""),
            edges=[msgspec.convert(step, Edge) for step in its.get("cycle", ())],
            orders=[msgspec.convert(order, Order) for order in its.get("prefixes", ())],
            shown=its.get("operations", ()),
            words=its.get("words", ()),
            key=its.get("key"),
            minimal=its.get("minimal", True),
            later=its.get("whatever_came_before", False),
            diagnosis=_diagnosis(its),
        )
        for its in evidence.get("witnesses", ())
    ]
    if "contradicted_by" in evidence:
        edges = [msgspec.convert(step, Edge) for step in evidence.get("cycle", ())]
        operations = evidence["contradicted_by"]
        found.append(Witness(operations=operations, edges=edges, diagnosis=_diagnosis(evidence)))
    return found


def _diagnosis(stored: Mapping[str, Any]) -> Diagnosis | None:
    return msgspec.convert(stored["violation"], Diagnosis) if "violation" in stored else None


def has_unwritten_value(evidence: Mapping[str, Any]) -> bool:
    """Return whether the first witness is a read of a value that nobody wrote."""
    first = _diagnosis(next(iter(evidence.get("witnesses", ())), evidence))
    return first is not None and first.id in ("value-never-written", "thin-air")


def diagnosis_of_anomaly(name: str, keys: Sequence[Any], cycle: int = 0) -> Diagnosis:
    """Return the diagnosis of an anomaly of transactions. `name`: with its common name, if it has
    one, after a comma. `cycle`: how many transactions form a cycle, if they do."""
    id = "dependency-cycle" if cycle else name.partition(",")[0]
    if id not in TYPES:
        return Diagnosis(id=id or "no-serial-order", keys=keys)
    fields = {"on": subject("key", keys), "anomaly": name, "size": cycle}
    heading, summary = render(TYPES[id].heading, fields), render(TYPES[id].summary, fields)
    return Diagnosis(id=id, keys=keys, heading=heading, summary=summary)


def holds(evidence: Mapping[str, Any]) -> Sequence[str]:
    """Return the strongest models or levels that were found to hold, if the evidence has them."""
    found = evidence.get("holds")
    return found if isinstance(found, list) else []


def witness_size(evidence: Mapping[str, Any]) -> int | None:
    """Return how many operations show the violation, at least; None if no evidence has them."""
    return min((len(witness.operations) for witness in witnesses(evidence)), default=0) or None
