"""Checks a small excerpt of a history against an isolation level, and explains violations.

The `checker` module handles whole histories, and passes the transactions that violate a level to
this module. If possible, the explanation is a cycle of dependencies that the history shows (see
`dependency_facts`). Otherwise the violation depends on a version order that no read reveals. Then
`search` looks for a valid order, and the explanation is that there is none.
"""

from collections.abc import Iterable, Sequence
from functools import cached_property, partial
from typing import Any, Literal

from harness.checkers import witness
from harness.checkers.isolation import explanations, serial_order_heuristic
from harness.checkers.isolation.analysis import (
    INITIAL,
    AnalyzedHistory,
    Anomaly,
    Transaction,
    plain_value,
)
from harness.checkers.isolation.axioms import AxiomChecker
from harness.checkers.isolation.dependency_facts import (
    MAX_FACT_TRANSACTIONS,
    Fact,
    Facts,
    cycle_name,
    facts_along_cycle,
)
from harness.checkers.isolation.graph import (
    KEYTIME,
    KINDS,
    RW,
    Graph,
    strongly_connected_components,
)
from harness.checkers.isolation.levels import LEVELS, forbidden_anomalies, implied_levels
from harness.checkers.isolation.outcome import LevelResult
from harness.checkers.verdict import UNKNOWN

Undecided = Literal["undecided"]


class ExcerptChecker:
    """Checks isolation levels on a small history, in Python.

    Args:
        timed: The order of the history's events reflects real time.
    """

    def __init__(self, observed: AnalyzedHistory, timed: bool) -> None:
        self.observed = observed
        self._timed = timed
        self._results: dict[str, LevelResult] = {}

    def check_level(self, name: str) -> LevelResult:
        """Check the level with this name. The result is cached."""
        if name not in self._results:
            self._results[name] = self._check_level(name)
        return self._results[name]

    def _check_level(self, name: str) -> LevelResult:
        forbidden = forbidden_anomalies(name)
        for anomaly in self.observed.anomalies:
            if anomaly.name in forbidden:
                evidence = as_evidence(anomaly)
                return LevelResult(
                    False,
                    evidence["why"],
                    anomaly.reported_name,
                    evidence["operations"],
                    anomaly=evidence,
                )
        all_nodes = range(1, len(self.observed.transactions))
        if len(all_nodes) <= MAX_FACT_TRANSACTIONS and (
            facts := self._find_fact_cycle(name, all_nodes)
        ):
            return self._cycle_result(facts, name)
        found = self._find_violating_transactions(name)
        if found == "undecided":
            return LevelResult(
                UNKNOWN,
                "not decided: there are too many possible orders of the writes (version orders) to "
                "search",
            )
        if found is None:
            return LevelResult(True)
        if facts := self._find_fact_cycle(
            name, self._with_related_transactions(found)
        ) or facts_along_cycle(self.observed, found, LEVELS[name]):
            return self._cycle_result(facts, name)
        return LevelResult(
            False,
            "no order of the transactions explains their reads",
            operations=self._invocation_indices(found),
        )

    def _with_related_transactions(self, found: Sequence[int]) -> Sequence[int]:
        """Extend the transactions `found` with all readers and the writers of the keys they read.

        The result has at most MAX_FACT_TRANSACTIONS transactions.
        """
        reads, versions = self.observed.reads, self.observed.versions
        keys = dict.fromkeys(read.key for read in reads if read.key in versions)
        writers = [t for key in keys for t in versions[key].writers() if t != INITIAL]
        return [*dict.fromkeys([*found, *(read.reader for read in reads), *writers])][
            :MAX_FACT_TRANSACTIONS
        ]

    def _find_fact_cycle(self, level: str, nodes: Iterable[int]) -> Sequence[Fact]:
        return Facts(self.observed, nodes).contradiction(LEVELS[level])

    def _cycle_result(self, facts: Sequence[Fact], level: str) -> LevelResult:
        edges = [self._edge_from_fact(fact) for fact in facts]
        why, shown = explanations.explain_cycle(self.observed, facts)
        operations = self._invocation_indices(shown)
        name = cycle_name(facts, snapshots=LEVELS[level].snapshots)
        anomaly = {"why": why, "operations": operations}
        return LevelResult(False, why, name, operations, edges, anomaly)

    def _edge_from_fact(self, fact: Fact) -> witness.Edge:
        transactions = self.observed.transactions
        return witness.Edge(
            before=transactions[fact.before].name,
            after=transactions[fact.after].name,
            why=explanations.explain_edge(self.observed, fact),
            kind=KINDS[fact.kind],
            operations=(transactions[fact.before].began, transactions[fact.after].began),
            key=fact.key,
            value=plain_value(fact.value),
            later=plain_value(fact.later),
            because=[self._edge_from_fact(each) for each in fact.because],
        )

    def _invocation_indices(self, transactions: Iterable[int]) -> Sequence[int]:
        return sorted({self.observed.transactions[t].began for t in transactions if t != INITIAL})

    # --- version orders that reads do not reveal

    @cached_property
    def _dependency_graph(self) -> Graph:
        graph = Graph(len(self.observed.transactions))
        graph.add_data_edges(self.observed)
        graph.add_process_edges(self.observed)
        if self._timed:
            graph.add_realtime_edges(self.observed)
        return graph

    @cached_property
    def _graph_with_key_realtime(self) -> Graph:
        graph = self._dependency_graph.copy()
        if self._timed:
            graph.add_key_realtime_edges(self.observed)
        return graph

    def _find_violating_transactions(self, name: str) -> Sequence[int] | Undecided | None:
        """Return transactions that violate a level, `"undecided"`, or None if the level holds."""
        level = LEVELS[name]
        graph = self._graph_with_key_realtime if level.kinds & KEYTIME else self._dependency_graph
        if level.weak:
            return self._find_axiom_violation(name)
        cyclic = [
            t for part in strongly_connected_components(graph.successors, level.kinds) for t in part
        ]
        if cyclic:
            find = partial(graph.snapshot_cycle, inside=cyclic) if level.snapshots else graph.cycle
            if (edges := find(level.kinds)) is not None:
                return [edge.before for edge in edges]
        versions = self.observed.versions.values()
        is_order_known = not level.kinds & RW or all(
            key_versions.is_list or not key_versions.rest for key_versions in versions
        )
        if not cyclic and (
            is_order_known
            or serial_order_heuristic.finds_serial_order(self.observed, graph, level.kinds)
        ):
            return None
        inside = range(1, graph.transactions) if not is_order_known else cyclic
        searched = [t for t in inside if t < graph.transactions]
        from harness.checkers.isolation.search import (
            VersionOrderSearch,  # imported late: NetworkX takes 0.2 s to import
        )

        found = VersionOrderSearch(
            self.observed, graph, level.kinds, searched, level.snapshots
        ).find()
        if found == "undecided":  # a weaker level may still be violated
            weaker = [each for each in implied_levels(name) if LEVELS[each].weak]
            return next(filter(None, map(self._find_axiom_violation, weaker)), found)
        return None if found is None else [edge.before for edge in found]

    def _find_axiom_violation(self, name: str) -> Sequence[int] | None:
        edges = AxiomChecker(self.observed, self._dependency_graph).contradiction(name)
        return None if edges is None else [edge.before for edge in edges]


def as_evidence(anomaly: Anomaly) -> dict[str, Any]:
    """Return an anomaly as a dictionary for the verdict's evidence, without its name."""
    return {
        "why": explanations.explain_anomaly(anomaly),
        "operations": sorted({t.began for t in anomaly.transactions} - {-1}),
        "key": anomaly.key,
        "values": [plain_value(value) for value in anomaly.values],
    }


def unexplained_reads_result(
    observed: AnalyzedHistory, transactions: Sequence[Transaction]
) -> LevelResult:
    """Return the result for a violation in which no order of the transactions explains the reads.

    Args:
        transactions: Transactions that took effect, reduced to the micro-operations that the
            violation needs.
    """
    reads = []
    for t in transactions:
        for kind, key, value in t.steps:
            if kind == "r":
                of_list = key in observed.versions and observed.versions[key].is_list
                reads.append((t, key, observed.recorded(value, key, of_list=of_list)))
    return LevelResult(
        False,
        explanations.describe_unexplained_reads(reads),
        operations=[t.began for t in transactions if t.steps],
        reads=[{"operation": t.began, "key": key, "value": value} for t, key, value in reads],
    )
