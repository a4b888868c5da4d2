"""Checks that a reloaded, restored or copied value behaves like the original from then on.

Reads do not show all of a value, such as its indexes and caches. So the same commands run twice
on one server, once with actions that replace the values with their copies.
"""

import asyncio
import contextlib
import random
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import Action, action, commands_of, name_of
from harness.plugins.fuzzers.differential.events import CONTINUED, command_family
from harness.plugins.fuzzers.differential.generation import Round, Scope
from harness.plugins.fuzzers.differential.node import Node
from harness.plugins.fuzzers.differential.reloading import COPIES, RELOAD_ALL, allowed_copies
from harness.plugins.fuzzers.differential.reply_rules import (
    ReplyRules,
    describe,
    is_error,
    is_specified,
)
from harness.plugins.fuzzers.differential.rounds import HLL_THRESHOLD, Source
from harness.plugins.fuzzers.known_triggers import reply_bugs
from harness.redis.probes.state import FIELD_EXPIRY, ServerState, StateDifference, differences
from harness.redis.resp import Command, Tree

STEPS: Final = 60  # before the copy, and again after it
REPETITIONS: Final = 10  # of both variants; a coin toss repeats so often twice in a million times
TICK_S: Final = 0.003  # ends a TTL of 1 ms
# A copy may have another memory layout, which these commands report or depend on.
_LAYOUT: Final = re.compile(r"OBJECT|MEMORY|DUMP|DEBUG|RAND|SPOP|SORT|ARINFO|^V(SIM|LINKS|INFO)")
# These commands add data that may have expired, which a copy drops earlier than the original.
_OUTDATED: Final = ("RESTORE", "RESTORE-ASKING", "XIDMPRECORD", "XCFGSET IDMP-DURATION")


class _Result(NamedTuple):
    """The replies to all commands except the copying ones, and the final state."""

    replies: list[Tree]
    state: ServerState
    began_ms: int
    is_refused: bool


def round_trip(kind: str, key: bytes) -> Action:
    """Return the action that replaces a key's value by one of the `COPIES`."""
    if kind == RELOAD_ALL:
        return action(kind, where="copy")
    copy, spare = COPIES[kind], key + b":copy"
    return Action((copy(key, spare), copy(spare, key), (b"DEL", spare)), "copy")


def continued_round(source: Source, rng: random.Random, prefix: bytes, now_ms: int) -> list[Action]:
    """Return random data commands, with a copy of all their keys in the middle."""
    excluded = source.missing.union(source.avoided, _OUTDATED)
    scope = Scope(prefix, owned=True, excluded=excluded, short_ttls=False, dense=rng.random() < 0.5)
    generated = Round(source.grammar, rng, scope)
    names = {each.words[0].encode() for each in source.grammar.keyed}

    def comparable(steps: Sequence[tuple[Command, ...]]) -> list[Action]:
        commands = [
            (each,)
            for each in commands_of(map(Action, steps))
            if each[0] in names and is_specified(each) and not _LAYOUT.search(name_of(each))
            if not reply_bugs(each, source.versions[0])  # some depend on the encoding
        ]
        return source.actions(commands, now_ms)

    # A copy retains the losses of an earlier copy, but may repair its indexes, so vary them.
    kinds = allowed_copies(excluded) or [RELOAD_ALL]
    kinds = rng.sample(kinds, rng.randint(1, len(kinds)))
    copies = dict.fromkeys(round_trip(kind, key) for kind in kinds for key in generated.keys)
    settings = {name: v for name, v in generated.settings.items() if name != HLL_THRESHOLD}
    return [
        *(action(f"CONFIG SET {name} {value}") for name, value in settings.items()),
        *comparable(generated.setup(now_ms) + generated.steps(STEPS, now_ms)),
        *copies,
        *comparable(generated.steps(STEPS, now_ms)),
    ]


async def compare_continued(
    node: Node, actions: Sequence[Action], reset: Callable[[], Awaitable[None]]
) -> list[Mismatch] | None:
    """Return the first result that always depends on the copy, and on nothing else.

    Return None if the server refused to make a copy.
    """
    commands = [c for each in actions if each.where != "copy" for c in each.commands]
    found: dict[object, Mismatch] = {}
    first: Sequence[_Result] = ()
    for _ in range(REPETITIONS):
        pauses_s: list[float] = []
        await reset()
        copied = await _execute(node, actions, pauses_s, copies=True)
        if copied.is_refused:
            return None
        await reset()
        original = await _execute(node, actions, pauses_s, copies=False)
        differing = dict(_mismatches(commands, original, copied))
        if not first:
            found, first = differing, (original, copied)
        for earlier, later in zip(first, (original, copied), strict=True):
            varying = dict(_mismatches(commands, earlier, later))
            found = {at: m for at, m in found.items() if at in differing and at not in varying}
        if not found:
            break
    return list(found.values())[:1]


async def _execute(
    node: Node, actions: Sequence[Action], pauses_s: list[float], *, copies: bool
) -> _Result:
    """Make the copies and append their durations to `pauses_s`, or pause for as long instead."""
    replies: list[Tree] = []
    errors: list[Tree] = []
    began_ms, now = await node.time_ms(), asyncio.get_running_loop().time
    with contextlib.closing(node.writer.another(typed=True)) as connection:
        for is_copy, group in groupby(actions, lambda each: each.where == "copy"):
            commands, began = [c for each in group for c in each.commands], now()
            if not is_copy:
                replies += await connection.counted_calls(*commands)
            elif copies:
                errors += filter(is_error, await connection.counted_calls(*commands))
                pauses_s.append(now() - began)
            else:
                await asyncio.sleep(pauses_s.pop(0))
            await asyncio.sleep(TICK_S)
    is_refused = any("no such key" not in describe(each) for each in errors)
    return _Result(replies, await node.state(), began_ms, is_refused)


def _mismatches(
    commands: Sequence[Command], one: _Result, other: _Result
) -> Iterator[tuple[object, Mismatch]]:
    """Yield each difference between two executions, with its position."""
    times_ms = one.began_ms, other.began_ms, one.state.now_ms, other.state.now_ms
    slack_ms = max(times_ms) - min(times_ms) + 2
    for at, pair in enumerate(zip(one.replies, other.replies, strict=True)):
        if pair[0] != pair[1] and (found := ReplyRules(commands[at], slack_ms).difference(*pair)):
            yield (
                at,
                Mismatch(
                    comparison=CONTINUED,
                    aspect=found.field or f"reply to {command_family(name_of(commands[at]))}",
                    expected=describe(found.expected),
                    actual=describe(found.actual),
                ),
            )
    # A differing value hides its metadata, and the ids from XADD * differ in every execution.
    metadata = differences(_without_entries(one.state), _without_entries(other.state), ignored=())
    for each in differences(one.state, other.state) + metadata:
        if not _is_time_shift(each, slack_ms):
            yield (
                (each.db, each.key, each.aspect),
                Mismatch(
                    comparison=CONTINUED,
                    db=each.db,
                    key=each.key,
                    type=each.type,
                    aspect=each.aspect,
                    expected=each.expected,
                    actual=each.actual,
                ),
            )


def _without_entries(state: ServerState) -> ServerState:
    streams = {name: replace(s, value=()) for name, s in state.keys.items() if s.type == "stream"}
    return replace(state, keys=streams)


def _is_time_shift(found: StateDifference, slack_ms: int) -> bool:
    """Return whether the time between two executions explains a difference."""
    if found.aspect not in ("expiry", FIELD_EXPIRY, "delivery-time"):
        return False
    one, other = (
        each.metadata.get(found.aspect, {(): each.deadline_ms})
        for each in (found.original, found.copy)
        if each is not None
    )
    return all(abs((one.get(p) or 0) - (other.get(p) or 0)) <= slack_ms for p in found.parts)
