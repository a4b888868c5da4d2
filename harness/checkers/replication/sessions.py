"""Which models of consistency held where: at the primary, at each replica, and for clients that
read at any node."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.consistency.checker import MODELS, Sessions, implied
from harness.checkers.findings import seconds
from harness.checkers.linearizability.checker import decide_columns
from harness.checkers.linearizability.outcome import budget_of
from harness.checkers.replication.replica_reads import growing_prefixes
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import columns_of
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted, listed
from harness.models.list_append import ListAppend

LINEARIZABLE: Final = "linearizable"
RUNGS: Final = (LINEARIZABLE, *MODELS)  # the strongest first
# What reads of a node are that has a prefix of the log, which grows.
OF_PREFIXES: Final = ("monotonic-reads", "monotonic-writes", "writes-follow-reads")
NOUNS: Final = {"linearizable": "linearizability", "causal": "causal consistency"}  # of models
PRIMARY: Final = "primary"
ANY: Final = "any node"
WAITED: Final = "any node, after WAIT"
NOT_NODES: Final = (PRIMARY, ANY, WAITED)


class Place(msgspec.Struct, kw_only=True):
    """The models that were judged for the reads of one place. `held`: without those that others
    imply. `broke`: with the reason. `unknown`: not decided, or no read saw a value."""

    where: str
    held: list[str]
    broke: dict[str, str]
    unknown: list[str]


class ModelsByNode:
    """The claim that reads of each node have the models that the target promises, and that what a
    node showed one client it shows all others from then on; all models are measured. Operations
    are `append` at the primary and `read` of lists."""

    def __init__(self, *, prefixes: bool) -> None:
        """`prefixes`: the target promises that each node has a prefix of one log, which grows."""
        self._promised = OF_PREFIXES if prefixes else ()

    def check(self, recorded: Recorded, /) -> Verdict:
        places = [_judged(where, pairs) for where, pairs in _places(recorded)]
        evidence = {"ladder": msgspec.to_builtins(places)}
        judged = bool(self._promised)
        told = "; ".join(_told(alike) for alike in _alike(places))
        for place in places:
            for model in self._promised:
                if model in place.broke and place.where not in NOT_NODES:
                    why = f"reads on {place.where} violate {model}: {place.broke[model]}"
                    return Verdict(valid=False, why=why, judged=judged, evidence=evidence)
        turned = growing_prefixes(recorded.node_reads) if judged else []
        if turned:
            first = turned[0]
            why = (
                f"reads on {first.node} went back in time: key {first.key} had "
                f"{counted(len(first.earlier.value), 'value')} at {seconds(first.earlier.time)}, "
                f"but fewer or different values at {seconds(first.later.time)}"
            )
            return Verdict(valid=False, why=why, judged=judged, evidence=evidence)
        undecided = [
            (place.where, model)
            for place in places
            for model in self._promised
            if place.where not in NOT_NODES and (place.held or place.broke)
            and model in place.unknown
        ]  # fmt: skip
        if undecided:
            where, model = undecided[0]
            why = f"the checker could not decide whether reads on {where} satisfy {model}"
            return Verdict(valid=UNKNOWN, why=why, judged=judged, evidence=evidence)
        if all(place.unknown == list(RUNGS) for place in places if place.where not in NOT_NODES):
            why = (
                "no read sent to a specific node returned a value, so session guarantees could not "
                "be checked"
            )
            return Verdict(valid=UNKNOWN, why=why, judged=judged, evidence=evidence)
        return Verdict(valid=True, why=told, judged=judged, evidence=evidence)


def _places(recorded: Recorded) -> Iterator[tuple[str, list[Pair]]]:
    """Yield the places, each with all appends and its reads."""
    at_primary = recorded.primary_pairs
    yield PRIMARY, at_primary
    appends = [p for p in at_primary if p.invoke.f == "append"]
    by_node: dict[str, list[Pair]] = {}
    for p in recorded.pairs:
        if p.invoke.node is not None and p.type == "ok" and p.done is not None and p.done.node:
            by_node.setdefault(p.done.node, []).append(p)
    for node, reads in sorted(by_node.items()):
        yield node, _in_order([*appends, *reads])
    roaming = _in_order([*at_primary, *(p for reads in by_node.values() for p in reads)])
    yield ANY, roaming
    if any(p.done is not None and p.done.everywhere for p in appends):
        yield WAITED, [_only_if_waited(p) for p in roaming]


def _in_order(pairs: Iterable[Pair]) -> list[Pair]:
    return sorted(pairs, key=lambda p: p.invoke.index)


def _only_if_waited(pair: Pair) -> Pair:
    """Return an append that not all replicas had as one of unknown outcome: no read must see it."""
    done = pair.done
    if pair.invoke.f != "append" or done is None or done.type != "ok" or done.everywhere:
        return pair
    return Pair(pair.invoke, replace(done, type="info"))


def _judged(where: str, pairs: Sequence[Pair]) -> Place:
    sessions = Sessions(pairs, keyed=True)
    place = Place(where=where, held=[], broke={}, unknown=[])
    if not sessions.saw_writes:
        place.unknown = list(RUNGS)
        return place
    columns = columns_of(pairs, independent=True)
    _, outcomes = decide_columns(columns, ListAppend(), budget_of(len(columns)))
    if all(outcome.valid for outcome in outcomes):
        place.held.append(LINEARIZABLE)
        return place
    broken = sum(outcome.valid is False for outcome in outcomes)
    if broken:
        why = f"the operations on {broken} of {counted(len(outcomes), 'key')} are not linearizable"
        place.broke[LINEARIZABLE] = why
    else:
        place.unknown.append(LINEARIZABLE)
    for model, judged in sessions.judge_all().items():
        if any(model in implied(other) for other in place.held):
            continue
        if judged.valid is False:
            place.broke[model] = judged.why
        elif judged.valid is UNKNOWN:
            place.unknown.append(model)
        else:
            place.held.append(model)
    return place


def _alike(places: Sequence[Place]) -> list[list[Place]]:
    """Group the places where the same models held and broke."""
    groups: dict[Any, list[Place]] = {}
    for place in places:
        groups.setdefault((*place.held, "", *place.broke), []).append(place)
    return list(groups.values())


def _told(places: Sequence[Place]) -> str:
    first = places[0]
    names = listed(["the primary" if each.where == PRIMARY else each.where for each in places])
    if not first.held and not first.broke:
        return f"reads on {names} were not checked"
    # What implies a model that broke did so, too.
    weakest = [m for m in first.broke if first.broke.keys().isdisjoint(implied(m))]
    broke = [m for m in weakest if m != LINEARIZABLE] or weakest
    told = [
        f"{verb} {listed([NOUNS.get(model, model) for model in models])}"
        for verb, models in (("satisfy", first.held), ("violate", broke))
        if models
    ]
    return f"reads on {names} {' but '.join(told)}"
