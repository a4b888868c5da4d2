"""Traces the fields in which two copies of a hash differ to commands of the workload `commands`.

The workload gives fields short TTLs only in keys whose replies it does not check, so these bugs
show only in comparisons of data.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from harness.campaigns.clues import FailureFacts

_ATOM: Final = r'"(?:[^"\\]|\\.)*"|[^ ,\[\]"\\]+'
_FIELD_AND_VALUE: Final = re.compile(rf"\[({_ATOM}), ({_ATOM})\]")
_EXPIRE: Final = {"HEXPIRE": "EX", "HPEXPIRE": "PX", "HEXPIREAT": "EXAT", "HPEXPIREAT": "PXAT"}
_CHANGED, _ABSENT = 1, -2  # the replies of HPERSIST and HEXPIRE for a field


class _Write(NamedTuple):
    """A command that may have been executed.

    Attributes:
        reply: None if the outcome is unknown.
        sent_ms, replied_ms: By the server's clock. Without a reply, the latter is infinite.
    """

    args: Sequence[str]
    reply: object
    node: str | None
    sent_ms: float
    replied_ms: float

    @property
    def options(self) -> Sequence[str]:
        return self.args[2 : self.args.index("FIELDS")] if "FIELDS" in self.args else ()

    @property
    def fields(self) -> Sequence[str]:
        first = len(self.options) + 4 if "FIELDS" in self.args else 2
        return self.args[first :: 2 if self.args[0] in ("HSET", "HMSET", "HSETEX") else 1]

    def may_have_replied(self, field: str, code: int) -> bool:
        if isinstance(self.reply, list | tuple):
            return (field, code) in zip(self.fields, self.reply, strict=False)
        return self.reply is None and field in self.fields

    def expires_within(self, field: str, since_ms: float, until_ms: float) -> bool:
        """Return whether the command may have given a field an expiry time in an interval."""
        options = " ".join([_EXPIRE.get(self.args[0], ""), *self.options])
        found = re.search(r"\b([EP])X(AT)? (\d+)", options)
        if found is None or field not in self.fields:
            return False
        if self.args[0] in _EXPIRE and not self.may_have_replied(field, _CHANGED):
            return False
        ms = int(found[3]) * (1000 if found[1] == "E" else 1)
        earliest, latest = (ms, ms) if found[2] else (self.sent_ms + ms, self.replied_ms + ms)
        return earliest <= until_ms and latest >= since_ms

    def replaces(self, field: str) -> bool:
        """Return whether the command has made a field equal in all copies."""
        if self.args[0] == "HSETEX":
            is_executed = self.reply == 1 and "KEEPTTL" not in self.options
        else:
            is_executed = self.args[0] in ("HSET", "HMSET") and self.reply is not None
        return is_executed and field in self.fields

    def deletes(self, field: str) -> bool:
        return self.args[0] in ("HDEL", "HGETDEL") and bool(self.reply) and field in self.fields


class _Difference(NamedTuple):
    """The fields that only one side of a comparison has, and the earlier writes to their key."""

    only_in_original: set[str]
    only_in_copy: set[str]
    writes: list[_Write]
    time_ms: float


def fields_in(description: str) -> dict[str, str]:
    """Return the fields and values of a hash as a `Mismatch` describes it."""
    return dict(_FIELD_AND_VALUE.findall(description))


def lacks_persisted_fields(failure: FailureFacts) -> bool:
    """Return whether each differing field is missing although HPERSIST has removed a short TTL."""
    if (found := _difference(failure)) is None:
        return False

    def persisted(field: str) -> Iterator[_Write]:
        for write in found.writes:
            if write.args[0] == "HPERSIST" and write.may_have_replied(field, _CHANGED):
                earlier = (w for w in found.writes if w.sent_ms <= write.replied_ms)
                later = (w for w in found.writes if w.sent_ms > write.replied_ms)
                if any(
                    w.expires_within(field, write.sent_ms, found.time_ms) for w in earlier
                ) and not any(w.replaces(field) or w.deletes(field) for w in later):
                    yield write

    # After a failover, the primary may be the node that applied HPERSIST late.
    primary = failure.nodes[-1] if failure.check == "copies" else None
    return all(any(persisted(field)) for field in found.only_in_original) and all(
        primary and any(write.node not in (primary, None) for write in persisted(field))
        for field in found.only_in_copy
    )


def has_revived_fields(failure: FailureFacts) -> bool:
    """Return whether each differing field is in the copy although a command found it expired.

    The command must have changed another field, because it is not propagated otherwise.
    """
    if (found := _difference(failure)) is None or found.only_in_original:
        return False

    def revives(write: _Write, field: str) -> bool:
        return (
            write.args[0] in ("HPERSIST", *_EXPIRE)
            and write.may_have_replied(field, _ABSENT)
            and any(write.may_have_replied(other, _CHANGED) for other in {*write.fields} - {field})
            and any(w.expires_within(field, 0, write.replied_ms) for w in found.writes)
            and not any(w.sent_ms > write.replied_ms and w.replaces(field) for w in found.writes)
        )

    return all(any(revives(w, field) for w in found.writes) for field in found.only_in_copy)


def _difference(failure: FailureFacts) -> _Difference | None:
    """Return None unless two hashes differ, and only in the presence of fields."""
    found = failure.mismatch
    if failure.workload != "commands" or found is None or failure.start_ns is None:
        return None
    if found.type != "hash" or found.aspect not in ("existence", "value"):
        return None
    if "(sha256 " in found.expected + found.actual:  # an excerpt may hide further differences
        return None
    original, copy = fields_in(found.expected), fields_in(found.actual)
    if original == copy or any(original[each] != copy[each] for each in original.keys() & copy):
        return None
    writes, time_ms = [], 0.0
    for pair in failure.history:
        if pair.invoke.f != "write" or pair.type == "fail" or pair.invoke.time > failure.start_ns:
            continue
        args, reply, *times = pair.outcome.value[1]
        if times and found.key in args[1:2]:
            replied_ms = times[1] or float("inf")
            writes.append(_Write(args, reply, pair.outcome.node, times[0], replied_ms))
            time_ms = times[0] + (failure.start_ns - pair.invoke.time) / 1e6
    return _Difference(original.keys() - copy, copy.keys() - original, writes, time_ms)
