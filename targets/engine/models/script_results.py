"""Predicts the results of the commands within a script, which no recorded reply shows."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, lru_cache

from harness.history.recorded_commands import RecordedCommand
from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.execution import Call
from targets.engine.lua.static_analysis import analyse_script
from targets.engine.models.keyspace import KeySnapshot, Keyspace
from targets.engine.models.script_interpretation import Program, Trace, command_keys_or_none
from targets.engine.models.script_reproduction import can_reproduce_script
from targets.engine.protocol import Context
from targets.engine.table import find


class PartialScript:
    """An executed call of a script that the model could not interpret to its end.

    Attributes:
        call: The EVAL, FCALL or similar command that called the script.
    """

    def __init__(
        self,
        keyspace: Keyspace,
        value: RecordedCommand,
        program: Program | None,
        trace: Trace | None,
        before: Mapping[bytes, KeySnapshot],
        *,
        known: bool,
    ) -> None:
        """Describe one call of a script.

        Args:
            value: The operation's arguments, reply and times, as in `Keyspace.execute`.
            before: Snapshots of the keys that the call names, from before it ran.
            known: Whether the reply was recorded.
        """
        self.call = tuple(value.args)
        self._keyspace, self._value, self._known = keyspace, value, known
        self._program, self._trace, self._before = program, trace, before
        self._keys = [*before, *keyspace.used]

    @cached_property
    def results(self) -> Sequence[tuple[Sequence[bytes], str | None]]:
        """The keys and the predicted result of each command; a result is None if it is not
        known."""
        if self._trace is None:
            return [(self._keys, None)]
        text = None if self._program is None else self._program.text
        return [
            *_predict_results(
                self._new_scratch_keyspace(), self._trace.commands, text, self._value.called_ms
            )
        ]

    @cached_property
    def is_reproducible(self) -> bool:
        """Whether a correct server with the model's data could have run the script as recorded."""
        program, trace = self._program, self._trace
        if program is None or trace is None or trace.shortened:
            return False
        return can_reproduce_script(
            self._new_scratch_keyspace, program, trace.commands, self._value, known=self._known
        )

    def _new_scratch_keyspace(self) -> Keyspace:
        scratch = Keyspace(self._keyspace.state.version, self._keyspace.slack_ms)
        scratch.restore_keys(self._before)
        scratch.guesses = self._keyspace.guesses
        return scratch


def _predict_results(
    scratch: Keyspace, commands: Sequence[Command], text: bytes | None, time_ms: int
) -> Iterator[tuple[Sequence[bytes], str | None]]:
    """Yield the keys and the result of each command; the result is None if it is not known.

    Args:
        scratch: A copy of the keys before the script. The commands change it.
        commands: The commands that the script executed, as MONITOR showed them.
        text: The script's source, which shows the results that it does not use; None if it was not
            recorded.
        time_ms: When the script was called.
    """
    unused = frozenset() if text is None else _commands_with_unused_results(text)
    for command in commands:
        keys = command_keys_or_none(find(scratch.commands, command), command)
        if not keys:
            continue
        call = Call(scratch.state, scratch.commands, Context(time_ms, random.Random(0)))
        reply = call.run(command)
        is_known = scratch.unknown.isdisjoint(keys) and not isinstance(reply, BadSyntax)
        if not is_known:
            scratch.forget(keys)
        if command[0].upper() in unused and not (is_known and isinstance(reply, Error)):
            yield keys, ""
        else:
            yield keys, repr(reply) if is_known else None


@lru_cache(1000)
def _commands_with_unused_results(text: bytes) -> frozenset[bytes]:
    """Return the commands whose results a script does not use at any call site."""
    source = analyse_script(text)
    unused: set[bytes] = set()
    used: set[bytes] = set()
    for site in source.sites:
        name = site.arguments[0]
        if isinstance(name, bytes):
            (unused if site.unused else used).add(name.upper())
        elif not site.unused:
            return frozenset()
    return frozenset(unused - used if source.complete else ())
