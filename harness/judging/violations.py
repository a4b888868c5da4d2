"""All violations of a judged run in one order, whoever found them: the worst first.

Lost data is worse than a wrong answer, that is worse than a wrong order, and that is worse than
something that came late. Among those of a rank, the one with the fewest operations is the easiest
to follow.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, get_args

import msgspec

from harness.checkers.claims import counter
from harness.checkers.claims.findings import Finding
from harness.checkers.linearizability.actions import action_text
from harness.checkers.linearizability.entry import Entry
from harness.checkers.witness import Witness, witnesses
from harness.history.columns import OPEN, freeze
from harness.history.operations import Pair
from harness.history.record import Results, Verdict
from harness.history.recorded import Recorded
from harness.judging import kinds
from harness.judging.kinds import Rank
from harness.judging.missed import is_transaction
from harness.models.transactions import in_group

RANKS: Final[Sequence[Rank]] = get_args(Rank)  # the worst first


class Did(msgspec.Struct, frozen=True, kw_only=True):
    """An operation of a violation, by the index of its invocation, and what it did."""

    index: int
    what: str


class Violation(msgspec.Struct, frozen=True, kw_only=True):
    """A violation of a claim. `kind`: what all of its kind have in common; the name of the claim,
    if that tells a reason alone. `key`: that it is about, if one. `operations`: that show it, in
    order of time; there are none where events do. `finding` or `witness`: what the evidence of the
    claim has of it, if anything."""

    claim: str
    kind: str
    rank: Rank
    key: Any = None
    operations: Sequence[Did] = ()
    sentence: str
    finding: Finding | None = None
    witness: Witness | None = None


def violations(results: Results, recorded: Recorded) -> list[Violation]:
    """Return the violations that the claims of a run tell, the worst first. Of many alike, claims
    tell a few."""
    found = [
        each
        for name, claim in results.claims.items()
        if claim.valid is False and (claim.judged or _proves(name, results.claims))
        for each in _of_claim(name, claim, recorded)
    ]
    return sorted(found, key=lambda each: _place(each, recorded))


def wrong_one(violation: Violation, recorded: Recorded) -> int | None:
    """Return the operation whose answer is wrong, by the index of its invocation: the one that no
    order explains, or else the last one. None without operations."""
    every = [each.index for each in violation.operations]
    if violation.witness is not None:
        found = [each["index"] for each in violation.witness.shown if each.get("stuck")]
    else:
        fs = kinds.ANSWERED.get(violation.claim, ())
        found = [index for index in every if recorded.by_index[index].invoke.f in fs]
    return (found or every)[-1] if every else None


def _place(violation: Violation, recorded: Recorded) -> tuple[int, bool, int, int]:
    """Return the rank, and how much there is to follow: operations, and the time between them."""
    its = [recorded.by_index[each.index].invoke.time for each in violation.operations]
    # A sum alone does not show which increments it lacks.
    untold = not its or (violation.kind == counter.LOW and len(its) == 1)
    return RANKS.index(violation.rank), untold, len(its), max(its, default=0) - min(its, default=0)


def _proves(name: str, claims: Mapping[str, Verdict]) -> bool:
    """Return whether what a measurement found breaks a judged claim, too: transactions that are not
    isolated are not linearizable."""
    whole = claims.get("linearizable")
    return name == "isolation" and whole is not None and whole.judged and whole.valid is False


def _of_claim(name: str, claim: Verdict, recorded: Recorded) -> Iterator[Violation]:
    evidence = claim.evidence
    findings = msgspec.convert(evidence.get("findings", ()), list[Finding])
    shown = [witness for witness in witnesses(evidence) if witness.operations]
    for finding in findings:
        yield _of_finding(name, finding, recorded)
    for witness in shown:
        yield _of_witness(name, witness, recorded)
    if not claim.judged:
        for anomaly in evidence.get("anomalies", ()):
            yield _of_anomaly(name, anomaly, recorded)
    elif not findings and not shown:
        yield Violation(claim=name, kind=name, rank=kinds.rank(name), sentence=claim.why)


def _of_finding(claim: str, finding: Finding, recorded: Recorded) -> Violation:
    did = [Did(index=row.index, what=row.what) for row in finding.rows if row.index is not None]
    return Violation(
        claim=claim, kind=finding.kind, rank=kinds.rank(finding.kind), key=_key(did, recorded),
        operations=did, sentence=finding.sentence, finding=finding,
    )  # fmt: skip


def _of_witness(claim: str, witness: Witness, recorded: Recorded) -> Violation:
    told = {each["index"]: _did(each) for each in witness.shown}
    did = [
        Did(index=index, what=told.get(index) or _recorded_as(recorded.by_index[index]))
        for index in witness.operations
    ]
    kind = kinds.of_witness(witness, recorded)
    return Violation(
        claim=claim, kind=kind, rank=kinds.rank(kind), key=witness.key, operations=did,
        sentence=witness.sentence, witness=witness,
    )  # fmt: skip


def _of_anomaly(claim: str, anomaly: Mapping[str, Any], recorded: Recorded) -> Violation:
    """Return what the evidence on isolation has of an anomaly; earlier releases named no
    operations."""
    pairs = [recorded.by_index[index] for index in anomaly.get("operations", ())]
    kind = anomaly["name"]
    return Violation(
        claim=claim, kind=kind, rank=kinds.rank(kind), key=anomaly.get("key"),
        operations=[Did(index=pair.invoke.index, what=_recorded_as(pair)) for pair in pairs],
        sentence=anomaly["why"],
    )  # fmt: skip


def _key(did: Sequence[Did], recorded: Recorded) -> Any:
    """Return the key that all operations of a violation are on, None if they have none."""
    values = [recorded.by_index[each.index].invoke.value for each in did]
    keys = {freeze(value[0]) if isinstance(value, list) and value else None for value in values}
    return keys.pop() if len(keys) == 1 else None


def _recorded_as(pair: Pair) -> str:
    """Return what a transaction did. Its value may have the group of its keys before the steps."""
    value = pair.value if is_transaction(pair.value) else in_group(*pair.value)
    return _did(
        {"f": pair.invoke.f, "value": value, "outcome": pair.type, "index": pair.invoke.index}
    )


def _did(shown: Mapping[str, Any]) -> str:
    """Return what an operation did, given as in the evidence of a witness: `wrote 3`."""
    known = shown["outcome"] == "ok"
    value = freeze(shown["value"])
    return action_text(Entry(shown["f"], value, known, shown["index"], OPEN))
