"""Builds single calls of a command: mostly valid calls on keys of the right type."""

from collections.abc import Mapping, Sequence
from typing import Final

from harness.plugins.fuzzers.differential.generation.scope import Command
from harness.plugins.fuzzers.differential.generation.values import RoundValues
from harness.plugins.fuzzers.generation.arguments import Arguments
from harness.plugins.fuzzers.generation.docs import CommandDoc
from harness.plugins.fuzzers.generation.shapes import Shapes
from harness.plugins.fuzzers.generation.values import kinds_for, pick

BLOCKING_PREFIXES: Final = (b"BL", b"BR", b"BZ")
# None of these is a valid size or timeout.
INVALID_VALUES: Final = (b"x", b"-1", b"nan", b"(x", b"1-x", b"-1e30")
# An explicit stream id that follows `XADD *` must stay ahead of the server's clock.
_CLOCK_MARGIN_MS: Final = 60_000


def may_block(call: Sequence[object]) -> bool:
    name = call[0]
    return (isinstance(name, bytes) and name.startswith(BLOCKING_PREFIXES)) or b"BLOCK" in call


class Calls:
    """Generates the calls of one round.

    Args:
        dumps: The payloads for RESTORE by kind of data, and for FUNCTION RESTORE under `functions`.
    """

    def __init__(self, values: RoundValues, dumps: Mapping[str, Sequence[bytes]]) -> None:
        self._values = values
        self._dumps = dumps
        self._rng = rng = values.rng
        self._shapes = Shapes(rng, disorder_share=rng.choice((0.0, 0.0, 0.05, 0.3)))
        self._invalid_share = rng.choice((0.0, 0.02, 0.05, 0.2))

    def generate(self, command: CommandDoc, timeout_ms: int = 1) -> Command:
        """Return a call of a command, which blocks for at most `timeout_ms`."""
        rng, values, name = self._rng, self._values, command.words[0]
        kind = pick(rng, [k for k in kinds_for(command) if k in values.keys] or values.kinds)
        shape = self._shapes.generate(command)
        dumps = self._dumps.get("functions" if name == "FUNCTION" else kind, ())
        arguments = Arguments(values, command, kind, shape, dumps)
        call = arguments.generate(timeout_ms)
        if name == "XADD" and b"*" in shape:
            values.add_stream_id(call[1], (values.now_ms + _CLOCK_MARGIN_MS, 0), is_entry=False)
        # A module's arguments stay in place, because only the documented forms are known as safe.
        if rng.random() < self._invalid_share and not command.group.startswith("module"):
            self._corrupt(call, len(command.words), arguments.keys)
        # In a call that was truncated after STORE, LIMIT would become the destination key.
        has_destination = b"STORE" in call and call[-1] != b"STORE"
        if name == "SORT" and has_destination and shape.count(b"GET") > 1:
            call += b"LIMIT", b"0", b"20"  # otherwise, repeated calls grow a list exponentially
        return tuple(call)

    def _corrupt(self, call: list[bytes], first: int, keys: Sequence[bytes]) -> None:
        """Truncate, extend or alter a call, without moving another value into a key's position."""
        share, position = self._rng.random(), self._rng.randint(first, len(call))
        if position == len(call):
            if not call[0].startswith(BLOCKING_PREFIXES):  # the timeout would become a key
                call.append(keys[0] if keys else b"x")
        elif share < 0.25 and (not keys or keys[0] in call[:position]):
            del call[position:]
        elif call[position] not in keys:
            call[position] = pick(self._rng, INVALID_VALUES)
