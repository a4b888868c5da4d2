"""The result of a run, or of one claim, in a sentence that fits into two lines.

It names the anomaly, the key and what had happened to the database in between, from the first of
all violations. After data loss, the run's headline adds the size of the loss and the number of
failovers. Each is less than `LONGEST` characters long, whatever names and values there are.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from harness.history.record import Results, Scope, Verdict
from harness.history.recorded import Recorded
from harness.history.sentences import counted, listed
from harness.history.wording import named
from harness.judging.causes import cause
from harness.judging.extent import lost_of_acknowledged
from harness.judging.moment import ends, lost
from harness.judging.violations import Violation, violations, with_diagnoses
from harness.verdicts import UNKNOWN
from harness.violations.wording import node_of, subject

LONGEST: Final = 200
OPEN: Final = "Inconclusive"
KINDS_MAX: Final = 3  # of faults that are named
NEAR_NS: Final = 250_000_000  # between a fault and the outage that is told as coming after it
_ENDS: Final = re.compile(r"[;:,] ")


def with_headlines(results: Results, recorded: Recorded) -> Results:
    """Return results with their violations, a headline for the run, and a headline for each claim
    that does not hold."""
    claims = dict(results.claims)
    why = results.why
    told: dict[str, str] = {}
    found = violations(results, recorded)
    for violation in found:
        if violation.claim not in told:
            told[violation.claim] = of_violation(violation, recorded)
    for name, headline in told.items():
        its = [each for each in found if each.claim == name]
        claim = with_diagnoses(claims[name], its)
        cited = _citing_worst(claim.why, its)
        why = why.replace(f"{name}: {claim.why}", f"{name}: {cited}")
        claims[name] = replace(claim, headline=headline, why=cited)
    for name, claim in claims.items():
        if claim.judged and claim.valid == UNKNOWN:
            claims[name] = replace(claim, headline=_fitting([f"{OPEN}: {claim.why}", OPEN]))
    first = next(iter(told.values()), "")
    if found and found[0].rank == "lost":
        first = _with_size_of_loss(first, found[0], results)
    headline = _of_run(results, first, claims)
    records = [each.record() for each in found]
    return replace(results, claims=claims, why=why, headline=headline, violations=records)


def _citing_worst(why: str, found: Sequence[Violation]) -> str:
    """Return a check's reason with the counterexample that its headline and the report cite. A
    checker cites the first violation that it found, whereas `found` begins with the worst."""
    endings = [each.sentence for each in found if each.sentence and why.endswith(each.sentence)]
    return why.removesuffix(max(endings, key=len)) + found[0].sentence if endings else why


def _with_size_of_loss(headline: str, worst: Violation, results: Results) -> str:
    """Append how many writes were lost, if a check counted them. The counterexample's details make
    way if both do not fit."""
    counts = lost_of_acknowledged(results)
    if counts is None:
        return headline
    gone, total = counts
    failovers = len(results.tested.failovers or ()) if results.tested else 0
    had = f"had {counted(failovers, 'failover')} and " if failovers else ""
    size = f"The run {had}lost {gone:,} of {counted(total, 'acknowledged write')}"
    starts = (headline, headline.partition(": ")[0], worst.heading or headline)
    return next((each for start in starts if len(each := f"{start}. {size}") < LONGEST), headline)


def _of_run(results: Results, first: str, claims: dict[str, Verdict]) -> str:
    if results.valid is False:
        allowed = f"{first}; the persistence settings may explain this"
        return allowed if results.by_settings and len(allowed) < LONGEST else first
    if results.valid == UNKNOWN:
        open_ones = (each.headline for each in claims.values() if each.headline)
        return next(open_ones, OPEN)
    clean = _of_valid_run(results.tested)
    # With a write concern, linearizability is measured but does not decide the verdict.
    if {"acknowledged", "linearizable"} <= claims.keys() and claims["linearizable"].valid is False:
        return f"{clean}. The history is not linearizable, which WAIT does not guarantee"
    return clean


def _of_valid_run(tested: Scope | None) -> str:
    """Return `No violations in 14,587 operations under 8 network partitions`."""
    if tested is None:
        return "No violations found"
    clean = f"No violations in {counted(sum(tested.operations.values()), 'operation')}"
    kinds = [name for name, each in tested.faults.items() if each.effective]
    if not kinds:
        injected = any(each.injected for each in tested.faults.values())
        return f"{clean}; no fault {'had an effect' if injected else 'was injected'}"
    noun = "network partition" if all(map(_is_partition, kinds)) else "injected fault"
    clean += f" under {counted(sum(each.effective for each in tested.faults.values()), noun)}"
    names = listed([named(kind, tested) for kind in kinds], KINDS_MAX)
    if kinds == ["partition"] and tested.faults["partition"].only_clients:
        return f"{clean} between clients and servers only"
    return clean if names == "partition" else _fitting([f"{clean}: {names}", clean])


def _is_partition(fault: str) -> bool:
    return fault == "partition" or fault.startswith("partition-")


def of_violation(violation: Violation, recorded: Recorded) -> str:
    """Return a violation as a headline."""
    after = _after(violation, recorded)
    if not violation.heading:
        return _from_sentence(violation, after)
    heading, summary = violation.heading, violation.summary or violation.sentence
    if violation.id == "availability":
        summary = summary.partition("; ")[0]  # the longest outage
    return _fitting([f"{heading}{after}: {summary}", f"{heading}: {summary}", f"{heading}{after}"])


def _after(violation: Violation, recorded: Recorded) -> str:
    """Return what happened within the counterexample, as ` after n2 was promoted`."""
    if violation.start_ns is None or violation.end_ns is None:
        return ""
    if violation.id == "availability":
        found = cause(recorded, violation.start_ns - NEAR_NS, violation.start_ns + NEAR_NS)
    elif pairs := ends(violation, recorded):
        first, then = pairs
        begin, end = min(first.invoke.time, then.invoke.time), (then.done or then.invoke).time
        node = None if first is then else node_of(first)
        begin, end, node = lost(violation, first, then, recorded) or (begin, end, node)
        found = cause(
            recorded, begin, end, node, node_of(then) if recorded.on_primary(then) else None,
            timed=violation.rank == "time", span=(violation.start_ns, violation.end_ns),
        )  # fmt: skip
    else:
        return ""
    return "" if found is None else f" {found.clause}"


def _from_sentence(violation: Violation, after: str) -> str:
    """Return `On key 4, an element was read that was never added: …`, for a type without a
    heading. `after`: what happened meanwhile."""
    type = violation.type
    if not type.one:  # of a user's claim
        broken = f"The check {violation.claim} failed"
        return _fitting([f"{broken}: {violation.sentence}", broken])
    told = f"{'an' if type.one[0] in 'aeiou' else 'a'} {type.one}"
    rest = violation.sentence.removeprefix(f"{type.noun} {violation.key}: ")
    if rest != violation.sentence:
        where, starts = subject(type.noun, violation.keys), type.one.startswith(type.noun)
        told = type.one.replace(type.noun, where, 1) if starts else f"on {where}, {told}"
    # At the end, the cause would seem to belong to the last clause.
    whole = f"{after.strip()}, {told}" if after else told
    whole, told = (each[0].upper() + each[1:] for each in (whole, told))
    return _fitting([f"{whole}: {rest}", whole, told])


def _fitting(options: Sequence[str]) -> str:
    """Return the first text that fits. If that is a short one, it gets the next clause of the whole
    one, too."""
    fits = next((each for each in options if len(each) < LONGEST), "")
    if fits == options[0] or not options[0].startswith(fits):
        return fits
    stops = (found.start() for found in _ENDS.finditer(options[0]))
    clause = next((options[0][:end] for end in stops if len(fits) < end < LONGEST), "")
    if clause and clause.count("[") == clause.count("]"):
        return clause
    return fits or f"{options[0][: LONGEST - 2].rpartition(' ')[0]}…"
