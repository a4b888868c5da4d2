"""Determines which consistency models held at the primary, at each node, and across nodes."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import product
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.consistency.checker import MODELS, Sessions, implied_models
from harness.checkers.findings import seconds
from harness.checkers.linearizability.checker import decide_columns
from harness.checkers.linearizability.outcome import default_budget
from harness.checkers.ranking import Ranking
from harness.checkers.replication.replica_reads import prefix_violations, unattributed_regression
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import columns_of
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.models.list_append import ListAppend
from harness.wording.sentences import format_count, join_with_and

LINEARIZABLE: Final = "linearizable"
ALL_MODELS: Final = (LINEARIZABLE, *MODELS)  # the strongest first
# The session guarantees of a node that holds a growing prefix of the log.
PREFIX_MODELS: Final = ("monotonic-reads", "monotonic-writes", "writes-follow-reads")
# How messages name the consistency models whose ids are adjectives.
MODEL_NOUNS: Final = {"linearizable": "linearizability", "causal": "causal consistency"}
# Names for the groups of reads that are checked together, besides the reads of each single node.
PRIMARY: Final = "primary"
ANY_NODE: Final = "any node"
ANY_NODE_AFTER_WAIT: Final = "any node, after WAIT"
AGGREGATE_SOURCES: Final = (PRIMARY, ANY_NODE, ANY_NODE_AFTER_WAIT)


class SourceResult(msgspec.Struct, kw_only=True):
    """The result of checking the reads from one source against each consistency model.

    Attributes:
        where: The source of the reads: a node's name, or one of `AGGREGATE_SOURCES`.
        held: The strongest models that held. The models that these imply are omitted.
        broke: The models that were violated, each with the reason.
        unknown: The models that could not be decided. Lists all models if no read returned a value.
    """

    where: str
    held: list[str]
    broke: dict[str, str]
    unknown: list[str]


class ModelsByNode:
    """Checks the session guarantees of each node's reads, and measures all other models.

    If the target guarantees prefixes, a value that a node returned to one client must also be
    returned to all later readers of that node. The operations are `append` at the primary and
    `read` of lists.
    """

    def __init__(self, *, prefixes: bool) -> None:
        """Choose the models that decide the verdict.

        Args:
            prefixes: The target guarantees that each node holds a growing prefix of one log.
        """
        self._prefixes = prefixes

    def check(self, recorded: Recorded, /) -> Verdict:
        results = [_check_models(where, pairs) for where, pairs in _read_sources(recorded)]
        nodes = [result for result in results if result.where not in AGGREGATE_SOURCES]
        verdict = Verdict(
            valid=True,
            why="; ".join(_describe_source_group(group) for group in _group_by_result(results)),
            judged=self._prefixes,
            evidence={"ladder": msgspec.to_builtins(results)},
        )
        if all(result.unknown == list(ALL_MODELS) for result in nodes):
            why = (
                "no read sent to a specific node returned a value, so session guarantees could not "
                "be checked"
            )
            verdict = replace(verdict, valid=UNKNOWN, why=why)
        strict = _check_prefixes(nodes, recorded)
        if strict is not None and self._prefixes:
            return replace(verdict, valid=strict.valid, why=strict.why)
        return replace(verdict, strict=strict)


def _check_prefixes(nodes: Sequence[SourceResult], recorded: Recorded) -> StrictResult | None:
    """Return a violated or undecided guarantee of a single node's reads; None if all held."""
    for result, model in product(nodes, PREFIX_MODELS):
        if model in result.broke:
            why = f"reads on {result.where} violate {model}: {result.broke[model]}"
            return StrictResult(valid=False, why=why)
    if regressions := prefix_violations(recorded.node_reads):
        ranking = Ranking.of(recorded)
        first = min(
            regressions,
            key=lambda each: ranking.extent_between(each.earlier.called, each.later.time, 2),
        )
        why = (
            f"reads on {first.node} went back in time: key {first.key} had "
            f"{format_count(len(first.earlier.value), 'value')} at {seconds(first.earlier.time)}, "
            f"but fewer or different values at {seconds(first.later.time)}"
        )
        return StrictResult(valid=False, why=why)
    if why := unattributed_regression(recorded.node_reads):
        return StrictResult(valid=UNKNOWN, why=why)
    for result, model in product(nodes, PREFIX_MODELS):
        if (result.held or result.broke) and model in result.unknown:
            why = f"the checker could not decide whether reads on {result.where} satisfy {model}"
            return StrictResult(valid=UNKNOWN, why=why)
    return None


def _read_sources(recorded: Recorded) -> Iterator[tuple[str, list[Pair]]]:
    """Yield (source, operations) for the primary, for each node, and for all nodes together.

    The operations are all appends, plus the reads that the source served. Each server behind one
    name is a separate source, such as `n2#1`.
    """
    at_primary = recorded.primary_pairs
    yield PRIMARY, at_primary
    appends = [p for p in at_primary if p.invoke.f == "append"]
    by_node: dict[str, list[Pair]] = {}
    for p in recorded.pairs:
        if p.invoke.node is not None and p.type == "ok" and p.done is not None and p.done.node:
            by_node.setdefault(p.done.node, []).append(p)
    for node, reads in sorted(by_node.items()):
        by_server: dict[str | None, list[Pair]] = {}
        for p in reads:
            by_server.setdefault(p.outcome.server, []).append(p)
        for number, served in enumerate(by_server.values(), 1):
            where = f"{node}#{number}" if len(by_server) > 1 else node
            yield where, _sort_by_invocation([*appends, *served])
    across_nodes = _sort_by_invocation(
        [*at_primary, *(p for reads in by_node.values() for p in reads)]
    )
    yield ANY_NODE, across_nodes
    if any(p.done is not None and p.done.everywhere for p in appends):
        yield ANY_NODE_AFTER_WAIT, [_indeterminate_unless_replicated(p) for p in across_nodes]


def _sort_by_invocation(pairs: Iterable[Pair]) -> list[Pair]:
    return sorted(pairs, key=lambda p: p.invoke.index)


def _indeterminate_unless_replicated(pair: Pair) -> Pair:
    """Give an append an unknown outcome unless WAIT confirmed it on all replicas.

    Reads are then allowed to miss the append.
    """
    done = pair.done
    if pair.invoke.f != "append" or done is None or done.type != "ok" or done.everywhere:
        return pair
    return Pair(pair.invoke, replace(done, type="info"))


def _check_models(where: str, pairs: Sequence[Pair]) -> SourceResult:
    sessions = Sessions(pairs, keyed=True)
    result = SourceResult(where=where, held=[], broke={}, unknown=[])
    if not sessions.saw_writes:
        result.unknown = list(ALL_MODELS)
        return result
    columns = columns_of(pairs, independent=True)
    _, outcomes = decide_columns(columns, ListAppend(), default_budget(len(columns)))
    # Linearizability implies all the other models, so they need no check.
    if all(outcome.valid is True for outcome in outcomes):
        result.held.append(LINEARIZABLE)
        return result
    broken = sum(outcome.valid is False for outcome in outcomes)
    if broken:
        why = (
            f"the operations on {broken} of {format_count(len(outcomes), 'key')} are "
            "not linearizable"
        )
        result.broke[LINEARIZABLE] = why
    else:
        result.unknown.append(LINEARIZABLE)
    for model, outcome_of_model in sessions.check_all_models().items():
        if any(model in implied_models(other) for other in result.held):
            continue
        if outcome_of_model.valid is False:
            result.broke[model] = outcome_of_model.why
        elif outcome_of_model.valid is UNKNOWN:
            result.unknown.append(model)
        else:
            result.held.append(model)
    return result


def _group_by_result(results: Sequence[SourceResult]) -> list[list[SourceResult]]:
    """Group the results of the nodes for which the same models held and were violated."""
    groups: dict[Any, list[SourceResult]] = {}
    for result in results:
        groups.setdefault((*result.held, "", *result.broke), []).append(result)
    return list(groups.values())


def _describe_source_group(results: Sequence[SourceResult]) -> str:
    first = results[0]
    names = join_with_and(
        ["the primary" if each.where == PRIMARY else each.where for each in results]
    )
    if not first.held and not first.broke:
        return f"reads on {names} were not checked"
    # A model that implies a violated model is violated too, so name only the weakest.
    weakest = [m for m in first.broke if first.broke.keys().isdisjoint(implied_models(m))]
    broke = [m for m in weakest if m != LINEARIZABLE] or weakest
    clauses = [
        f"{verb} {join_with_and([MODEL_NOUNS.get(model, model) for model in models])}"
        for verb, models in (("satisfy", first.held), ("violate", broke))
        if models
    ]
    return f"reads on {names} {' but '.join(clauses)}"
