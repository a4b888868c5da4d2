"""The known bugs that generated commands can trigger, which the fuzzers avoid or excuse."""

import dataclasses
from collections.abc import Sequence
from typing import Any, Final

from harness.redis import known_bugs
from harness.redis.known_bugs import KNOWN_BUGS, KnownBug
from harness.redis.probes.known_differences import command_name, known_in, upper_case
from harness.redis.track_record import HPERSIST_AFTER_EXPIRY
from harness.redis.version import Version

# The bugs of AOF rewrites, with the commands that create the states which they mishandle.
_REWRITE_BUGS: Final = (
    dataclasses.replace(known_bugs.XSETID_BELOW_DELETED_ID, commands=("XSETID",)),
    dataclasses.replace(
        known_bugs.DELETED_PENDING_ENTRY,
        commands=("XREADGROUP", "XCLAIM"),
        trigger=lambda command, _: (
            "FORCE" in command or ("GROUP" in command and "NOACK" not in command)
        ),
    ),
)


def to_avoid(command: Sequence[Any], version: str) -> KnownBug | None:
    """Return the known bug that a command may trigger, if no narrow excuse covers its effect."""
    name = command_name(command[0])
    for known in known_in(version):
        if (
            name in known.commands
            and not known.aspects
            and known.is_triggered_by(upper_case(command))
        ):
            return known
    return None


def avoidable_divergences(version: Version, *, has_preamble: bool = True) -> list[KnownBug]:
    """Return the known bugs of a version by which some commands make parts of a copy differ.

    Args:
        has_preamble: Whether a rewritten AOF begins with a snapshot instead of commands.
    """
    bugs = [b for b in KNOWN_BUGS if b.commands and b.aspects and "replica" in b.comparisons]
    bugs += [HPERSIST_AFTER_EXPIRY, *(() if has_preamble else _REWRITE_BUGS)]
    return [bug for bug in bugs if bug.affects(version)]


def reply_bugs(command: Sequence[Any], version: str) -> list[KnownBug]:
    """Return the known bugs of a version that can give a command a wrong reply or effect."""
    words, parsed = upper_case(command), Version.parse(version)
    return [
        bug
        for bug in KNOWN_BUGS
        if "model" in bug.comparisons and bug.is_triggered_by(words) and bug.affects(parsed)
    ]
