"""Reruns a recorded script, guessing the results that the server chooses freely.

The interpretation of a script stops at the first result that the data does not determine, because a
wrong guess would be a false positive. Here the script continues with a value that a correct server
could have returned: a time during the call, some order of a set, the engine's reply to any command.
If the script then issues exactly the commands that MONITOR showed and returns the recorded reply,
the model's data explains everything that it did. A failure proves nothing, and the model's keys do
not change.
"""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from itertools import islice
from typing import Any, Final

from harness.history.recorded_commands import RecordedCommand
from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.execution import Call
from targets.engine.history_encoding import command_bytes
from targets.engine.lua.static_analysis import CallSite
from targets.engine.models.keyspace import Keyspace, to_history_args
from targets.engine.models.nondeterminism import reads_other_keys
from targets.engine.models.replies import is_error
from targets.engine.models.script_interpretation import Program, ScriptInterpretation
from targets.engine.table import CommandSpec

MAX_TIMES: Final = 4  # values of TIME that are tried for one call
_SECOND_US: Final = 1_000_000
_NUMBER: Final = re.compile(r"\d{1,20}(?:\.\d{1,20})?(?:e\+\d\d)?")
_STORING: Final = frozenset({"MSET", "PSETEX", "SET", "SETEX"})
_REFUSED: Final = Error("ERR the server has refused the command")


def can_reproduce_script(
    scratch: Callable[[], Keyspace],
    program: Program,
    trace: Sequence[Command],
    value: RecordedCommand,
    *,
    known: bool,
) -> bool:
    """Return whether a rerun of a script can issue the recorded commands and reply.

    Args:
        scratch: Returns a new copy of the keys before the script.
        program: The script.
        trace: The commands that it executed, as MONITOR showed them.
        value: The call, its reply, and the Unix times in ms of the request and the reply.
        known: Whether the reply was recorded.
    """
    words, seen, called, returned = value
    keyspace = scratch()
    earliest_us = (called - keyspace.slack_ms) * 1000
    latest_us = ((returned or called) + keyspace.slack_ms + 1) * 1000
    # Scripts often store or return the time that they read, so try times that the recording
    # contains.
    candidate_times = _candidate_times_us(repr((trace, seen)), range(earliest_us, latest_us))
    for time_us in islice(dict.fromkeys([called * 1000, *candidate_times]), MAX_TIMES):
        run = _ScriptReproduction(keyspace, program, trace, (called, returned), lambda keys: None)
        run.time_us, run.context.rng = time_us, random.Random(0)
        run.interpret(command_bytes(words), failed=is_error(seen))
        is_complete = run.stopped is None and not run.diverged
        if is_complete and (not known or keyspace.to_history_reply(words, run.reply) == seen):
            return True
        if not run.has_read_time:
            break
        keyspace = scratch()
    return False


def _candidate_times_us(text: str, interval_us: range) -> Iterator[int]:
    """Yield the times within an interval that the numbers in a text can stand for.

    A number may be a Unix time in seconds, milliseconds or microseconds, or the microseconds within
    a second.
    """
    first, last = interval_us[0], interval_us[-1]
    for number in map(Decimal, _NUMBER.findall(text)):
        times = [int(number * unit_us) for unit_us in (1, 1000, _SECOND_US)]
        if number < _SECOND_US:
            times += [end - end % _SECOND_US + int(number) for end in (first, last)]
        yield from (time for time in times if time in interval_us)


class _ScriptReproduction(ScriptInterpretation):
    """A rerun of a script that uses possible values for nondeterministic results.

    It stops only where the model knows no possible result.

    Attributes:
        time_us: The Unix time that TIME returns.
    """

    time_us = 0
    has_read_time = False

    def _on_unspecified(self, what: str) -> None:
        """Continue where Lua's result is unspecified, using this interpreter's result."""

    def _on_error(self, error: Error) -> None:
        self.reply = error

    def _on_refusal(self, command: Command, site: CallSite) -> Error | None:
        if not self._is_next_in_trace(command):
            return _REFUSED
        self.executed.append(command)
        self._keyspace.forget(command[1:])  # any argument may be a key that it writes
        self._stop_if_result_is_used(command, site)
        return None

    def _stop_if_result_is_used(self, command: Command, site: CallSite) -> None:
        """Handle a command with an unknown result: stop unless the script never uses that
        result."""
        if not (site.unused and self._analysis.complete):
            self._stop(f"{command[0].decode('latin-1').upper()} in a script")

    def _execute(
        self, entry: CommandSpec[Any], command: Command, keys: Sequence[bytes], site: CallSite
    ) -> Any:
        keyspace, name = self._keyspace, entry.name
        if name == "TIME":
            self.has_read_time = True
            return [b"%d" % part for part in divmod(self.time_us, _SECOND_US)]
        if self._is_determined(name, command, keys):
            reply = Call.run(self, command)
            if not isinstance(reply, Error):
                return reply
        is_possible = bool(keys) and keyspace.unknown.isdisjoint(keys)
        before = {key: keyspace.copy(key) for key in keys}
        reply = Call.run(self, command)
        keyspace.restore_keys(before)
        keyspace.guessed.clear()
        keyspace.apply(command, self._times)
        if keyspace.guessed:
            reply = keyspace.guessed[-1]
        # The result of a write such as SPOP says what it changed. The script may use that result
        # only if the model has made the same change, because later commands are checked against the
        # model.
        if entry.write and not keyspace.unknown.isdisjoint(keys):
            is_possible = False
        if name in _STORING and reply == "OK" and keyspace.unknown.isdisjoint(keys):
            is_possible = True  # the command has overwritten the values without reading them
        if name.startswith("SORT") and reads_other_keys(to_history_args(command)):
            is_possible = False
            keyspace.forget(keys[1:])
        if is_possible and not isinstance(reply, BadSyntax):
            return reply
        self._stop_if_result_is_used(command, site)
        return None
