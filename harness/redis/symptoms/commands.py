"""The symptoms of bugs in particular commands."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from harness.history.differential_events import CONTINUED, REPLIES
from harness.redis.symptoms.logs import rejected_snapshots

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts

_COPY_CHECKS: Final = ("replication", "persistence")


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


def _differs_from_model(failure: FailureFacts, command: str) -> bool:
    """Return whether a command's reply is wrong. Earlier releases did not record the command."""
    found = failure.mismatch
    # A difference between two binaries has its class of harm as its type.
    if found is None or found.comparison != REPLIES or found.failure or found.type:
        return False
    return found.command in (command, "")


def empty_stream_node(failure: FailureFacts) -> bool:
    """A server rejects a snapshot with `Stream listpack bad entry count`."""
    return rejected_snapshots(failure, "Stream listpack bad entry count") or (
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
    """A copy lacks a hash field after HPERSIST."""
    return _copy_differs(failure, "hash", "existence", "value") and failure.trigger.startswith(
        "HPERSIST"
    )


def approximate_trim(failure: FailureFacts) -> bool:
    """The entries of a stream differ in a copy after `MINID ~` with DELREF or ACKED."""
    return _copy_differs(failure, "stream", "value") and _sent(
        failure, r"X(TRIM|ADD) (?=.*MINID ~).*(DELREF|ACKED)"
    )


def msetex_repeated_ttl(failure: FailureFacts) -> bool:
    """A copy logs a syntax error for MSETEX, or differs after an MSETEX with two TTLs."""
    return failure.check in _COPY_CHECKS and (
        ("syntax error" in failure.error and failure.error.endswith("MSETEX"))
        or _sent(failure, r"MSETEX .* ([EP]X(AT)?) \d+ .*\1 ")
    )


def keepttl_on_expired_field(failure: FailureFacts) -> bool:
    """HGETALL differs from the model after HSETEX KEEPTTL on a field that has expired."""
    return _differs_from_model(failure, "HGETALL") and _sent(
        failure, r"HPEXPIRE (\S+) 1 .*\nDEBUG SLEEP .*\nHSETEX \1 .*KEEPTTL"
    )
