"""The bugs in docs/findings/track-record.md that hunts recognize. They remain violations.

A match compares symptoms, so it suggests a bug without proving it. If the release with a fix is
unknown, a range ends at the first release that passed, or that is untested.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from harness.history.differential_events import CONTINUED, REPLIES
from harness.redis.known_bugs import KNOWN_BUGS, KnownBug
from harness.redis.version import Version

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts

_PROPAGATION_PAGE: Final = "docs/findings/redis-propagation.md"
_COPY_CHECKS: Final = ("replication", "persistence")


def _reported(failure: FailureFacts, text: str) -> bool:
    """Return whether the server's error or crash report contains a text."""
    return text in failure.error or text in failure.quote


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


# For each bug, whether a failure has its symptoms.
SYMPTOMS: Final[Mapping[KnownBug, Callable[[FailureFacts], bool]]] = {
    KnownBug(
        id="default-user-off",
        summary="with the default user off, a restart drops the transactions in the AOF",
        reference="valkey 3983",
        versions={"redis": "6.2..8.8", "valkey": "..9.2"},
    ): lambda f: (
        f.error.startswith("'NOPERM") and f.settings.get("user", "").startswith("default off")
    ),
    KnownBug(
        id="waitaof-before-fsync",
        summary="WAITAOF returns before the fsync",
        reference="redis 13793",
        versions={"redis": "7.2..8.2", "valkey": "7.2..9.2"},
    ): lambda f: (
        f.rank == "lost"
        and f.write_concern.startswith("waitaof=1")
        and f.settings.get("appendfsync") != "always"
        and "cuts-power" in f.fault_tags
    ),
    KnownBug(
        id="empty-stream-node",
        summary="a stream cannot be loaded after XDEL and trimming by MINID",
        reference="redis 15808",
        versions={"redis": "8.8..8.9"},
    ): lambda f: (
        (f.rank == "crash" or f.check == "damage")
        and (
            _reported(f, "Stream listpack bad entry count")
            or _sent(f, r"XDEL(?s:.*)^X(TRIM|ADD) .*MINID")
        )
    ),
    KnownBug(
        id="vector-set-rewrite",
        summary="an AOF rewrite crashes on vector sets",
        reference="redis 15387",
        versions={"redis": "8.0..8.9"},
    ): lambda f: (
        f.error.startswith(("SIG", "signal"))
        and _sent(f, "VADD ", ".*aof-use-rdb-preamble no", "BGREWRITEAOF")
    ),
    KnownBug(
        id="vector-update",
        summary="VADD of an existing element is not propagated",
        reference="docs/findings/redis-vector-sets.md",
        versions={"redis": "8.0..8.9"},
    ): lambda f: (
        f.check in _COPY_CHECKS
        and f.rank == "wrong"
        and f.trigger.startswith("VADD")
        and _sent(f, r"VADD (\S+) .*\nVADD \1 ")
    ),
    KnownBug(
        id="empty-vector-attribute",
        summary="an empty attribute of a vector is not saved",
        reference="docs/findings/redis-vector-sets.md",
        versions={"redis": "8.0..8.9"},
    ): lambda f: (
        f.check in _COPY_CHECKS
        and f.mismatch is not None
        and (f.mismatch.type, f.mismatch.aspect) == ("vectorset", "attributes")
        and _sent(f, r'VADD .* (?i:SETATTR) ""')
    ),
    KnownBug(
        id="hpersist-after-expiry",
        summary="a copy that applies HPERSIST after the original expiry time loses the field",
        reference=_PROPAGATION_PAGE,
        versions={"redis": "7.4..8.9"},
    ): lambda f: (
        _copy_differs(f, "hash", "existence", "value") and f.trigger.startswith("HPERSIST")
    ),
    KnownBug(
        id="approximate-trim",
        summary="approximate trimming with DELREF or ACKED is not propagated",
        reference=_PROPAGATION_PAGE,
        versions={"redis": "8.2..8.9"},
    ): lambda f: (
        _copy_differs(f, "stream", "value")
        and _sent(f, r"X(TRIM|ADD) (?=.*MINID ~).*(DELREF|ACKED)")
    ),
    KnownBug(
        id="msetex-repeated-ttl",
        summary="copies reject an MSETEX with a repeated TTL",
        reference=_PROPAGATION_PAGE,
        versions={"redis": "8.4..8.9", "valkey": "9.1..9.2"},
    ): lambda f: (
        f.check in _COPY_CHECKS
        and (
            ("syntax error" in f.error and f.error.endswith("MSETEX"))
            or _sent(f, r"MSETEX .* ([EP]X(AT)?) \d+ .*\1 ")
        )
    ),
    KnownBug(
        id="keepttl-on-expired-field",
        summary="HSETEX KEEPTTL retains an expired field's expiry time, so the write is lost",
        reference="docs/findings/wrong-replies.md",
        versions={"redis": "8.6..8.9"},
    ): lambda f: (
        _differs_from_model(f, "HGETALL")
        and _sent(f, r"HPEXPIRE (\S+) 1 .*\nDEBUG SLEEP .*\nHSETEX \1 .*KEEPTTL")
    ),
    KnownBug(
        id="damaged-nodes-conf",
        summary="a power failure damages nodes.conf",
        reference="redis 13353",
        versions={"redis": "..8.9", "valkey": "..9.2"},
    ): lambda f: "corrupted cluster config file" in f.error and "cuts-power" in f.fault_tags,
}


class RedisBugs:
    """The `BugCatalogue` of Redis-compatible targets."""

    def identify(self, failure: FailureFacts) -> str:
        version = Version.parse(failure.server)
        for bug, has_symptoms in SYMPTOMS.items():
            if bug.affects(version) and has_symptoms(failure):
                return bug.label
        return ""

    def fixes(self, server: str) -> dict[str, str]:
        version = Version.parse(server)
        return {b.label: fix for b in (*KNOWN_BUGS, *SYMPTOMS) if (fix := b.fixed_by(version))}

    def summaries(self) -> dict[str, str]:
        return {bug.label: bug.summary for bug in (*KNOWN_BUGS, *SYMPTOMS)}
