"""How much a run has lost, or answered wrongly, in counts and seconds."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from harness.history.record import Results, Verdict
from harness.violations import RANKS, TYPES, ViolationType, type_of

MOST: Final = 3  # sentences
UNCOUNTED: Final = "The failed check does not count how many replies are wrong"
OF_DRIVERS: Final = frozenset({"driver", "callers"})  # claims about what is between them
KINDS: Final = 2  # of violations that are counted


class _Count(NamedTuple):
    """`of_losses`: the sentence counts lost writes, which several claims may do."""

    sentence: str
    of_losses: bool = False


def extent(results: Results) -> list[str]:
    """Return the extent of what is wrong in sentences, the worst first; none of a valid run."""
    if results.valid is not False:
        return []
    told, away = [*dict.fromkeys(_told(results))], [*map(_Count, _away(results))]
    if not told and (not away or any(type_of(name).rank != "time" for name in _broken(results))):
        told = [_Count(UNCOUNTED)]
    first, *others = [*told, *away]
    kept = [first, *(each for each in others if not (first.of_losses and each.of_losses))]
    return [each.sentence for each in kept[:MOST]]


def lost_of_acknowledged(results: Results) -> tuple[int, int] | None:
    """Return the numbers of lost and of all acknowledged writes, if a check counted both."""
    loss = results.claims.get("loss")
    for check in (*([] if loss is None else [loss]), *_broken(results).values()):
        if check.evidence.get("lost") and check.evidence.get("acknowledged"):
            return check.evidence["lost"], check.evidence["acknowledged"]
    return None


def _broken(results: Results) -> dict[str, Verdict]:
    return {n: each for n, each in results.claims.items() if each.judged and each.valid is False}


def _told(results: Results) -> Iterator[_Count]:
    loss = results.claims.get("loss")
    lost = loss is not None and loss.valid is False
    if loss is not None and lost:
        yield _Count(_capital(loss.why), of_losses=True)
    broken = _broken(results)
    if broken.keys() <= OF_DRIVERS:
        yield _Count(
            "The client library violated a guarantee; no violation was found in the database"
        )
    for claim in sorted(broken.values(), key=_worst):
        if not lost or "lost" not in claim.evidence:  # else it counts the same
            yield from _counted(claim)
    waited = results.claims.get("waited")
    if waited is not None and waited.valid is True:
        yield _Count(f"The guarantee of WAIT held: {waited.why}")


def _worst(claim: Verdict) -> int:
    """Return how bad the worst that a claim counts is; 0 is the worst."""
    return min((RANKS.index(type.rank) for type, _ in _by_type(claim)), default=len(RANKS))


def _by_type(claim: Verdict) -> list[tuple[ViolationType, int]]:
    """Return how many violations of each type a claim found. Earlier releases counted by kind."""
    if "violations_by_id" not in claim.evidence:
        return [(type_of(kind), n) for kind, n in claim.evidence.get("violations", {}).items()]
    kinds = {each["id"]: each["kind"] for each in claim.evidence["findings"]}
    counts = claim.evidence["violations_by_id"]
    return [(type_of(kinds.get(id, ""), id), count) for id, count in counts.items()]


def _away(results: Results) -> Iterator[str]:
    away = results.claims.get("availability")
    if away is not None and away.evidence.get("windows"):
        windows = away.evidence["windows"]
        longest = max(each["to"] - each["from"] for each in windows) / 1e9
        yield f"The longest outage, in which no operation succeeded, lasted {longest:.1f} s"


def _counted(claim: Verdict) -> Iterator[_Count]:
    evidence = claim.evidence
    if evidence.get("lost") and evidence.get("acknowledged"):
        lost, total = evidence["lost"], evidence["acknowledged"]
        yield _Count(f"{lost:,} of {total:,} acknowledged writes are lost", of_losses=True)
        return
    if evidence.get("terms"):
        lost = sum(term["writes"] for term in evidence["terms"])
        yield _Count(TYPES["application-write-lost"].counted(lost), of_losses=True)
        return
    if evidence.get("missing"):  # of counters
        least, total = evidence["missing"], evidence["acknowledged"]
        yield _Count(
            f"Acknowledged increments total {total:,}, but the final counter values are at least "
            f"{least:,} too low"
        )
    found = sorted(_by_type(claim), key=lambda its: (RANKS.index(its[0].rank), -its[1]))
    for type, count in found[:KINDS]:
        yield _Count(type.counted(count), of_losses=type.rank == "lost")
    if isinstance(evidence.get("wrong"), list) and evidence["wrong"]:  # of routes, the first ones
        count = len(evidence["wrong"])
        yield _Count(f"At least {count} {'reply was' if count == 1 else 'replies were'} wrong")
    if evidence.get("invalid_keys") and evidence.get("keys", 0) > 1:
        wrong, keys = evidence["invalid_keys"], evidence["keys"]
        yield _Count(f"Replies contradict each other on {wrong:,} of {keys:,} keys")


def _capital(sentence: str) -> str:
    return sentence[:1].upper() + sentence[1:]
