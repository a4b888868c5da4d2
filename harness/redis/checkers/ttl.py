"""Keys that expire: every read against the deadlines that the clocks allow.

A server deletes a key when its own clock says so, and nobody else knows that instant. What is known
is when the set was called and answered, and by how much clocks may err: so there is an earliest and
a latest deadline, and only reads outside of both can contradict them. A fixed tolerance would hide
small errors of good clocks, and accuse bad ones.

`TimesToLive` looks at one read at a time, or at two, and can say what is wrong with it.
`LinearizableExpiry` takes the expiry as an operation of its own, of which the time is open, and
asks whether some order explains all reads of a key together.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Sequence
from typing import Any

from msgspec.structs import replace

from harness.checkers.datatypes.expiry import (
    RELATIVE,
    ClockErrors,
    Deadline,
    check_expiring,
    deadline_of,
)
from harness.checkers.findings import (
    Findings,
    ended,
    seconds,
)
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted, lasting
from harness.models.register import Expiring
from harness.violations import TYPES, ViolationType

EARLY = TYPES["key-expired-early"]
STALE = TYPES["expiring-key-stale-read"]
LATE = TYPES["key-expired-late"]
BACK = TYPES["key-reappeared"]
WRONG = TYPES["key-never-set"]
MOVED = TYPES["ttl-changed"]
MS = 1_000_000  # in nanoseconds
LONG_MS = 10_000  # from here on, a time to live is told in seconds or minutes
EXPIRED_MIN = 5  # keys that must be seen absent after they were present


class TimesToLive:
    """Checks `set` of a key to its own name (once, with its time to live in ms), `read` of its
    value or None, `touch`, a write that changes nothing and returns the same, and `left`, the time
    in ms that is left to it, or None, on the primary.

    A read that is invoked after the set was acknowledged, or after another read saw the value,
    returns the value if it ends before the earliest deadline: the call of the set, plus the time to
    live, less the clock error. A read that is invoked after the latest deadline returns None, and
    so does one that is invoked after another read found the key absent after it had existed. The
    time that is left ends between the earliest and the latest deadline, and tells that the key is
    there, or absent, as a read does.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        clocks = ClockErrors(recorded)
        sets: dict[Hashable, Pair] = {}
        reads: dict[Hashable, list[Pair]] = {}
        asked: list[Pair] = []
        for p in recorded.primary_pairs:
            if p.invoke.f == "set":
                sets[p.invoke.value[0]] = p
            elif p.type == "ok":
                reads.setdefault(p.invoke.value[0], []).append(p)
                if p.invoke.f == "left":
                    asked.append(p)
        present = expired = in_time = after_all = 0
        for key, of_key in reads.items():
            present += sum(_value(p) is not None for p in of_key)
            written = sets.get(key)
            for read in of_key:
                self._check_value(key, written, read, findings)
            if written is not None and written.type != "fail":
                first = _first_presence(written, of_key)
                timed = [(p, _deadline_for(p, written, clocks, first)) for p in of_key]
                expired += self._check_times(written, timed, findings)
                in_time += any(
                    _value(p) is not None and _end_time(p) < deadline.earliest
                    for p, deadline in timed
                )
                after_all += any(
                    _value(p) is None and _is_after(p, deadline) for p, deadline in timed
                )
        told: dict[Hashable, list[Pair]] = {}
        for p in asked:
            written = sets.get(p.invoke.value[0])
            if self._check_left(p, written, clocks, findings):
                told.setdefault(p.invoke.value[0], []).append(p)
        for key, of_key in told.items():
            self._check_together(sets[key], of_key, clocks, findings)
        evidence: dict[str, Any] = {"keys": len(sets), "seen_present": present,
                                    "seen_absent": expired, "read_before_deadline": in_time,
                                    "read_after_deadline": after_all}  # fmt: skip
        if findings:
            return findings.verdict(evidence, _known(recorded, findings))
        if not present:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "no read found a key before it expired, so it is unknown whether keys last "
                    "until their expiry time"
                ),
                evidence=evidence,
            )
        if expired < EXPIRED_MIN:
            why = (
                f"only {counted(expired, 'key was', 'keys were')} seen to expire, too few for a "
                "verdict"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if not in_time or not after_all:
            which = "before" if not in_time else "after"
            why = (
                "expiry could not be checked: the servers' clocks may have been so wrong that no "
                f"read is known to have happened {which} its key's expiry time"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        why = (
            f"{expired:,} keys expired on time, and {counted(present, 'read')} correctly found a "
            "key before its expiry"
        )
        return Verdict(valid=True, why=why, evidence=evidence)

    @staticmethod
    def _check_left(
        asked: Pair, written: Pair | None, clocks: ClockErrors, findings: Findings
    ) -> bool:
        """Report the time that is left to a key if it leads to another deadline than its set;
        return whether it may lead to the same one."""
        assert asked.done is not None
        key, left_ms = asked.done.value
        if left_ms is None or written is None or written.type == "fail":
            return False  # it was checked as a read
        deadline = _deadline_for(asked, written, clocks, asked)
        earliest, latest = _told_deadline(asked)
        if latest >= deadline.earliest and (deadline.latest is None or earliest <= deadline.latest):
            return True
        findings.report(
            MOVED, [*_set_row(written), (asked, f"read a TTL of {left_ms} ms")], key=key,
            first=written, wrong=asked, ttl=_ttl(written), later_ms=None,
        )  # fmt: skip
        return False

    @staticmethod
    def _check_together(
        written: Pair, asked: Sequence[Pair], clocks: ClockErrors, findings: Findings
    ) -> None:
        """Report two answers that lead to different deadlines, though the set may have either: it
        took a while, and has one."""
        late = max(asked, key=lambda p: _told_deadline(p)[0])
        early = min(asked, key=lambda p: _told_deadline(p)[1])
        apart = _told_deadline(late)[0] - _told_deadline(early)[1]
        if apart <= clocks.between(written.invoke.time, max(_end_time(early), _end_time(late))):
            return
        findings.report(
            MOVED, [*_set_row(written), (early, _saw(early)), (late, _saw(late))],
            key=written.invoke.value[0], first=early, wrong=late, later_ms=round(apart / MS),
        )  # fmt: skip

    @staticmethod
    def _check_value(key: Hashable, written: Pair | None, read: Pair, findings: Findings) -> None:
        value = _value(read)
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
            WRONG, [*_set_row(written), (read, _saw(read))], key=key, value=value, wrong=read,
            saw=_saw(read), failed=written is not None and written.type == "fail",
        )  # fmt: skip

    def _check_times(
        self, written: Pair, timed: Sequence[tuple[Pair, Deadline]], findings: Findings
    ) -> int:
        """Report reads at the wrong time; return 1 if the key was seen absent after it existed.
        `timed`: the reads, each with the deadline that applies to it."""
        reads = [read for read, _ in timed]
        existed = _first_presence(written, reads)
        absent: Pair | None = None  # the first read to end that found it absent after it existed
        for read, deadline in timed:
            assert read.done is not None
            if _value(read) is not None:
                if _is_after(read, deadline):
                    _report(findings, LATE, written, read, existed, deadline=deadline.latest)
                continue
            if existed is None or read.invoke.index < _end(existed):
                continue
            if read.done.time < deadline.earliest:
                is_stale = any(_value(p) is not None and p.invoke.index > _end(read) for p in reads)
                type = STALE if is_stale else EARLY
                _report(findings, type, written, read, existed, deadline=deadline.earliest)
            if absent is None or read.done.index < _end(absent):
                absent = read
        if absent is None:
            return 0
        for read in reads:
            if _value(read) is not None and read.invoke.index > _end(absent):
                _report(findings, BACK, written, read, absent, absent=absent)
                break
        return 1


def _deadline_for(read: Pair, written: Pair, clocks: ClockErrors, shown: Pair | None) -> Deadline:
    """Return the deadline that applies to a read. A clock fault that began after the read had ended
    cannot have affected it."""
    return deadline_of(written, written.invoke.value[1], clocks, shown, until=_end_time(read))


def _is_after(read: Pair, deadline: Deadline) -> bool:
    return deadline.latest is not None and read.invoke.time > deadline.latest


def _report(
    findings: Findings,
    type: ViolationType,
    written: Pair,
    read: Pair,
    other: Pair | None,
    **fields: Any,
) -> None:
    """`other`: another operation that the proof needs."""
    key = written.invoke.value[0]
    others = [] if other is None or other is written else [(other, _saw(other))]
    findings.report(
        type, [*_set_row(written), *others, (read, _saw(read))], key=key, value=key, first=written,
        wrong=read, saw=_saw(read), ttl=_ttl(written),
        age_ms=(read.invoke.time - written.invoke.time) / MS, **fields,
    )  # fmt: skip


class LinearizableExpiry:
    """The claim that sets, reads and expiries of each key are linearizable."""

    def check(self, recorded: Recorded, /) -> Verdict:
        first: dict[Hashable, Pair] = {}  # of the reads that saw a value, the first to end
        for p in recorded.primary_pairs:
            key = p.invoke.value[0]
            if _value(p) is not None and (key not in first or _end(p) < _end(first[key])):
                first[key] = p

        def time_to_live(p: Pair) -> list[tuple[Any, int]]:
            return [(None, p.invoke.value[1])] if p.invoke.f == "set" else []

        def shown_by(p: Pair) -> Pair | None:
            return first.get(p.invoke.value[0])

        return check_expiring(recorded, Expiring(), time_to_live, _of_register, shown_by=shown_by)


def _known(recorded: Recorded, findings: Findings) -> str:
    """Return what is known of the server's version, if keys lived too long after a failover."""
    version = recorded.record.target.version if recorded.record is not None else ""
    primaries = {p.done.node for p in recorded.primary_pairs if p.done is not None and p.done.node}
    explains = findings.counts.keys() <= {LATE, BACK, MOVED} and len(primaries) > 1
    return f"{RELATIVE}: " if explains and re.match(r"Redis [0-6]\.", version) else ""


def _of_register(op: Op) -> Op:
    """Return a set as a write of the key's own name, and a question for the time that is left as a
    read of it."""
    key, value = op.value
    if op.f == "set":
        return replace(op, f="write", value=[key, key])
    if op.f == "left":
        return replace(op, f="read", value=[key, None if value is None else key])
    if op.f == "touch":
        return replace(op, f="read")
    return op


def _told_deadline(asked: Pair) -> tuple[int, int]:
    """Return the earliest and the latest deadline that an answered time to live leads to."""
    assert asked.done is not None
    left_ms = asked.done.value[1]
    return asked.invoke.time + left_ms * MS, asked.done.time + (left_ms + 1) * MS


def _value(p: Pair) -> Any:
    """Return the value that a read saw. A key that has some time left is there."""
    if p.done is None or p.invoke.f == "set" or p.done.value[1] is None:
        return None
    return p.done.value[0] if p.invoke.f == "left" else p.done.value[1]


def _saw(p: Pair) -> str:
    """Return what a read told, in words."""
    value, asked = _value(p), p.invoke.f == "left"
    if p.invoke.f == "touch" and value is not None:
        return f"wrote to the key and found {value}"
    if value is None:
        return "queried the TTL and found the key absent" if asked else "found the key absent"
    assert p.done is not None
    return f"read a TTL of {p.done.value[1]} ms" if asked else f"read {value}"


def _end(p: Pair) -> int:
    assert p.done is not None
    return p.done.index


def _end_time(p: Pair) -> int:
    assert p.done is not None
    return p.done.time


def _first_presence(written: Pair, reads: list[Pair]) -> Pair | None:
    """Return the first operation to end that shows that the key existed."""
    showing = [p for p in reads if _value(p) is not None]
    if written.type == "ok":
        showing.append(written)
    return min(showing, key=_end, default=None)


def _ttl(written: Pair) -> str:
    """Return for how long a key was set, and when: `657 ms at 1.204 s`."""
    began, end = seconds(written.invoke.time), ended(written)
    return f"{_lease(written)} " + (f"at {end}" if began == end else f"between {began} and {end}")


def _lease(written: Pair) -> str:
    """Return for how long a key was set: `657 ms`, `18 min`."""
    ms = written.invoke.value[1]
    return f"{ms} ms" if ms < LONG_MS else lasting(ms)


def _set_row(written: Pair | None) -> list[tuple[Pair, str]]:
    if written is None:
        return []
    key = written.invoke.value[0]
    return [(written, f"set key {key} to {key} with a TTL of {_lease(written)}")]
