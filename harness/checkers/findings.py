"""Collects the violations that a checker finds, each as a record with a table of its operations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise
from typing import Any

import msgspec

from harness.checkers.durability.promotions import Promotions
from harness.checkers.verdict import Verdict
from harness.history.columns import freeze
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import did
from harness.violations import ViolationType, counted, type_of
from harness.violations.wording import (
    answered_by,
    at_node,
    ended,
    node_of,
    process_of,
    render,
    seconds,
    subject,
)

__all__ = [
    "Finding", "Findings", "Row", "Surroundings", "answered_by", "at_node", "counted", "ended",
    "keys_of", "nodes_of", "process_of", "seconds",
]  # fmt: skip

TOLD_MAX = 20  # violations that are told; of more, only their number
FAULTS_MAX = 6  # in the table of one violation
WHAT_MAX = 300  # characters about one of them
OUTCOMES = {"ok": "succeeded", "fail": "failed", "info": "outcome unknown"}


class Row(msgspec.Struct, kw_only=True):
    """A line in the table of a violation. `begin_s`, `end_s`: seconds since the clients began;
    `end_s` is None if it did not end. `who`: a process, the node that replied, or both; or the name
    of a fault. `index`: of the invocation in the history, if it is an operation; `fault`: the
    number of a fault."""

    begin_s: float
    end_s: float | None
    who: str
    what: str
    outcome: str = ""
    index: int | None = None
    fault: int | None = None


class Finding(msgspec.Struct, kw_only=True):
    """One violation. Runs of earlier releases have only `kind`, `sentence` and `rows`.

    Attributes:
        id: The type of the violation, see `harness.violations`.
        kind: The released text of that type.
        cause: Distinguishes violations of one type that have different causes, such as crashes.
        keys: The keys concerned.
        nodes: The nodes or processes concerned.
        time_ns: When it was observed, if no operation shows it.
        value: The value concerned.
        first: The operation that the violation starts with, by the index of its invocation.
        wrong: The operation whose reply is wrong.
        heading: The start of the headline, if the type has its own.
        summary: The rest of the headline.
    """

    id: str = ""
    kind: str
    sentence: str
    rows: list[Row]
    cause: str = ""
    keys: list[Any] = []
    nodes: list[str] = []
    time_ns: int | None = None
    value: Any = None
    first: int | None = None
    wrong: int | None = None
    heading: str = ""
    summary: str = ""


class Findings:
    """The violations of one claim, in the order in which they were found."""

    def __init__(self, recorded: Recorded, without: Collection[str] = ()) -> None:
        """`without`: kinds that are not noted."""
        self._without = without
        self._surroundings = Surroundings(recorded)
        self._types: dict[str, ViolationType] = {}  # all three by id
        self._counts: Counter[str] = Counter()
        self._others: dict[str, list[int]] = {}  # an operation of each violation not in `told`
        self.told: list[Finding] = []
        self._lost: set[int] = set()  # acknowledged writes, by their invocations

    def __bool__(self) -> bool:
        return self._counts.total() > 0

    @property
    def counts(self) -> Counter[str]:
        """The number of violations by their released text `kind`."""
        found = Counter[str]()
        for id, count in self._counts.items():
            found[self._types[id].kind] += count
        return found

    def count(self, type: ViolationType, number: int) -> None:
        """Count violations of which no details were recorded."""
        if number:
            self._types[type.id] = type
            self._counts[type.id] += number

    def report(
        self,
        type: ViolationType,
        involved: Iterable[tuple[Pair, str]] = (),
        *,
        key: Any = None,
        keys: Sequence[Any] | None = None,
        nodes: Sequence[str] = (),
        time: int | None = None,
        value: Any = None,
        first: Pair | None = None,
        wrong: Pair | None = None,
        cause: str = "",
        lost: Iterable[Pair] = (),
        more: Iterable[Row] = (),
        **fields: Any,
    ) -> None:
        """Add a violation of a type of the table, whose templates get all keyword arguments.

        `involved`: its operations, each with what it did. `key`: the sentence starts with it.
        `keys`: only if they are not `key` or those of the operations. `nodes`: besides those of the
        operations. `lost`: acknowledged writes that are gone. `more`: rows of what happened within
        an operation. See `Finding` for the others.
        """
        finding = self._record(type, list(involved), lost, more)
        if finding is None:
            return
        if keys is not None or key is not None:
            finding.keys = [key] if keys is None else list(keys)
        finding.nodes = list(dict.fromkeys([*nodes, *finding.nodes]))
        finding.cause, finding.time_ns, finding.value = cause, time, value
        finding.first = None if first is None else first.invoke.index
        finding.wrong = None if wrong is None else wrong.invoke.index
        noun = fields.get("noun", type.noun)
        fields |= {
            "key": key, "on": subject(noun, finding.keys), "nodes": finding.nodes, "time": time,
            "value": value, "first": first, "wrong": wrong, "cause": cause,
        }  # fmt: skip
        prefix = "" if key is None else f"{noun} {key}: "
        finding.sentence = prefix + render(type.sentence, fields)
        finding.heading, finding.summary = (
            render(type.heading, fields),
            render(type.summary, fields),
        )

    def add(
        self,
        kind: str,
        sentence: str,
        involved: Iterable[tuple[Pair, str]],
        lost: Iterable[Pair] = (),
        more: Iterable[Row] = (),
    ) -> None:
        """Add a violation that a user's checker has worded itself. See `report`."""
        type = kind if isinstance(kind, ViolationType) else type_of(kind)
        if finding := self._record(type, list(involved), lost, more):
            finding.sentence = sentence

    def _record(
        self,
        type: ViolationType,
        involved: Sequence[tuple[Pair, str]],
        lost: Iterable[Pair],
        more: Iterable[Row],
    ) -> Finding | None:
        """Count a violation. Return its record, without wording, if it is one of those kept."""
        if type.kind in self._without:
            return None
        self.count(type, 1)
        gone = [p.invoke.index for p in lost]
        self._lost.update(gone)
        # The first one of each type is always kept, so that a frequent type hides no rare one.
        if len(self.told) >= TOLD_MAX and self._counts[type.id] > 1:
            shows = gone or [pair.invoke.index for pair, _ in involved]
            self._others.setdefault(type.id, []).extend(shows[-1:])
            return None
        rows = sorted([*self._surroundings.rows(involved), *more], key=lambda row: row.begin_s)
        pairs = [pair for pair, _ in involved]
        finding = Finding(
            id=type.id, kind=type.kind, sentence="", rows=rows, keys=keys_of(pairs),
            nodes=nodes_of(pairs),
        )  # fmt: skip
        self.told.append(finding)
        return finding

    def summary(self) -> list[str]:
        """Return how many violations of each type there are, in words."""
        alike: dict[str, tuple[ViolationType, int]] = {}  # several types may share their wording
        for id, count in self._counts.items():
            type = self._types[id]
            alike[type.many] = type, count + alike.get(type.many, (type, 0))[1]
        return [type.counted(count) for type, count in alike.values()]

    def verdict(self, evidence: dict[str, Any], context: str = "") -> Verdict:
        """Return the verdict of an invalid claim. `context`: a clause that begins its reason."""
        why = f"{context}{'; '.join(self.summary())}: {self.told[0].sentence}"
        return Verdict(valid=False, why=why, evidence={**evidence, **self.evidence()})

    def evidence(self) -> dict[str, Any]:
        """Return what was found.

        `violations` counts by kind, and `violations_by_id` by id. `lost_writes` has the positions
        of the invocations of all lost writes, each as the difference to the one before. `others`
        and `others_by_id` list in the same way an operation of each violation that is not among the
        `findings`.
        """
        found: dict[str, Any] = {
            "violations": dict(self.counts),
            "violations_by_id": dict(self._counts),
            "findings": [msgspec.to_builtins(finding) for finding in self.told],
        }
        if self._lost:
            found["lost_writes"] = _differences(self._lost)
        if self._others:
            by_kind: dict[str, list[int]] = {}
            for id, positions in self._others.items():
                by_kind.setdefault(self._types[id].kind, []).extend(positions)
            found["others"] = {kind: _differences(its) for kind, its in by_kind.items()}
            found["others_by_id"] = {id: _differences(its) for id, its in self._others.items()}
        return found


def keys_of(pairs: Iterable[Pair]) -> list[Any]:
    """Return the keys of the operations whose values are [key, value], each once."""
    values = (pair.invoke.value for pair in pairs)
    keys = (value[0] for value in values if isinstance(value, list) and len(value) == 2)
    return list(dict.fromkeys(freeze(key) for key in keys if not isinstance(key, list | dict)))


def nodes_of(pairs: Iterable[Pair]) -> list[str]:
    """Return the nodes that replied to the operations, each once."""
    return list(dict.fromkeys(filter(None, map(node_of, pairs))))


def _differences(positions: Iterable[int]) -> list[int]:
    return [b - a for a, b in pairwise([0, *sorted(positions)])]


class Surroundings:
    """Tells operations with what belongs to them: the faults that stood, and who was primary."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded
        self._promotions = Promotions(recorded)

    def rows(self, pairs: Sequence[tuple[Pair, str]]) -> list[Row]:
        """Return a row for each operation, given with what it did, and for each fault, by time."""
        rows = [self._row(pair, what) for pair, what in pairs]
        if pairs:
            begin = min(pair.invoke.time for pair, _ in pairs)
            end = max((p.done or p.invoke).time for p, _ in pairs)
            rows += self._faults(begin, end)
        return sorted(rows, key=lambda row: row.begin_s)

    def _row(self, pair: Pair, what: str) -> Row:
        invoke, done = pair.invoke, pair.done
        who = [process_of(pair)]
        node = done.node if done is not None and done.node else invoke.node
        if node:
            role = f" ({done.role})" if done is not None and done.role else ""
            who.append(f"{node}{role}")
        outcome = OUTCOMES[pair.type]
        if pair.type != "ok" and done is not None and done.error:
            outcome += f": {done.error}"
        if invoke.node is None:
            instead = None if node is None else self._promotions.instead(node, invoke.time)
            if instead is not None:
                outcome += f"; the primary was {instead[1]}"
        return Row(
            begin_s=invoke.time / 1e9,
            end_s=None if done is None else done.time / 1e9,
            who=" at ".join(who),
            what=what,
            outcome=outcome,
            index=invoke.index,
        )

    def _faults(self, begin: int, end: int) -> list[Row]:
        """Return the faults that stood between two times, the first and the last ones if there are
        many."""
        rows = []
        for began, healed in self._recorded.events.faults():
            until = None if healed is None else healed.ended or healed.time
            if not began.happened or began.time > end or (until is not None and until < begin):
                continue
            rows.append(
                Row(
                    begin_s=began.time / 1e9,
                    end_s=None if until is None else until / 1e9,
                    who=began.what.fault,
                    what=str(did(began.what.fault, began.what.did))[:WHAT_MAX],
                    fault=began.what.number,
                )
            )
        # The first one may be the cause, and the last one what showed it.
        half = FAULTS_MAX // 2
        return rows if len(rows) <= FAULTS_MAX else [*rows[:half], *rows[-half:]]
