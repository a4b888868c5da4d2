"""Checks reads of keys with a TTL against the expiry times that the clocks allow.

A server expires a key by its own clock, at an instant that clients cannot observe. The invocation
and reply of the `set`, and the clock error, give an earliest and a latest expiry time. Only a read
outside that interval can contradict them. A fixed tolerance would miss small errors when clocks are
accurate, and cause false positives when they are not.

`ExpiryTimes` examines one or two reads at a time, so it can name the anomaly. `LinearizableExpiry`
treats the expiry as an operation, and searches for an order that explains all reads of a key
together.
"""

from collections.abc import Hashable, Sequence
from typing import Any

from msgspec.structs import replace

from harness.checkers.datatypes.expiry import (
    RELATIVE_TTL_NOTE,
    ClockErrors,
    Deadline,
    check_expiring,
    deadline_of,
    unknown_if_migrations_explain,
)
from harness.checkers.findings import (
    Findings,
    ended,
    seconds,
)
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import key_of, number_of, optional_number_of
from harness.models.register import Expiring
from harness.redis.known_bugs import RELATIVE_TTL
from harness.redis.version import Version
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count, format_duration_ms

EXPIRED_EARLY = TYPES["key-expired-early"]
STALE_READ = TYPES["expiring-key-stale-read"]
EXPIRED_LATE = TYPES["key-expired-late"]
KEY_REAPPEARED = TYPES["key-reappeared"]
KEY_NEVER_SET = TYPES["key-never-set"]
TTL_CHANGED = TYPES["ttl-changed"]
NS_PER_MS = 1_000_000
LONG_TTL_MS = 10_000  # longer TTLs are shown in seconds or minutes
MIN_EXPIRED_KEYS = 5  # a verdict needs this many keys that were seen to expire


class ExpiryTimes:
    """Checks that keys on the primary expire neither early nor late.

    The operations are:

    - `set`: Sets a key to its own name, once, with a TTL in ms.
    - `read`: Returns the value, or None.
    - `touch`: A write that changes nothing, and returns the same as `read`.
    - `left`: Returns the remaining TTL in ms, or None. It also counts as a read.

    The earliest expiry time is the invocation of the set, plus the TTL, minus the clock error. A
    read that completes before then must return the value, if it was invoked after the set was
    acknowledged or another read saw the value. A read must return None if it is invoked after the
    latest expiry time, or after another read saw that the key had expired. A remaining TTL must end
    between the earliest and the latest expiry time.
    """

    @unknown_if_migrations_explain
    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        clocks = ClockErrors(recorded)
        sets: dict[Hashable, Pair] = {}
        reads: dict[Hashable, list[Pair]] = {}
        ttl_queries: list[Pair] = []
        for p in recorded.primary_pairs:
            if p.invoke.f == "set":
                sets[key_of(p.invoke)] = p
            elif p.type == "ok":
                reads.setdefault(key_of(p.invoke), []).append(p)
                if p.invoke.f == "left":
                    ttl_queries.append(p)
        present = expired = read_before = read_after = 0
        for key, key_reads in reads.items():
            present += sum(_observed_value(p) is not None for p in key_reads)
            written = sets.get(key)
            for read in key_reads:
                self._check_value(key, written, read, findings)
            if written is not None and written.type != "fail":
                first_presence = _first_proof_of_existence(written, key_reads)
                reads_with_expiry = [
                    (p, _expiry_interval_for(p, written, clocks, first_presence)) for p in key_reads
                ]
                expired += self._check_expiry_times(written, reads_with_expiry, findings)
                read_before += any(
                    _observed_value(p) is not None and _end_time(p) < deadline.earliest
                    for p, deadline in reads_with_expiry
                )
                read_after += any(
                    _observed_value(p) is None and _is_after_expiry(p, deadline)
                    for p, deadline in reads_with_expiry
                )
        consistent: dict[Hashable, list[Pair]] = {}
        for p in ttl_queries:
            written = sets.get(key_of(p.invoke))
            if self._check_remaining_ttl(p, written, clocks, findings):
                consistent.setdefault(key_of(p.invoke), []).append(p)
        for key, key_reads in consistent.items():
            self._check_ttls_agree(sets[key], key_reads, clocks, findings)
        evidence: dict[str, Any] = {
            "keys": len(sets),
            "seen_present": present,
            "seen_absent": expired,
            "read_before_deadline": read_before,
            "read_after_deadline": read_after,
        }
        if findings:
            return findings.verdict(evidence, _relative_ttl_note(recorded, findings))
        if not present:
            why = (
                "no read found a key before it expired, so it is unknown whether keys last "
                "until their expiry time"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if expired < MIN_EXPIRED_KEYS:
            why = (
                f"only {format_count(expired, 'key was', 'keys were')} seen to "
                "expire, too few for a verdict"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if not read_before or not read_after:
            which = "before" if not read_before else "after"
            why = (
                "expiry could not be checked: the servers' clocks may have been so wrong that no "
                f"read is known to have happened {which} its key's expiry time"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"{expired:,} keys expired on time, and {format_count(present, 'read')} "
            "correctly found a key before its expiry"
        )
        return Verdict(valid=True, why=why, evidence=evidence, occasions=expired)

    @staticmethod
    def _check_remaining_ttl(
        query: Pair, written: Pair | None, clocks: ClockErrors, findings: Findings
    ) -> bool:
        """Report a remaining TTL that contradicts the key's `set`. Return whether it agrees."""
        assert query.done is not None
        key, left_ms = key_of(query.done), number_of(query.done)
        if left_ms is None or written is None or written.type == "fail":
            # The checks of ordinary reads already cover a missing key, and a key that was never
            # set.
            return False
        deadline = _expiry_interval_for(query, written, clocks, query)
        earliest, latest = _implied_expiry(query)
        if latest >= deadline.earliest and (deadline.latest is None or earliest <= deadline.latest):
            return True
        findings.report(
            TTL_CHANGED,
            [*_set_report_rows(written), (query, f"read a TTL of {left_ms} ms")],
            key=key,
            first=written,
            wrong=query,
            ttl=_format_ttl_and_time(written),
            later_ms=None,
        )
        return False

    @staticmethod
    def _check_ttls_agree(
        written: Pair, queries: Sequence[Pair], clocks: ClockErrors, findings: Findings
    ) -> None:
        """Report two remaining TTLs that imply different expiry times.

        Both may agree with the `set`, which spans an interval, but a key has only one expiry time.
        """
        late = max(queries, key=lambda p: _implied_expiry(p)[0])
        early = min(queries, key=lambda p: _implied_expiry(p)[1])
        apart = _implied_expiry(late)[0] - _implied_expiry(early)[1]
        if apart <= clocks.bound_between(
            written.invoke.time, max(_end_time(early), _end_time(late))
        ):
            return
        findings.report(
            TTL_CHANGED,
            [
                *_set_report_rows(written),
                (early, _describe_read(early)),
                (late, _describe_read(late)),
            ],
            key=key_of(written.invoke),
            first=early,
            wrong=late,
            later_ms=round(apart / NS_PER_MS),
        )

    @staticmethod
    def _check_value(key: Hashable, written: Pair | None, read: Pair, findings: Findings) -> None:
        value = _observed_value(read)
        assert read.done is not None
        if value is None:
            return
        if (
            value == key
            and written is not None
            and written.type != "fail"
            and (written.invoke.index < read.done.index)
        ):
            return
        findings.report(
            KEY_NEVER_SET,
            [*_set_report_rows(written), (read, _describe_read(read))],
            key=key,
            value=value,
            wrong=read,
            saw=_describe_read(read),
            failed=written is not None and written.type == "fail",
        )

    def _check_expiry_times(
        self, written: Pair, reads_with_expiry: Sequence[tuple[Pair, Deadline]], findings: Findings
    ) -> int:
        """Report reads that show an early or late expiry. Return 1 if the key was seen to expire.

        Args:
            reads_with_expiry: The reads of the key, each with the expiry interval that applies to
                that read.
        """
        reads = [read for read, _ in reads_with_expiry]
        existed = _first_proof_of_existence(written, reads)
        absent: Pair | None = None  # the first read to complete that saw the key expired
        for read, deadline in reads_with_expiry:
            assert read.done is not None
            if _observed_value(read) is not None:
                if _is_after_expiry(read, deadline):
                    _report_expiry_violation(
                        findings, EXPIRED_LATE, written, read, existed, deadline=deadline.latest
                    )
                continue
            # The key may not have been set yet, so its absence proves nothing.
            if existed is None or read.invoke.index < _end_index(existed):
                continue
            if read.done.time < deadline.earliest:
                # If a later read finds the key again, this read was stale and the key had not
                # expired.
                is_stale = any(
                    _observed_value(p) is not None and p.invoke.index > _end_index(read)
                    for p in reads
                )
                type = STALE_READ if is_stale else EXPIRED_EARLY
                _report_expiry_violation(
                    findings, type, written, read, existed, deadline=deadline.earliest
                )
            if absent is None or read.done.index < _end_index(absent):
                absent = read
        if absent is None:
            return 0
        for read in reads:
            if _observed_value(read) is not None and read.invoke.index > _end_index(absent):
                _report_expiry_violation(
                    findings, KEY_REAPPEARED, written, read, absent, absent=absent
                )
                break
        return 1


def _expiry_interval_for(
    read: Pair, written: Pair, clocks: ClockErrors, shown: Pair | None
) -> Deadline:
    """Return the interval in which a key expires, ignoring clock faults after `read`."""
    return deadline_of(written, number_of(written.invoke), clocks, shown, until=_end_time(read))


def _is_after_expiry(read: Pair, deadline: Deadline) -> bool:
    return deadline.latest is not None and read.invoke.time > deadline.latest


def _report_expiry_violation(
    findings: Findings,
    type: ViolationType,
    written: Pair,
    read: Pair,
    other: Pair | None,
    **fields: Any,
) -> None:
    """Report a violation. `other` is a further operation that the counterexample needs."""
    key = key_of(written.invoke)
    others = [] if other is None or other is written else [(other, _describe_read(other))]
    findings.report(
        type,
        [*_set_report_rows(written), *others, (read, _describe_read(read))],
        key=key,
        value=key,
        first=written,
        wrong=read,
        saw=_describe_read(read),
        ttl=_format_ttl_and_time(written),
        age_ms=(read.invoke.time - written.invoke.time) / NS_PER_MS,
        **fields,
    )


class LinearizableExpiry:
    """Checks that the sets, reads and expiries of each key are linearizable."""

    @unknown_if_migrations_explain
    def check(self, recorded: Recorded, /) -> Verdict:
        first: dict[Hashable, Pair] = {}  # the first read to complete that saw the value
        for p in recorded.primary_pairs:
            key = key_of(p.invoke)
            if _observed_value(p) is not None and (
                key not in first or _end_index(p) < _end_index(first[key])
            ):
                first[key] = p

        def time_to_live(p: Pair) -> list[tuple[Any, int]]:
            return [(None, number_of(p.invoke))] if p.invoke.f == "set" else []

        def shown_by(p: Pair) -> Pair | None:
            return first.get(key_of(p.invoke))

        return check_expiring(
            recorded,
            Expiring(),
            time_to_live,
            _as_register_op,
            shown_by=shown_by,
            lookups={"read", "touch", "left"},
        )


def _relative_ttl_note(recorded: Recorded, findings: Findings) -> str:
    """Return a note if the violations fit the relative TTLs that Redis replicated before 7.0."""
    version = Version.parse(recorded.record.target.version if recorded.record is not None else "")
    primaries = {p.done.node for p in recorded.primary_pairs if p.done is not None and p.done.node}
    explains = (
        findings.counts.keys() <= {EXPIRED_LATE, KEY_REAPPEARED, TTL_CHANGED} and len(primaries) > 1
    )
    return f"{RELATIVE_TTL_NOTE}: " if explains and RELATIVE_TTL.affects(version) else ""


def _as_register_op(op: Op) -> Op:
    """Map an operation to the register model: `set` to a write, all others to reads."""
    key, value = op.value
    if op.f == "set":
        return replace(op, f="write", value=[key, key])
    if op.f == "left":
        return replace(op, f="read", value=[key, None if value is None else key])
    if op.f == "touch":
        return replace(op, f="read")
    return op


def _implied_expiry(query: Pair) -> tuple[int, int]:
    """Return the earliest and the latest expiry time that a remaining TTL implies."""
    assert query.done is not None
    left_ms = number_of(query.done)
    # The TTL is reported in whole milliseconds, so allow for one more.
    return query.invoke.time + left_ms * NS_PER_MS, query.done.time + (left_ms + 1) * NS_PER_MS


def _observed_value(p: Pair) -> int | None:
    """Return the value that a read saw. A remaining TTL implies that the key exists."""
    if p.done is None or p.invoke.f == "set" or optional_number_of(p.done) is None:
        return None
    return key_of(p.done) if p.invoke.f == "left" else number_of(p.done)


def _describe_read(p: Pair) -> str:
    """Describe the result of a read."""
    value, is_ttl_query = _observed_value(p), p.invoke.f == "left"
    if p.invoke.f == "touch" and value is not None:
        return f"wrote to the key and found {value}"
    if value is None:
        return (
            "queried the TTL and found the key absent" if is_ttl_query else "found the key absent"
        )
    assert p.done is not None
    return f"read a TTL of {number_of(p.done)} ms" if is_ttl_query else f"read {value}"


def _end_index(p: Pair) -> int:
    assert p.done is not None
    return p.done.index


def _end_time(p: Pair) -> int:
    assert p.done is not None
    return p.done.time


def _first_proof_of_existence(written: Pair, reads: list[Pair]) -> Pair | None:
    """Return the first operation to complete that shows that the key existed."""
    showing = [p for p in reads if _observed_value(p) is not None]
    if written.type == "ok":
        showing.append(written)
    return min(showing, key=_end_index, default=None)


def _format_ttl_and_time(written: Pair) -> str:
    """Format a key's TTL and when it was set: `657 ms at 1.204 s`."""
    began, end = seconds(written.invoke.time), ended(written)
    return f"{_format_ttl(written)} " + (
        f"at {end}" if began == end else f"between {began} and {end}"
    )


def _format_ttl(written: Pair) -> str:
    """Format a key's TTL: `657 ms`, `18 min`."""
    ms = number_of(written.invoke)
    return f"{ms} ms" if ms < LONG_TTL_MS else format_duration_ms(ms)


def _set_report_rows(written: Pair | None) -> list[tuple[Pair, str]]:
    if written is None:
        return []
    key = key_of(written.invoke)
    return [(written, f"set key {key} to {key} with a TTL of {_format_ttl(written)}")]
