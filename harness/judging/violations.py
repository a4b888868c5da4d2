"""All violations of a checked run as records in one order, whichever checker found them.

A crash ranks first, because it often causes the others. Lost data follows, then a wrong reply, a
wrong order, and something late. Within a rank, the violation with the fewest operations comes
first, because it is the easiest to follow.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.accesses import is_transaction
from harness.checkers.durability.promotions import Promotions
from harness.checkers.findings import Finding, keys_of, nodes_of
from harness.checkers.linearizability.actions import action_text
from harness.checkers.linearizability.diagnosis import stored_diagnosis
from harness.checkers.linearizability.entry import Entry
from harness.checkers.witness import Diagnosis, Witness, diagnosis_of_anomaly, witnesses
from harness.history.columns import OPEN, freeze
from harness.history.operations import Pair
from harness.history.record import Results, Verdict, ViolationRecord
from harness.history.recorded import Recorded
from harness.judging.causes import was_ended
from harness.models.transactions import in_group
from harness.violations import RANKS, TYPES, Rank, ViolationType, type_of
from harness.violations.wording import node_of, render, subject

# The type that a stale read has instead if the run shows that the value is gone for good.
_LOST: Final = {
    "stale-read": "lost-write",
    "non-monotonic-read": "lost-write",
    "stale-removal": "lost-removal",
}
_AFTER_FAILOVER: Final = "a new or restarted primary lacks what was there before"  # a released kind


class Did(msgspec.Struct, frozen=True, kw_only=True):
    """An operation of a violation, by the index of its invocation, and what it did."""

    index: int
    what: str


class Violation(msgspec.Struct, frozen=True, kw_only=True):
    """A violation of a claim. See `ViolationRecord` and `Finding` for the fields that they have.

    Attributes:
        operations: The counterexample in order of time; empty if events show the violation.
        finding: What the evidence has of the violation, unless it has a `witness`.
    """

    claim: str
    id: str
    kind: str
    rank: Rank
    sentence: str
    cause: str = ""
    keys: Sequence[Any] = ()
    nodes: Sequence[str] = ()
    operations: Sequence[Did] = ()
    start_ns: int | None = None
    end_ns: int | None = None
    value: Any = None
    first: int | None = None
    wrong: int | None = None
    heading: str = ""
    summary: str = ""
    finding: Finding | None = None
    witness: Witness | None = None

    @property
    def type(self) -> ViolationType:
        return type_of(self.kind, self.id)

    @property
    def key(self) -> Any:
        """The key concerned; None unless there is exactly one."""
        return self.keys[0] if len(self.keys) == 1 else None

    def record(self) -> ViolationRecord:
        """Return the violation as results.json has it."""
        return ViolationRecord(
            claim=self.claim, id=self.id, kind=self.kind, cause=self.cause, keys=list(self.keys),
            nodes=list(self.nodes), operations=[each.index for each in self.operations],
            start_ns=self.start_ns, end_ns=self.end_ns, sentence=self.sentence,
        )  # fmt: skip


def violations(results: Results, recorded: Recorded) -> list[Violation]:
    """Return the violations that the claims of a run report, the most severe first. Of many of one
    type, a claim reports only some."""
    found = [
        _located(each, recorded)
        for name, claim in results.claims.items()
        if claim.valid is False and (claim.judged or _proves(name, results.claims))
        for each in _of_claim(name, claim, recorded)
    ]
    return sorted(found, key=_sort_key)


def with_diagnoses(claim: Verdict, found: Sequence[Violation]) -> Verdict:
    """Return a verdict whose witnesses have the types that their violations have in the run."""
    if "witnesses" not in claim.evidence:
        return claim
    diagnoses = {
        tuple(each.witness.operations): each.witness.diagnosis.as_json()
        for each in found
        if each.witness is not None and each.witness.diagnosis is not None
    }
    stored = [
        its | diagnoses.get(tuple(op["index"] for op in its.get("operations", ())), {})
        for its in claim.evidence["witnesses"]
    ]
    return replace(claim, evidence={**claim.evidence, "witnesses": stored})


def _sort_key(violation: Violation) -> tuple[int, bool, int, int]:
    """Return the rank, and how much there is to follow: operations, and the time between them."""
    # A sum alone does not show which increments it lacks.
    vague = not violation.operations or (
        violation.id == "increments-lost" and violation.value is None
    )
    span_ns = (violation.end_ns or 0) - (violation.start_ns or 0)
    return RANKS.index(violation.rank), vague, len(violation.operations), span_ns


def _located(violation: Violation, recorded: Recorded) -> Violation:
    """Return a violation with the nodes and the time span of its operations. If the checker did not
    name the operation whose reply is wrong, that is the last one."""
    pairs = [recorded.by_index[each.index] for each in violation.operations]
    times = [op.time for pair in pairs for op in (pair.invoke, pair.done) if op is not None]
    times += [time for time in (violation.start_ns, violation.end_ns) if time is not None]
    last = pairs[-1].invoke.index if pairs else None
    return replace(
        violation,
        keys=violation.keys or keys_of(pairs),
        nodes=list(dict.fromkeys([*violation.nodes, *nodes_of(pairs)])),
        start_ns=min(times, default=None),
        end_ns=max(times, default=None),
        wrong=last if violation.wrong is None else violation.wrong,
    )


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
        yield _of_finding(name, finding, has_losses="lost_writes" in evidence)
    for witness in shown:
        yield _of_witness(name, witness, witness.sentence or claim.why, recorded)
    if not claim.judged:
        for anomaly in evidence.get("anomalies", ()):
            yield _of_anomaly(name, anomaly, recorded)
    elif not findings and not shown:
        type = type_of(name)
        start, end = _longest_outage(evidence) if type.id == "availability" else (None, None)
        yield Violation(
            claim=name, id=type.id, kind=name, rank=type.rank, sentence=claim.why,
            heading=type.heading, start_ns=start, end_ns=end,
        )  # fmt: skip


def _longest_outage(evidence: Mapping[str, Any]) -> tuple[int | None, int | None]:
    """Return the longest time in which nothing succeeded. It is not known where one shard of
    several was unavailable."""
    windows = [(each["from"], each["to"]) for each in evidence.get("windows", ())]
    if not windows or "by_shard" in evidence:
        return None, None
    return max(windows, key=lambda window: window[1] - window[0])


def _of_finding(claim: str, finding: Finding, *, has_losses: bool) -> Violation:
    """`has_losses`: the claim lists lost writes, which ranks a type that the table lacks."""
    type = type_of(finding.kind, finding.id)
    return Violation(
        claim=claim, id=type.id, kind=finding.kind, sentence=finding.sentence,
        rank="lost" if has_losses and type.id not in TYPES else type.rank, cause=finding.cause,
        keys=finding.keys, nodes=finding.nodes, start_ns=finding.time_ns, value=finding.value,
        operations=[Did(index=r.index, what=r.what) for r in finding.rows if r.index is not None],
        first=finding.first, wrong=finding.wrong, heading=finding.heading, summary=finding.summary,
        finding=finding,
    )  # fmt: skip


def _of_witness(claim: str, witness: Witness, sentence: str, recorded: Recorded) -> Violation:
    told = {each["index"]: each.get("did") or _did(each) for each in witness.shown}
    did = [
        Did(index=index, what=told.get(index) or _recorded_as(recorded.by_index[index]))
        for index in witness.operations
    ]
    found = (
        witness.diagnosis
        or stored_diagnosis(witness, recorded)
        or Diagnosis(
            id="not-linearizable",
            keys=[] if witness.key is None else [witness.key],
            wrong=next((each["index"] for each in witness.shown if each.get("stuck")), None),
        )
    )
    found, kind = _in_the_run(found, recorded)
    witness = replace(witness, diagnosis=found)
    return replace(_diagnosed(claim, found, kind, sentence, did), witness=witness)


def _in_the_run(found: Diagnosis, recorded: Recorded) -> tuple[Diagnosis, str]:
    """Return a diagnosis with what only a run knows, and the released text of its kind.

    A checker sees only operations. A value that no later read returned is lost if one of the final
    reads lacks it, or a primary that was promoted or restarted since.
    """
    type = type_of("", found.id)
    if not type.missing or found.first is None or found.wrong is None:
        return found, TYPES["not-linearizable"].kind
    first, wrong = recorded.by_index[found.first], recorded.by_index[found.wrong]
    is_final = recorded.final_index is not None and found.wrong >= recorded.final_index
    after_failover = _is_after_failover(first, wrong, recorded)
    if found.id in _LOST and found.may_be_lost and (is_final or after_failover):
        type = TYPES[_LOST[found.id]]
        heading = render(type.heading, {"on": subject("key", found.keys)})
        found = replace(found, id=type.id, heading=heading)
    if type.id in ("lost-removal", "stale-removal") or (is_final and type.id == "lost-write"):
        return found, type.kind
    stale = TYPES["non-monotonic-read" if found.was_read else "stale-read"]
    return found, _AFTER_FAILOVER if after_failover else stale.kind


def _is_after_failover(first: Pair, wrong: Pair, recorded: Recorded) -> bool:
    """Return whether the node that answered last became the primary after the first operation."""
    before, after = node_of(first), node_of(wrong)
    if before is None or after is None or not recorded.on_primary(wrong):
        return False
    if before == after and was_ended(recorded, after, first.invoke.time, wrong.invoke.time):
        return True  # it may have been back before anybody saw that it was down
    terms = Promotions(recorded).between(before, first.invoke.time, wrong.invoke.time)
    return any(node == after for _, node in terms)


def _of_anomaly(claim: str, anomaly: Mapping[str, Any], recorded: Recorded) -> Violation:
    """Return what the evidence on isolation has of an anomaly; earlier releases named no
    operations."""
    pairs = [recorded.by_index[index] for index in anomaly.get("operations", ())]
    did = [Did(index=pair.invoke.index, what=_recorded_as(pair)) for pair in pairs]
    keys = [] if anomaly.get("key") is None else [anomaly["key"]]
    found = diagnosis_of_anomaly(anomaly["name"], keys)
    return _diagnosed(claim, found, anomaly["name"], anomaly["why"], did)


def _diagnosed(
    claim: str, found: Diagnosis, kind: str, sentence: str, operations: Sequence[Did]
) -> Violation:
    return Violation(
        claim=claim, id=found.id, kind=kind, rank=type_of(kind, found.id).rank, sentence=sentence,
        keys=found.keys, operations=operations, value=found.value, first=found.first,
        wrong=found.wrong, heading=found.heading, summary=found.summary,
    )  # fmt: skip


def _recorded_as(pair: Pair) -> str:
    """Return what an operation did. A transaction may have the group of its keys before it."""
    value = pair.value
    if isinstance(value, list) and len(value) == 2 and not is_transaction(value):
        value = in_group(*value)
    return _did(
        {"f": pair.invoke.f, "value": value, "outcome": pair.type, "index": pair.invoke.index}
    )


def _did(shown: Mapping[str, Any]) -> str:
    """Return what an operation did, given as in the evidence of a witness: `wrote 3`."""
    known = shown["outcome"] == "ok"
    value = freeze(shown["value"])
    return action_text(Entry(shown["f"], value, known, shown["index"], OPEN))
