"""Judges a recorded history: from its claims to the verdict of the whole run.

Everything that the verdict depends on is in the history and in test.json, so nothing is looked up
here by name: the same files get the same verdict, whatever has become of the target's code. Only
the workload is an object, as its claims are code.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from harness.checkers.coverage import Coverage
from harness.checkers.datatypes.expiry import ByTrueTime, has_wrong_clocks
from harness.checkers.durability.acknowledged import (
    AcknowledgedOnly,
    Measurement,
    TellsDependencies,
)
from harness.checkers.durability.interference import OtherPrograms, excused
from harness.checkers.durability.wait import KeptByReplicas
from harness.checkers.guarantees import within_promises
from harness.checkers.health.availability import Availability, Recovers, hardly_served
from harness.checkers.health.crashes import Crashes, Invariants, UnexplainedDamage
from harness.checkers.health.exit_code import ExitCode
from harness.checkers.health.performance import Performance, unsent
from harness.checkers.replication.divergence import SameConsumers, SameCopies
from harness.checkers.replication.replies import AnsweredByReplica, RepliesOfTheRightKind
from harness.checkers.replication.routes import TrueRoutes
from harness.checkers.replication.slots import OneOwner
from harness.checkers.replication.split_brain import OnePrimary
from harness.checkers.scope import (
    bypassed_disks,
    hardly_tested,
    omitted_operations,
    scope_of,
    unaffected_clocks,
    untested,
)
from harness.checkers.verdict import UNKNOWN, Checker, Valid, worst
from harness.environments.nodes import node_names
from harness.history.application_events import OthersSeen
from harness.history.events import (
    BugHit,
    Compared,
    InvariantBroken,
    RivalsSeen,
    RoutesSeen,
    Settled,
    SlotsSeen,
)
from harness.history.faults import REPLIED
from harness.history.record import Asked, Promise, Results, RunRecord, Scope
from harness.history.recorded import Recorded
from harness.history.sentences import counted, listed, measured
from harness.judging.expectation import expectation
from harness.judging.headline import with_headlines
from harness.spec import ALL, Spec
from harness.violations.titles import title
from harness.workloads.base import Scripted, Workload

# What each optional probe of a database checks; see `harness.db.Probes.unchecked`.
PROBED = {
    "compare_replicas": "replica divergence",
    "await_writes": "writes after recovery",
    "check_routes": "routing tables",
    "watch_clocks": "clock error",
}


def judge(
    recorded: Recorded,
    record: RunRecord,
    workload: Workload,
    warnings: Sequence[str] = (),
    say: Callable[[str], None] = lambda text: None,
) -> Results:
    """Check every claim of the workload, coverage, and the measurements. A history of another
    workload may raise `ValueError`, `TypeError`, `LookupError` or `AttributeError`. `say` receives
    the progress line."""
    spec = record.spec
    found = scope_of(recorded, workload, record.nodes or node_names(spec.node_count))
    own = _of_concern(workload, recorded, record)
    checkers = own | _by_true_time(own, recorded) | _checkers(workload, recorded, record, found)
    checked = {}
    for number, (name, checker) in enumerate(checkers.items(), 1):
        say(f"checking {number} of {len(checkers)}: {title(name)}")
        checked[name] = checker.check(recorded)
    about_data = {*own, "waited", "copies"}
    claims = excused(checked, about_data, recorded)
    under = (record.asked or Asked()).under
    claims = within_promises(claims, under, recorded, own)
    valid = worst(v.valid for v in claims.values() if v.judged)
    if (
        valid == claims["coverage"].valid == UNKNOWN
    ):  # what was not tested is why the other claims are open
        claims = {"coverage": claims["coverage"], **claims}
    if claims["crashes"].valid is False:  # a crash often causes the other violations
        claims = {"crashes": claims["crashes"], **claims}
    decisive = {n: f"{n}: {v.why}" for n, v in claims.items() if v.judged and v.valid == valid}
    first = next(iter(decisive), "")
    why = decisive[first] if valid is False else "; ".join(decisive.values())
    # What the workload claims is about its data; the other claims fail for other reasons.
    by_settings = valid is False and record.volatile is not None and first in {*own, "waited"}
    why = (
        f"the target's settings allow data loss when a node is killed: {why}"
        if by_settings
        else why
    )
    if spec.beyond_tolerance and valid is False:
        why = f"the faults may have exceeded the target's fault tolerance: {why}"
    hits = next((event.what.hits for event in recorded.events.of(BugHit)), None)
    told = [*hardly_tested(found, record), *unaffected_clocks(recorded)]
    away = hardly_served(checked["availability"], faults=bool(record.faults))
    # A script blocks its few clients on purpose, so low availability does not weaken its result.
    told += [] if away is None or isinstance(workload, Scripted) else [away]
    told += workload.notes()
    told += _promised(under, valid)
    notes = [*warnings, *told, *_notes(recorded, record, hits)]
    results = Results(
        valid=valid, why=why, expect=spec.expect, claims=claims, warnings=notes, bug_hits=hits,
        by_settings=by_settings, tested=found,
    )  # fmt: skip
    results = with_headlines(results, recorded)
    results.warnings += expectation(results, record, fenced=recorded.fenced)
    return results


def _by_true_time(own: Mapping[str, Checker], recorded: Recorded) -> dict[str, Checker]:
    """Return the measurement of deadlines, if the workload has any and faults have set clocks."""
    claim = own.get("ttl") or own.get("exclusive")
    return {"true-time": ByTrueTime(claim)} if claim and has_wrong_clocks(recorded) else {}


def _promised(under: Mapping[str, Promise], valid: Valid) -> Iterator[str]:
    """Yield what the target promises under the faults of a run that is not valid."""
    for kind, promise in under.items():
        if promise.binds and valid is False:
            yield f"the target's guarantee under {kind} faults is: {promise.says}"
        elif not promise.binds and valid is not True:
            yield f"the target guarantees nothing under {kind} faults: {promise.says}"


def _checkers(
    workload: Workload, recorded: Recorded, record: RunRecord, found: Scope
) -> dict[str, Checker]:
    """Return the claims that are judged, or measured, whatever the workload."""
    spec = record.spec
    waited = any(op.everywhere for op in recorded.history)
    kept = KeptByReplicas(_harming("memory", record), _harming("slots", record))
    settles = record.faults or recorded.events.of(Settled)
    asked = record.asked or Asked()
    broken = recorded.events.of(InvariantBroken)
    return {
        **({"invariants": Invariants()} if asked.invariants or broken else {}),
        "replies": RepliesOfTheRightKind(),
        # An application may well ask replicas.
        **({} if spec.is_recorded else {"demoted": AnsweredByReplica()}),
        **({} if isinstance(workload, Scripted) else {"copies": SameCopies()}),
        **({"consumers": SameConsumers()} if _has_groups(recorded) else {}),
        **({"others": OtherPrograms()} if recorded.events.of(OthersSeen) else {}),
        **({"slots": OneOwner()} if recorded.events.of(SlotsSeen) else {}),
        **({"routes": TrueRoutes()} if recorded.events.of(RoutesSeen) else {}),
        **({"one-primary": OnePrimary()} if recorded.events.of(RivalsSeen) else {}),
        **({"waited": kept} if waited else {}),
        "crashes": Crashes(),
        "damage": UnexplainedDamage(_harming("disks", record)),
        **({"recovers": Recovers(spec.max_recovery_s)} if settles else {}),
        "coverage": Coverage(
            minimum=workload.minimum if asked.minimum is None else asked.minimum,
            faults=_required_faults(record),
            drawn=spec.nemesis == ALL,
            final=workload.final() is not None,
            least_ok=spec.require_ok,
            least_faults=spec.require_faults,
            tested=found,
            untested=[*untested(found, record), *bypassed_disks(recorded)],
        ),
        "availability": Availability(
            spec.max_unavailable_s,
            workload.reads,
            workload.keys_of,
            steady=not spec.is_recorded,
            primary_part=workload.primary_part,
        ),
        "performance": Performance(spec.max_p99_s),
        **({} if spec.application is None else {"application": ExitCode()}),
    }


def _notes(recorded: Recorded, record: RunRecord, hits: int | None) -> Iterator[str]:
    """Yield what a reader of the verdict must know beside it. `hits`: of a deliberate bug."""
    spec = record.spec
    if record.asked is not None and record.asked.unchecked:
        checks = [PROBED.get(probe, probe) for probe in record.asked.unchecked]
        yield f"not checked, because the target has no probe for it: {', '.join(checks)}"
    gone = [node for event in recorded.events.of(Compared) for node in event.what.gone]
    if gone:
        were = "they were" if gone[1:] else "it was"
        yield (
            f"the verdict does not cover {listed(gone)}: {were} replaced as primary and could not "
            "be reached afterwards"
        )
    for began, ended in recorded.events.faults():
        if ended is not None and (replied := ended.what.effect.get(REPLIED)):
            yield (
                f"the {began.what.fault} fault at {began.time / 1e9:.1f} s had no effect: "
                f"{measured({REPLIED: replied})}"
            )
    if omitted := sum(omitted_operations(recorded).values()):
        yield (
            f"{omitted:,} operations were checked but not stored, so the report's timeline and "
            "plots show a sample; pass --keep-values to store all"
        )
    if spec.clients == "stubborn":
        yield (
            "half of the clients ignored failovers and kept using their primary until it returned "
            "an error or timed out (--clients stubborn)"
        )
    drawn = spec.world is not None and "rate" in spec.world.drawn
    if spec.rate not in (0, Spec().rate) and not drawn:  # the workload may want fewer than usual
        slower = unsent(recorded, spec.rate)
        if slower is not None:
            yield slower
    if spec.bug is not None:
        times = "an unknown number of times" if hits is None else counted(hits, "time")
        yield f"the bug {spec.bug} was enabled deliberately with --bug and was triggered {times}"
    if record.no_room:
        yield (
            f"a run of {spec.time_limit_s:g} s is too short to inject "
            f"{', '.join(record.no_room)}: increase --time-limit or decrease --interval"
        )
    if record.volatile is not None:
        yield record.volatile
    if spec.beyond_tolerance:
        yield (
            "the injected faults may have affected more nodes than the target is designed to "
            "tolerate"
        )


def _of_concern(workload: Workload, recorded: Recorded, record: RunRecord) -> dict[str, Checker]:
    """Return the workload's claims. With a write concern, on a target whose answers may depend on
    what is not acknowledged yet, they are judged without such answers, and linearizability is
    measured with them, too."""
    claims = workload.claims()
    whole = claims.get("linearizable")
    if record.spec.write_concern == "none" or recorded.fenced or whole is None:
        return claims
    if not isinstance(workload, TellsDependencies):
        return claims
    judged = {name: AcknowledgedOnly(claims[name], workload) for name in sorted(workload.protected)}
    judged["acknowledged"] = AcknowledgedOnly(whole, workload, alone=not judged)
    return {**claims, **judged, "linearizable": Measurement(whole)}


def _has_groups(recorded: Recorded) -> bool:
    """Return whether nodes were compared that have consumers of streams."""
    return any(event.what.groups for event in recorded.events.of(Compared))


def _harming(what: str, record: RunRecord) -> list[str]:
    """Return the kinds of fault in the plan that may harm something: see `Asked.harms`."""
    harms = record.asked.harms if record.asked is not None else {}
    return [kind for kind in record.faults if what in harms.get(kind, ())]


def _required_faults(record: RunRecord) -> list[str]:
    """Return the kinds of fault that must have had an effect: those of the plan, and those that
    were named but had no room in it. With `all`, kinds without room don't matter."""
    named = record.no_room if record.spec.nemesis != ALL else []
    return [*record.faults, *named]
