"""The state of a server, and the differences between a state and its copy.

A copy, such as a replica or a reloaded file, must have the same keys, types, values, expiry times,
field TTLs, stream metadata and function libraries. Encodings, idle times, access frequencies and
the cached count of a HyperLogLog are local to a server, and are not part of the state.
"""

import hashlib
import json
import re
from collections.abc import Container, Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec.structs import replace

FUNCTIONS_DB: Final = -1  # the pseudo database whose keys are the function libraries
FIELD_EXPIRY: Final = "field-expiry"
TTL_TOLERANCE_MS: Final = 1000  # between expiry times that are derived from PTTL
MAX_SHOWN_CHARS: Final = 300  # of one value in a report
CONTEXT_CHARS: Final = 30  # shown before the first character that differs
# The fields of XINFO and VINFO in which a correct copy may differ. All other fields are compared.
LOCAL_FIELDS: Final = {
    "radix-tree-keys": "depends on the node's settings, and on entries that were deleted",
    "radix-tree-nodes": "depends on the node's settings, and on entries that were deleted",
    "seen-time": "the node's own clock at a consumer's last attempt",
    "active-time": "the node's own clock at a consumer's last success",
    "idle": "the time since seen-time",
    "inactive": "the time since active-time",
    "pids-tracked": "also counts producers without records, until the node's timer removes them",
    "max-level": "each node builds the graph of a vector set at random",
    "vset-uid": "numbers the vector sets of one process",
    "hnsw-max-node-uid": "also counts elements that were deleted",
}
# Each node expires a stream's deduplication records by its own timer, and reports no expiry times.
EXPIRING_FIELDS: Final = ("iids-tracked",)
# These aspects restate a group's pending entries, so they differ whenever `pending` differs.
PENDING_SUMMARIES: Final = ("pel-count", "nacked-count", "consumer pel-count", "consumer pending")

# Names a part of a key, such as (field,) or (group, entry id). It is empty for the whole key.
Part = tuple[str, ...]


class KeyState(msgspec.Struct, frozen=True):
    """The state of a key or of a function library.

    Attributes:
        value: The value, normalized for comparison.
        deadline_ms: The expiry time as Unix time.
        metadata: The remaining state, by aspect and part. An aspect that the server does not
            report is absent.
    """

    type: str
    value: Any
    deadline_ms: int | None = None
    metadata: Mapping[str, Mapping[Part, Any]] = {}

    def is_expired(self, now_ms: int) -> bool:
        return self.deadline_ms is not None and self.deadline_ms <= now_ms


class ServerState(msgspec.Struct, frozen=True):
    """The keys that were read from a server.

    Attributes:
        keys: By (database, key).
        now_ms: The server's time after the last read.
        exact_expiry: Whether the server reported expiry times, and not only TTLs.
    """

    keys: Mapping[tuple[int, str], KeyState]
    now_ms: int
    exact_expiry: bool = True


class StateDifference(msgspec.Struct, frozen=True):
    """One aspect in which a key differs from its copy.

    Attributes:
        aspect: `existence`, `type`, `value`, `expiry`, or an aspect of `KeyState.metadata`.
        parts: The parts of the key that differ.
    """

    db: int
    key: str
    type: str
    aspect: str
    original: KeyState | None
    copy: KeyState | None
    parts: tuple[Part, ...] = ((),)

    @property
    def expected(self) -> str:
        """A description of the original."""
        return self._describe(self.original, self.copy)

    @property
    def actual(self) -> str:
        """A description of the copy."""
        return self._describe(self.copy, self.original)

    def _describe(self, state: KeyState | None, other: KeyState | None) -> str:
        text = _excerpt(self._full_text(state), self._full_text(other))
        if state is None or state.deadline_ms is None:
            return text
        return f"{text}, expires at {state.deadline_ms} ms"

    def _full_text(self, state: KeyState | None) -> str:
        if state is None:
            return "nothing"
        if (values := state.metadata.get(self.aspect)) is None:
            return f"{state.type} {_format(state.value)}"
        rows = [p if values[p] is True else (*p, values[p]) for p in self.parts if p in values]
        shown = ", ".join(" ".join(map(_format, row)) for row in rows or self.parts)
        return f"{state.type} {'with' if rows else 'without'} {self.aspect} [{shown}]"


def differences(
    expected: ServerState, actual: ServerState, ignored: Container[str] = EXPIRING_FIELDS
) -> list[StateDifference]:
    """Return the differences, except in keys and fields that had expired by the later read."""
    now_ms = max(expected.now_ms, actual.now_ms)
    tolerance_ms = 0 if expected.exact_expiry and actual.exact_expiry else TTL_TOLERANCE_MS
    found = []
    for name, either in {**actual.keys, **expected.keys}.items():
        one, other = expected.keys.get(name), actual.keys.get(name)
        present = [state for state in (one, other) if state is not None]
        if one == other or any(state.is_expired(now_ms) for state in present):
            continue
        expiries = [item for s in present for item in s.metadata.get(FIELD_EXPIRY, {}).items()]
        if expired := {part for part, deadline_ms in expiries if deadline_ms <= now_ms}:
            one, other = _without_fields(one, expired), _without_fields(other, expired)
        found += [
            StateDifference(*name, either.type, aspect, one, other, parts)
            for aspect, parts in _differing_aspects(one, other, tolerance_ms)
            if aspect not in ignored
        ]
    return found


def _without_fields(state: KeyState | None, fields: set[Part]) -> KeyState | None:
    if state is None or state.type != "hash":
        return state
    value = tuple(pair for pair in state.value if pair[:1] not in fields)
    expiries = {f: ms for f, ms in state.metadata.get(FIELD_EXPIRY, {}).items() if f not in fields}
    return replace(state, value=value, metadata={FIELD_EXPIRY: expiries}) if value else None


def _differing_aspects(
    one: KeyState | None, other: KeyState | None, tolerance_ms: int
) -> Iterator[tuple[str, tuple[Part, ...]]]:
    if one is None or other is None or one.type != other.type:
        if one is not other:
            yield "type" if one and other else "existence", ((),)
        return
    if one.deadline_ms != other.deadline_ms and (
        one.deadline_ms is None
        or other.deadline_ms is None
        or abs(one.deadline_ms - other.deadline_ms) > tolerance_ms
    ):
        yield "expiry", ((),)
    if one.value != other.value:
        yield "value", ((),)
        return  # differences in the metadata would be consequences
    reported: set[Part] = set()
    absent: set[Part] = set()
    for aspect, values in one.metadata.items():
        if aspect in PENDING_SUMMARIES and one.metadata["pending"] != other.metadata["pending"]:
            continue
        copied = other.metadata.get(aspect, values)
        # Leave out consequences: the details of an absent part, and the lag, which is computed.
        implied = reported if aspect == "lag" else absent
        parts = tuple(
            part
            for part in {**values, **copied}
            if values.get(part, ...) != copied.get(part, ...)
            and implied.isdisjoint(part[:length] for length in range(len(part) + 1))
        )
        if parts:
            yield aspect, parts
            reported.update(parts if aspect not in EXPIRING_FIELDS else ())
            absent.update(values.keys() ^ copied.keys())


def _format(value: Any) -> str:
    if isinstance(value, tuple):
        return f"[{', '.join(map(_format, value))}]"
    if isinstance(value, str):
        quoted = re.sub(r"[\x7f-\xff]+", _decode_bytes, json.dumps(value, ensure_ascii=False))
        text = quoted[1:-1]
        return text if text and not set(text) & set(' ,[]"\\') else quoted
    return "nil" if value is None else str(value).removesuffix(".0")


def _decode_bytes(found: re.Match[str]) -> str:
    """Show bytes, which were read as Latin-1, as UTF-8 text if possible, and otherwise escaped."""
    raw = found[0].encode("latin-1")
    text = raw.decode("utf-8", "backslashreplace")
    return text if text.isprintable() else "".join(f"\\x{byte:02x}" for byte in raw)


def _excerpt(text: str, other: str) -> str:
    """Shorten a long text to the place where it first differs from `other`."""
    if len(text) <= MAX_SHOWN_CHARS:
        return text
    # Add a hash of the whole text, because different texts may have equal excerpts.
    digest = hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:12]
    mismatches = (i for i, (a, b) in enumerate(zip(text, other, strict=False)) if a != b)
    common_length = next(mismatches, min(len(text), len(other)))
    if common_length > 3 * CONTEXT_CHARS:
        text = f"{text[:CONTEXT_CHARS]}…{text[common_length - CONTEXT_CHARS :]}"
    if len(text) > MAX_SHOWN_CHARS:
        text = f"{text[:MAX_SHOWN_CHARS]}…"
    return f"{text} (sha256 {digest})"
