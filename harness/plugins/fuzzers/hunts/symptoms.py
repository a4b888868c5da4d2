"""The symptoms of the bugs in `harness.redis.track_record` that only a fuzzer's failures show.

They follow the rules of `harness.redis.symptoms`.
"""

import re
from collections.abc import Iterator, Mapping
from itertools import product
from typing import Final

from harness.campaigns.clues import FailureFacts
from harness.history.operations import Pair
from harness.plugins.fuzzers.differential.events import CONTINUED, REPLIES
from harness.plugins.fuzzers.hunts import field_ttls, replays
from harness.redis.history.recorded_commands import command_of, group_of
from harness.redis.symptoms import commands
from harness.redis.symptoms.logs import STARTING, episodes, stopped_with, without
from harness.redis.track_record import SymptomTest

_COPY_CHECKS: Final = ("replication", "persistence")
_CHANGES_FIELD_TTL: Final = "HP?EXPIRE(?:AT)?|HPERSIST"
# A line that gives a field a TTL below 100 ms, or a near expiry time. It captures the key.
_SHORT_FIELD_TTL: Final = (
    r"(?:HPEXPIRE(?= \S+ \d\d? )|H[SG]ETEX(?=.* PX \d\d? )|# sent at Unix time .*\nH\w+) (\S+) "
)


def _sent(failure: FailureFacts, *patterns: str) -> bool:
    """Return whether each regular expression matches from the start of a line of the script."""
    script = "\n".join(failure.script)
    return all(re.search(f"^(?:{each})", script, re.M) for each in patterns)


def _copy_differs(failure: FailureFacts, type: str, *aspects: str) -> bool:
    """Return whether the data of a replica or of a reloaded file differs in one of the aspects."""
    found = failure.mismatch
    if found is None or failure.check not in _COPY_CHECKS or found.comparison == CONTINUED:
        return False
    return found.type == type and found.aspect in aspects


def _differs_from_model(failure: FailureFacts, *names: str) -> bool:
    """Return whether a command's reply is wrong."""
    found = failure.mismatch
    # A difference between two binaries has its class of harm as its type.
    if found is None or found.comparison != REPLIES or found.failure or found.type:
        return False
    return found.command in names


def _meets_expired_field(failure: FailureFacts, name: str, option: str = "") -> bool:
    """Return whether the script sends a command to a hash after a short TTL of a field."""
    return _sent(failure, rf"{_SHORT_FIELD_TTL}(?s:.*)^(?:{name}) \1 .*{option}")


def _field_surplus(failure: FailureFacts) -> int:
    """Return how many more fields a copy has, or 0 unless one hash is a subset of the other."""
    if failure.mismatch is None or not _copy_differs(failure, "hash", "existence", "value"):
        return 0
    texts = failure.mismatch.expected, failure.mismatch.actual
    original, copy = (field_ttls.fields_in(text).items() for text in texts)
    return len(copy) - len(original) if original <= copy or copy <= original else 0


def _copy_lacks_key_ttl(failure: FailureFacts) -> bool:
    found = failure.mismatch
    if found is None or not _copy_differs(failure, "hash", "expiry"):
        return False
    return found.expected.startswith(f"{found.actual}, expires at ")


def _rejected(failure: FailureFacts, error: str, command: str) -> bool:
    """Return whether a copy logged an error for a propagated command."""
    is_logged = error in failure.error and failure.error.endswith(command)
    return is_logged and failure.check in _COPY_CHECKS


def empty_stream_node(failure: FailureFacts) -> bool:
    """A server rejects a snapshot with `Stream listpack bad entry count`."""
    return commands.empty_stream_node(failure) or (
        failure.rank == "crash" and _sent(failure, r"XDEL(?s:.*)^X(TRIM|ADD) .*MINID")
    )


def vector_set_rewrite(failure: FailureFacts) -> bool:
    """A server with a vector set gets a fatal signal in a rewrite without an RDB preamble."""
    return failure.error.startswith(("SIG", "signal")) and _sent(
        failure, "VADD ", ".*aof-use-rdb-preamble no", "BGREWRITEAOF"
    )


def vector_update(failure: FailureFacts) -> bool:
    """A copy differs after a second VADD of the same key."""
    return (
        failure.check in _COPY_CHECKS
        and failure.rank == "wrong"
        and failure.trigger.startswith("VADD")
        and _sent(failure, r"VADD (\S+) .*\nVADD \1 ")
    )


def empty_vector_attribute(failure: FailureFacts) -> bool:
    """The attributes of a vector set differ in a copy after VADD with an empty SETATTR."""
    return _copy_differs(failure, "vectorset", "attributes") and _sent(
        failure, r'VADD .* (?i:SETATTR) ""'
    )


def hpersist_after_expiry(failure: FailureFacts) -> bool:
    """A copy lacks only hash fields from which HPERSIST removed a TTL that has since ended."""
    return field_ttls.lacks_persisted_fields(failure) or (
        _field_surplus(failure) < 0 and failure.trigger.startswith("HPERSIST")
    )


def revived_field(failure: FailureFacts) -> bool:
    """A copy has hash fields that had expired when HEXPIRE or HPERSIST named them together with a
    live field."""
    return field_ttls.has_revived_fields(failure) or (
        _field_surplus(failure) > 0
        and re.match(_CHANGES_FIELD_TTL, failure.trigger) is not None
        and _meets_expired_field(failure, _CHANGES_FIELD_TTL)
    )


def deleted_pending_entry(failure: FailureFacts) -> bool:
    """A node loads a rewritten AOF without a preamble. A later reply is right only without the
    pending entries that had been deleted from the stream before that rewrite."""
    return replays.dropped_pending_entries_explain(failure)


def bitfield_saturation(failure: FailureFacts) -> bool:
    """A reply is right only if a SET of a hugely negative number under OVERFLOW SAT stored the
    field's maximum."""
    if not _differs_from_model(failure, "GET", "BITFIELD"):
        return replays.wrong_saturation_explains(failure)
    # A minimized script needs each of its arguments, and ends with the faulty command.
    command = tuple(failure.script[-1].split() if failure.script else ())
    return command[:1] == ("BITFIELD",) and replays.saturated_upwards(command) != command


def approximate_trim(failure: FailureFacts) -> bool:
    """The entries of a stream differ in a copy after `MINID ~` with DELREF or ACKED."""
    return _copy_differs(failure, "stream", "value") and _sent(
        failure, r"X(TRIM|ADD) (?=.*MINID ~).*(DELREF|ACKED)"
    )


def msetex_repeated_ttl(failure: FailureFacts) -> bool:
    """A copy differs after an MSETEX with two TTLs. Without a minimized script, the copy logs a
    syntax error for MSETEX."""
    if not failure.script:
        return _rejected(failure, "syntax error", "MSETEX")
    return failure.check in _COPY_CHECKS and _sent(failure, r"MSETEX .* ([EP]X(AT)?) \d+ .*\1 ")


def misrouted_msetex(failure: FailureFacts) -> bool:
    """A node acknowledges an MSETEX, although another node serves the next command on its keys, or
    while it streams an atomic migration. The first node then has keys in a foreign slot, or a reply
    is right only without that MSETEX."""
    if failure.workload != "commands":
        return False
    misrouted, next_node = [], {}
    for pair in reversed(failure.history):
        if pair.type == "ok" and pair.invoke.node is None:
            group, node = str(group_of(pair)), pair.outcome.node
            if command_of(pair).name != "MSETEX":
                next_node[group] = node
            elif next_node.get(group, node) != node:
                misrouted.append(pair)
    if failure.cause == "keys in foreign slots":
        return bool(misrouted) and {*failure.nodes} <= {each.outcome.node for each in misrouted}
    return replays.absence_explains(failure, [*misrouted, *_msetex_during_export(failure)])


def _msetex_during_export(failure: FailureFacts) -> Iterator[Pair]:
    """Yield each MSETEX that a node executed between a slot's snapshot and its handover."""
    export = rf"Beginning snapshot of slot migration{without(STARTING)}finished\. State"
    writes = [e for e in failure.history if e.type == "ok" and command_of(e).name == "MSETEX"]
    for period, pair in product(episodes(failure, export, failure.logs), writes):
        is_during = period.since <= pair.outcome.time and pair.invoke.time <= period.until
        if is_during and pair.outcome.node == period.node:
            yield pair


def hsetex_repeated_ttl(failure: FailureFacts) -> bool:
    """A copy logs a syntax error for an HSETEX with two TTLs, or lacks its fields."""
    return (_rejected(failure, "syntax error", "HSETEX") or _field_surplus(failure) < 0) and _sent(
        failure, r"HSETEX .* ([EP]X(AT)?) \d+ .*\1 \d+ .*FIELDS "
    )


def msetex_on_expired_key(failure: FailureFacts) -> bool:
    """A copy retains a key after an MSETEX XX that repeats a key and has a past expiry time."""
    found, pairs = failure.mismatch, r"(?:\S+ \S+ )*"
    if found is None or found.expected != "nothing":
        return False
    return _copy_differs(failure, found.type, "existence") and _sent(
        failure, rf"MSETEX (?=.* XX\b)(?=.* [EP]XAT \d{{1,9}}\b)\d+ {pairs}(\S+) \S+ {pairs}\1 "
    )


def fnx_on_expired_field(failure: FailureFacts) -> bool:
    """A copy lacks only a hash's own TTL after HSETEX FNX on a field that has expired."""
    return _copy_lacks_key_ttl(failure) and _meets_expired_field(failure, "HSETEX", "FNX")


def keepttl_drops_key_ttl(failure: FailureFacts) -> bool:
    """A copy lacks only a hash's own TTL after HSETEX KEEPTTL on a field that has expired."""
    return _copy_lacks_key_ttl(failure) and _meets_expired_field(failure, "HSETEX", "KEEPTTL")


def restore_ttl_overflow(failure: FailureFacts) -> bool:
    """A copy logs `Invalid TTL value` for a RESTORE whose TTL has 19 digits."""
    return _rejected(failure, "Invalid TTL value", "RESTORE") and _sent(
        failure, r"RESTORE \S+ 9\d{18} "
    )


def hexpire_on_expired_field(failure: FailureFacts) -> bool:
    """HEXPIRE or a variant returns 1 instead of -2 for a field that has expired."""
    found = failure.mismatch
    return (
        found is not None
        and _differs_from_model(failure, "HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT")
        and found.expected == "[-2]"
        and found.actual.startswith("[1] ")
        and _meets_expired_field(failure, found.command)
    )


def blocked_aof_client(failure: FailureFacts) -> bool:
    """A server fails the assertion `(fakeClient->flags & CLIENT_BLOCKED) == 0` under the workload
    `differential`. A minimized script must write to a vector set."""
    is_written = _sent(failure, "VADD ") if failure.script else failure.workload == "differential"
    return is_written and stopped_with(failure, "(fakeClient->flags & CLIENT_BLOCKED) == 0")


def keepttl_on_expired_field(failure: FailureFacts) -> bool:
    """HGETALL differs from the model after HSETEX KEEPTTL on a field that has expired."""
    return _differs_from_model(failure, "HGETALL") and _sent(
        failure, r"HPEXPIRE (\S+) 1 .*\nDEBUG SLEEP .*\nHSETEX \1 .*KEEPTTL"
    )


SYMPTOMS: Final[Mapping[str, SymptomTest]] = {
    "empty-stream-node": empty_stream_node,
    "vector-set-rewrite": vector_set_rewrite,
    "vector-update": vector_update,
    "empty-vector-attribute": empty_vector_attribute,
    "vector-set-unloadable-aof": blocked_aof_client,
    "hpersist-after-expiry": hpersist_after_expiry,
    "revived-field": revived_field,
    "deleted-pending-entry": deleted_pending_entry,
    "bitfield-saturation": bitfield_saturation,
    "approximate-trim": approximate_trim,
    "msetex-repeated-ttl": msetex_repeated_ttl,
    "misrouted-msetex": misrouted_msetex,
    "hsetex-repeated-ttl": hsetex_repeated_ttl,
    "msetex-on-expired-key": msetex_on_expired_key,
    "fnx-on-expired-field": fnx_on_expired_field,
    "keepttl-drops-key-ttl": keepttl_drops_key_ttl,
    "restore-ttl-overflow": restore_ttl_overflow,
    "hexpire-on-expired-field": hexpire_on_expired_field,
    "keepttl-on-expired-field": keepttl_on_expired_field,
}
