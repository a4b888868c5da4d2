"""Minimizes the actions that lead to a mismatch, by replaying smaller candidates."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from harness.plugins.fuzzers.differential.actions import CONTROL, Action, moved_to
from harness.plugins.fuzzers.differential.generation import inner_commands
from harness.redis.resp import Command

Fails = Callable[[Sequence[Action]], Awaitable[bool]]
# Absolute times in 2100 and 2001, which mean the same whenever a reproduction is pasted.
FIXED_TIMES_MS: Final = (4_102_444_800_000, 1_000_000_000_000)
LONG_ARGUMENT: Final = 24


class Shrinker:
    """Delta debugging of actions, and then of the commands and arguments within each action.

    Args:
        fails: Replays a candidate, and returns whether it has the mismatch.
        has_time: Returns whether another replay is allowed.
    """

    def __init__(self, fails: Fails, has_time: Callable[[], bool]) -> None:
        self._fails, self._has_time = fails, has_time
        self._best: list[Action] = []

    async def shrink(self, actions: Sequence[Action], key: bytes = b"") -> list[Action]:
        """Return the smallest failing candidate. `key` is the key that differs, if known."""
        self._best = list(actions)
        if not await self._accepts(self._best[-1:]) and key:
            await self._accepts(concerning(actions, key))
        await self._accepts(
            [a for a in self._best if not a.commands or a.commands[0][0] != b"CONFIG"]
        )
        before = None
        while before != self._best and self._has_time():
            await self._remove_actions()
            before = self._best
            await self._simplify_actions()
        return self._best

    async def _accepts(self, candidate: list[Action]) -> bool:
        if self._has_time() and await self._fails(candidate):
            self._best = candidate
            return True
        return False

    async def _remove_actions(self) -> None:
        size = len(self._best)
        while self._has_time():
            size, length = max(1, min(size, len(self._best)) // 2), len(self._best)
            for end in range(length, 0, -size):
                await self._accepts(self._best[: max(0, end - size)] + self._best[end:])
            if size == 1 and len(self._best) == length:
                return

    async def _simplify_actions(self) -> None:
        at = 0
        while at < len(self._best) and self._has_time():
            for simpler in _simplifications(self._best[at]):
                if await self._accepts([*self._best[:at], *simpler, *self._best[at + 1 :]]):
                    if len(simpler) > 1:
                        return  # removing whole actions is cheaper than simplifying them
                    break
            else:
                at += 1


def concerning(actions: Sequence[Action], key: bytes) -> list[Action]:
    """Return the actions that name a key, or that change the database or the configuration."""
    context = (b"SELECT", b"SWAPDB", b"CONFIG", b"DEBUG", b"FUNCTION", b"SCRIPT")
    return [
        a for a in actions if not a.commands or any(key in c or c[0] in context for c in a.commands)
    ]


def _simplifications(action: Action) -> Iterator[list[Action]]:
    """Yield replacements for an action. None leaves a transaction or a memory limit open."""
    if action.where == "copy":
        return  # a part of it would change the data
    commands = action.commands
    plain = [
        inner
        for command in commands
        for inner in inner_commands(command)
        if inner[0] not in CONTROL or inner[0] == b"SELECT"
    ]
    if plain and (len(commands) > 1 or plain != list(commands)):
        yield [replace(action, commands=(command,)) for command in plain]
    if action.where == "blocked":
        yield [replace(action, where="primary")]
    for time_ms in FIXED_TIMES_MS:
        if (moved := moved_to(action, time_ms)).commands != commands:
            yield [replace(moved, time_ms=0)]
    for at, command in enumerate(commands):
        if command[0] in CONTROL:
            continue
        if len(commands) > 1:
            yield [replace(action, commands=commands[:at] + commands[at + 1 :])]
        for shorter in _shorter(command) if inner_commands(command) == [command] else ():
            # A blocking command must not take another argument, such as 0, as its timeout.
            if _timeout(shorter) in ((), _timeout(command)):
                yield [replace(action, commands=(*commands[:at], shorter, *commands[at + 1 :]))]


def _timeout(command: Command) -> Command:
    if command[0].startswith((b"BL", b"BR", b"BZ", b"WAIT")):
        return command[-1:]
    return command[command.index(b"BLOCK") :][:2] if b"BLOCK" in command else ()


def _shorter(command: Command) -> Iterator[Command]:
    """Yield a command without some arguments, and with short arguments instead of long ones."""
    size = len(command) // 12 * 6  # a multiple of 6 retains pairs and triples
    if size:
        yield command[:-size]
        yield command[:2] + command[2 + size :]
    for size in (3, 2, 1) if len(command) < 30 else ():
        for at in range(len(command) - size, 1, -1):
            yield command[:at] + command[at + size :]
    for at, argument in enumerate(command[:30]):
        if len(argument) > LONG_ARGUMENT:
            yield (*command[:at], b"x", *command[at + 1 :])
