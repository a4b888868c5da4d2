"""Predicts the command results that a script has seen, where no recorded reply shows them."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from functools import lru_cache

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.execution import Call
from targets.engine.lua.static_analysis import analysed
from targets.engine.models.keyspace import Keyspace
from targets.engine.models.lua import keys_named
from targets.engine.protocol import Context
from targets.engine.table import find


def predicted_results(
    scratch: Keyspace, commands: Sequence[Command], text: bytes | None, time_ms: int
) -> Iterator[tuple[Sequence[bytes], str | None]]:
    """Yield the keys and the result of each command; the result is None if it is not known.

    Args:
        scratch: A copy of the keys before the script. The commands change it.
        commands: The script's trace.
        text: Its source, which shows the results that it discards; None if it was not recorded.
        time_ms: When it was called.
    """
    discarded = frozenset() if text is None else _discarded(text)
    for command in commands:
        keys = keys_named(find(scratch.commands, command), command)
        if not keys:
            continue
        call = Call(scratch.state, scratch.commands, Context(time_ms, random.Random(0)))
        reply = call.run(command)
        is_known = scratch.unknown.isdisjoint(keys) and not isinstance(reply, BadSyntax)
        if not is_known:
            scratch.forget(keys)
        if command[0].upper() in discarded and not (is_known and isinstance(reply, Error)):
            yield keys, ""
        else:
            yield keys, repr(reply) if is_known else None


@lru_cache(1000)
def _discarded(text: bytes) -> frozenset[bytes]:
    """Return the commands whose results a script cannot see at any call site."""
    source = analysed(text)
    unused: set[bytes] = set()
    used: set[bytes] = set()
    for site in source.sites:
        name = site.arguments[0]
        if isinstance(name, bytes):
            (unused if site.discarded else used).add(name.upper())
        elif not site.discarded:
            return frozenset()
    return frozenset(unused - used if source.complete else ())
