"""Judges and explains the isolation of a few transactions.

Whole histories are judged by `checker`, which finds the transactions that contradict a level. What
facts contradict is told by them. Where none do, versions may have an order that reads do not show:
then it is searched for, and what has none is said to have none.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property, partial
from typing import Any, Literal, NamedTuple

from harness.checkers import witness
from harness.checkers.isolation import orders, sentences
from harness.checkers.isolation.facts import FACTS_MAX, Fact, Facts, along, name_of
from harness.checkers.isolation.graph import KEYTIME, KINDS, RW, WW, Graph, components
from harness.checkers.isolation.levels import LEVELS, forbidden, implied
from harness.checkers.isolation.observed import INITIAL, Anomaly, Observed, Transaction, plain_value
from harness.checkers.isolation.weak import Weak
from harness.checkers.verdict import UNKNOWN, Valid

Undecided = Literal["undecided"]


class Judged(NamedTuple):
    """The verdict on a level. `name`: of the anomaly that contradicts it, which `operations` show,
    by the index of their invocation; empty where only the lack of an order does. `cycle`: why each
    precedes the next, if they are in a cycle. `anomaly`: what evidence has of it. `reads`: what no
    order explains, as in evidence."""

    valid: Valid
    why: str = ""
    name: str = ""
    operations: Sequence[int] = ()
    cycle: Sequence[witness.Edge] = ()
    anomaly: Mapping[str, Any] = {}
    reads: Sequence[Mapping[str, Any]] = ()

    @property
    def called(self) -> str:
        """The name of the anomaly, with the common one of those of two transactions."""
        common = sentences.COMMON.get(self.name) if len(self.cycle) in (0, 2) else None
        if self.name == "G2-item" and any(edge.because for edge in self.cycle):
            common = None  # more than two transactions take part
        return f"{self.name}, {common}" if common else self.name

    @property
    def diagnosis(self) -> witness.Diagnosis:
        keys = [edge.key for edge in self.cycle] or [self.anomaly.get("key")]
        keys = [key for key in dict.fromkeys(keys) if key is not None]
        return witness.diagnosis_of_anomaly(self.called, keys, len(self.cycle))


class Judge:
    """Judges the levels of one history. `timed`: whether the order of its events is that of real
    time."""

    def __init__(self, observed: Observed, timed: bool) -> None:
        self.observed = observed
        self._timed = timed
        self._judged: dict[str, Judged] = {}

    def judge(self, name: str) -> Judged:
        """Judge a level."""
        if name not in self._judged:
            self._judged[name] = self._judge(name)
        return self._judged[name]

    def _judge(self, name: str) -> Judged:
        not_allowed = forbidden(name)
        for anomaly in self.observed.anomalies:
            if anomaly.name in not_allowed:
                its = as_evidence(anomaly)
                return Judged(False, its["why"], anomaly.name, its["operations"], anomaly=its)
        everybody = range(1, len(self.observed.transactions))
        if len(everybody) <= FACTS_MAX and (facts := self._facts(name, everybody)):
            return self._told(facts, name)
        found = self._contradiction(name)
        if found == "undecided":
            return Judged(
                UNKNOWN,
                "not decided: there are too many possible orders of the writes (version orders) to "
                "search",
            )
        if found is None:
            return Judged(True)
        if facts := self._facts(name, self._around(found)) or along(
            self.observed, found, LEVELS[name]
        ):
            return self._told(facts, name)
        return Judged(
            False,
            "no order of the transactions explains their reads",
            operations=self._shown(found),
        )

    def _around(self, found: Sequence[int]) -> Sequence[int]:
        """Return transactions with those that read, and those that wrote what was read."""
        reads, versions = self.observed.reads, self.observed.versions
        keys = dict.fromkeys(read.key for read in reads if read.key in versions)
        writers = [t for key in keys for t in versions[key].writers() if t != INITIAL]
        return [*dict.fromkeys([*found, *(read.reader for read in reads), *writers])][:FACTS_MAX]

    def _facts(self, level: str, nodes: Iterable[int]) -> Sequence[Fact]:
        return Facts(self.observed, nodes).contradiction(LEVELS[level])

    def _told(self, facts: Sequence[Fact], level: str) -> Judged:
        edges = [self._edge(fact) for fact in facts]
        every = [each for fact in facts for each in fact.all()]
        shown = {t for fact in every for t in (fact.before, fact.after)}
        shown |= {self.observed.versions[fact.key].reader for fact in every if fact.kind == WW}
        operations = self._shown(shown)
        name, why = (
            name_of(facts, snapshots=LEVELS[level].snapshots),
            sentences.cycle(self.observed, facts),
        )
        anomaly = {"why": why, "operations": operations}
        return Judged(False, why, name, operations, edges, anomaly)

    def _edge(self, fact: Fact) -> witness.Edge:
        its = self.observed.transactions
        return witness.Edge(
            before=its[fact.before].name,
            after=its[fact.after].name,
            why=sentences.why(self.observed, fact),
            kind=KINDS[fact.kind],
            operations=(its[fact.before].began, its[fact.after].began),
            key=fact.key,
            value=plain_value(fact.value),
            later=plain_value(fact.later),
            because=[self._edge(each) for each in fact.because],
        )

    def _shown(self, transactions: Iterable[int]) -> Sequence[int]:
        return sorted({self.observed.transactions[t].began for t in transactions if t != INITIAL})

    # --- orders that reads do not show

    @cached_property
    def _graph(self) -> Graph:
        graph = Graph(len(self.observed.transactions))
        graph.order_by_data(self.observed)
        graph.order_processes(self.observed)
        if self._timed:
            graph.order_by_time(self.observed)
        return graph

    @cached_property
    def _graph_of_keys(self) -> Graph:
        graph = self._graph.copy()
        if self._timed:
            graph.order_keys_by_time(self.observed)
        return graph

    def _contradiction(self, name: str) -> Sequence[int] | Undecided | None:
        """Return transactions that contradict a level, or None if it holds."""
        level = LEVELS[name]
        graph = self._graph_of_keys if level.kinds & KEYTIME else self._graph
        if level.weak:
            return self._weak_contradiction(name)
        cyclic = [t for part in components(graph.successors, level.kinds) for t in part]
        if cyclic:
            find = partial(graph.snapshot_cycle, inside=cyclic) if level.snapshots else graph.cycle
            if (edges := find(level.kinds)) is not None:
                return [edge.before for edge in edges]
        versions = self.observed.versions.values()
        known = not level.kinds & RW or all(its.is_list or not its.rest for its in versions)
        if not cyclic and (known or orders.are_serial(self.observed, graph, level.kinds)):
            return None
        inside = range(1, graph.transactions) if not known else cyclic
        searched = [t for t in inside if t < graph.transactions]
        from harness.checkers.isolation.search import Search  # its library takes 0.2 s to load

        found = Search(self.observed, graph, level.kinds, searched, level.snapshots).find()
        if found == "undecided":  # but a weaker level may be broken, too
            weaker = [each for each in implied(name) if LEVELS[each].weak]
            return next(filter(None, map(self._weak_contradiction, weaker)), found)
        return None if found is None else [edge.before for edge in found]

    def _weak_contradiction(self, name: str) -> Sequence[int] | None:
        edges = Weak(self.observed, self._graph).contradiction(name)
        return None if edges is None else [edge.before for edge in edges]


def as_evidence(anomaly: Anomaly) -> dict[str, Any]:
    """Return an anomaly as it stands in evidence, without its name."""
    return {
        "why": sentences.anomaly(anomaly),
        "operations": sorted({t.began for t in anomaly.transactions} - {-1}),
        "key": anomaly.key,
        "values": [plain_value(value) for value in anomaly.values],
    }


def unexplained(observed: Observed, its: Sequence[Transaction]) -> Judged:
    """Return that no order explains what transactions read. `its`: those that took effect, each
    with the steps that matter."""
    reads = []
    for t in its:
        for what, key, value in t.steps:
            if what == "r":
                of_list = key in observed.versions and observed.versions[key].is_list
                reads.append((t, key, observed.recorded(value, key, of_list=of_list)))
    return Judged(
        False,
        sentences.unexplained(reads),
        operations=[t.began for t in its if t.steps],
        reads=[{"operation": t.began, "key": key, "value": value} for t, key, value in reads],
    )
