"""Checkers for locks with leases: fencing tokens, mutual exclusion and linearizability."""

from collections.abc import Hashable, Iterator
from itertools import pairwise
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.datatypes.expiry import (
    ClockErrors,
    check_expiring,
    deadline_of,
    unknown_if_migrations_explain,
)
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import acquisition_of, key_of, number_of
from harness.models.lease import IncreasingLease, Lease
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

TOKEN_NOT_INCREASING = TYPES["token-not-increasing"]
TOKEN_GRANTED_TWICE = TYPES["token-granted-twice"]
GRANT_FORGOTTEN = TYPES["grant-forgotten"]
LOCK_HELD_TWICE = TYPES["lock-held-twice"]


NO_GRANTS_TO_COMPARE: Final = (
    "no lock was acquired more than once, so there were no grants to compare"
)


class Grant(NamedTuple):
    """A successful acquisition of a lock.

    Attributes:
        call: The history index of the invocation.
        ret: The history index of the completion.
        token: The fencing token.
    """

    call: int
    ret: int
    token: int
    owner: int
    pair: Pair

    def row(self) -> tuple[Pair, str]:
        return self.pair, f"acquire by owner {self.owner}: granted, token {self.token}"


def grants_of(recorded: Recorded) -> dict[Hashable, list[Grant]]:
    """Return the acknowledged grants of each lock, in order of invocation."""
    grants: dict[Hashable, list[Grant]] = {}
    for p in recorded.primary_pairs:
        if p.invoke.f == "acquire" and p.type == "ok" and p.done is not None:
            lock, (owner, token) = key_of(p.done), acquisition_of(p.done)
            if token is not None:
                grants.setdefault(lock, []).append(
                    Grant(p.invoke.index, p.done.index, token, owner, p)
                )
    return grants


def _report_conflicting_grants(
    findings: Findings,
    type: ViolationType,
    lock: Hashable,
    first: Grant,
    wrong: Grant,
    **fields: Any,
) -> None:
    rows = [first.row(), wrong.row()]
    findings.report(type, rows, key=lock, first=first.pair, wrong=wrong.pair, **fields)


class FencingTokens:
    """Checks that fencing tokens increase with every grant of a lock.

    An `acquire` completes with (owner, token or None), and a `read` returns the last token. A grant
    that returned before another was invoked must have the smaller token. No token is granted twice,
    and no grant has a larger token than the final read.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        final = recorded.final_values
        reads: dict[Hashable, Pair] = {
            key_of(p.invoke): p
            for p in recorded.primary_pairs
            if p.invoke.f == "read" and p.type == "ok"
        }
        findings = Findings(recorded)
        grants = grants_of(recorded)
        for lock, lock_grants in grants.items():
            self._check_token_order(lock, lock_grants, findings)
            highest = max(lock_grants, key=lambda g: g.token)
            if final is not None and lock in final and final[lock] < highest.token:
                rows = [highest.row(), (reads[lock], f"read the last token, {final[lock]}")]
                findings.report(
                    GRANT_FORGOTTEN,
                    rows,
                    key=lock,
                    first=highest.pair,
                    wrong=reads[lock],
                    last=final[lock],
                )
        count = sum(map(len, grants.values()))
        evidence: dict[str, Any] = {"grants": count}
        if findings:
            return findings.verdict(evidence, f"in {format_count(count, 'lock grant')}, ")
        if final is None:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "the run has no final reads, so it is unknown whether the last fencing tokens "
                    "were retained"
                ),
                evidence=evidence,
                reasons=(Reason.NO_FINAL_READS,),
            )
        if not any(len(lock_grants) > 1 for lock_grants in grants.values()):
            why = NO_GRANTS_TO_COMPARE
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if any(lock not in final for lock in grants):
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "no final read succeeded for a lock, so it is unknown whether its last fencing "
                    "token was retained"
                ),
                evidence=evidence,
                reasons=(Reason.NO_FINAL_READS,),
            )
        why = f"fencing tokens increased monotonically across {count:,} lock grants"
        return Verdict(valid=True, why=why, evidence=evidence)

    @staticmethod
    def _check_token_order(lock: Hashable, grants: list[Grant], findings: Findings) -> None:
        by_ret = sorted(grants, key=lambda g: g.ret)
        before: Grant | None = None  # the highest grant that returned before this call
        i = 0
        tokens: dict[int, Grant] = {}
        for grant in sorted(grants, key=lambda g: g.call):
            while i < len(by_ret) and by_ret[i].ret < grant.call:
                if before is None or by_ret[i].token > before.token:
                    before = by_ret[i]
                i += 1
            if before is not None and before.token >= grant.token:
                _report_conflicting_grants(findings, TOKEN_NOT_INCREASING, lock, before, grant)
            elif grant.token in tokens:
                _report_conflicting_grants(
                    findings, TOKEN_GRANTED_TWICE, lock, tokens[grant.token], grant
                )
            tokens.setdefault(grant.token, grant)


class MutualExclusion:
    """Checks that a lock is not granted to another owner while a lease certainly holds.

    A lease certainly holds until its release is invoked, or until the invocation of the acquire
    plus the lease duration minus the clock error.
    """

    def __init__(self, lease_ms: int) -> None:
        self._lease_ms = lease_ms

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        clocks = ClockErrors(recorded)
        released: dict[tuple[Hashable, int], Pair] = {}
        for p in recorded.primary_pairs:
            if p.invoke.f == "release" and p.type != "fail":
                lock: Hashable = key_of(p.invoke)
                owner = number_of(p.invoke)
                released.setdefault((lock, owner), p)
        compared = 0
        grants = grants_of(recorded)
        for lock, lock_grants in grants.items():
            ends = [deadline_of(g.pair, self._lease_ms, clocks).earliest for g in lock_grants]

            def still_held(i: int, other: Grant) -> bool:
                """Return whether the lease of grant `i` certainly held when `other` was granted."""
                release = released.get((lock, lock_grants[i].owner))  # noqa: B023
                over = release is not None and release.invoke.index < other.ret
                done = other.pair.done
                return not over and done is not None and done.time < ends[i]  # noqa: B023

            for i, first in enumerate(lock_grants):
                for j in range(i + 1, len(lock_grants)):
                    second = lock_grants[j]
                    if second.pair.invoke.time >= ends[i]:
                        break
                    compared += 1
                    # Concurrent grants may have taken effect in either order, so they conflict only
                    # if each lease certainly held when the other was granted.
                    concurrent = second.call < first.ret
                    if still_held(i, second) and (not concurrent or still_held(j, first)):
                        _report_conflicting_grants(
                            findings, LOCK_HELD_TWICE, lock, first, second, lease_ms=self._lease_ms
                        )
                        break
        count = sum(map(len, grants.values()))
        evidence: dict[str, Any] = {"grants": count, "compared": compared}
        if findings:
            return findings.verdict(evidence, f"in {format_count(count, 'lock grant')}, ")
        certain = any(
            deadline_of(g.pair, self._lease_ms, clocks).earliest > g.pair.invoke.time
            for lock_grants in grants.values()
            for g in lock_grants
        )
        if not any(len(lock_grants) > 1 for lock_grants in grants.values()) or not certain:
            why = (
                NO_GRANTS_TO_COMPARE
                if certain or not count
                else (
                    "the servers' clocks may have been wrong by more than the duration of the "
                    "lock's lease, so mutual exclusion cannot be checked"
                )
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        return Verdict(
            valid=True,
            evidence=evidence,
            why=f"none of {count:,} lock grants overlapped another owner's lease",
        )


class LinearizableLeases:
    """Checks that the acquires, releases, reads and expiries of each lock are linearizable.

    Args:
        may_end_late: The TTL is only a lower bound. A consensus system needs a quorum to revoke a
            lease, and a new leader restarts every TTL, so no upper bound holds.
        consecutive: The tokens of a lock count its grants. Otherwise they need only increase.
    """

    def __init__(
        self, lease_ms: int, *, may_end_late: bool = False, consecutive: bool = True
    ) -> None:
        self._model = Lease() if consecutive else IncreasingLease()
        self._may_end_late = may_end_late
        self._lease_ms = lease_ms

    @unknown_if_migrations_explain
    def check(self, recorded: Recorded, /) -> Verdict:
        def lease_ttls(p: Pair) -> Iterator[tuple[Any, int]]:
            if p.invoke.f == "acquire":
                owner, token = acquisition_of(p)
                if token is not None or p.type == "info":
                    yield [owner, token], self._lease_ms

        verdict = check_expiring(
            recorded, self._model, lease_ttls, optional=self._may_end_late, lookups={"acquire"}
        )
        if not self._may_end_late or verdict.valid is not True:
            return verdict
        # Without an upper bound, a database that ignores TTLs is linearizable too.
        expired = _count_expired_leases(recorded)
        evidence = {**verdict.evidence, "expired": expired}
        if not expired:
            why = (
                f"no lease of {self._lease_ms:,} ms was observed to expire; if leases do expire, "
                "increase --time-limit"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"{verdict.why}; {format_count(expired, 'lease')} expired, none early (late expiry is "
            "allowed)"
        )
        return replace(verdict, why=why, evidence=evidence)


def _count_expired_leases(recorded: Recorded) -> int:
    """Count the grants that were followed by another grant before any release was invoked."""
    released = {
        tuple(p.invoke.value): p.invoke.index
        for p in reversed(recorded.primary_pairs)
        if p.invoke.f == "release" and p.type != "fail"
    }
    return sum(
        (lock, grant.owner) not in released or released[lock, grant.owner] > successor.ret
        for lock, grants in grants_of(recorded).items()
        for grant, successor in pairwise(sorted(grants, key=lambda g: g.token))
    )
