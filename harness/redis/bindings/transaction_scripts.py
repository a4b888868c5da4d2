"""Runs commands in Lua scripts and functions, many of which then fail on purpose.

Redis does not roll back a script, so the writes before the failure must persist.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.client import RedisConnection, WrongReply, replies
from harness.redis.client.connection import error_of_exec

STOPPED: Final = "STOPPED after its writes"
WRONG_TYPE: Final = "WRONGTYPE"
# For each way to fail: the script's last statement, and the text of the expected error. HSET fails
# because the key is not a hash.
FAILING_ENDINGS: Final[Mapping[str, tuple[str, str]]] = {
    "redis.call": ("redis.call('HSET', KEYS[1], 'f', 'v')", WRONG_TYPE),
    "error_reply": (f"return redis.error_reply('{STOPPED}')", STOPPED),
    "error": (f"error('{STOPPED}')", STOPPED),
}
PCALL: Final = "redis.pcall"  # a command in the middle fails, and the script continues
FUNCTION: Final = "FCALL"
FAILING_FUNCTION: Final = "FCALL, redis.call"
# The kinds of script to choose from. Half are plain (None): none of their commands fails.
VARIANTS: Final = (None, None, None, None, *FAILING_ENDINGS, PCALL)
VARIANTS_WITH_FUNCTIONS: Final = (*VARIANTS, FUNCTION, FAILING_FUNCTION)
# The function's arguments are "fail" or "", then for each command its length and its arguments.
LIBRARY: Final = """#!lua name=harness
redis.register_function('harness_run', function(keys, args)
  local done, at = {}, 2
  while at <= #args do
    local last = at + tonumber(args[at])
    done[#done + 1] = redis.call(unpack(args, at + 1, last))
    at = last + 1
  end
  if args[1] == 'fail' then redis.call('HSET', keys[1], 'f', 'v') end
  return done
end)
"""


def build_script(commands: Sequence[Sequence[Any]], how: str | None = None) -> str:
    """Return a Lua script that executes the commands, taking their arguments from ARGV.

    There is one script for each sequence of command lengths, and servers cache them all.

    Args:
        how: One of `VARIANTS`. Unless it is None, the first command must be a write.
    """
    lines, at = [], 1
    for n, command in enumerate(commands):
        arguments = ", ".join(f"ARGV[{i}]" for i in range(at, at + len(command)))
        lines.append(f"local r{n} = redis.call({arguments})")
        if how == PCALL and n == 0:
            lines.append("redis.pcall('HSET', ARGV[2], 'f', 'v')")
        at += len(command)
    if how is not None and how in FAILING_ENDINGS:
        return "\n".join([*lines, FAILING_ENDINGS[how][0]])
    result_names = ", ".join(f"r{n}" for n in range(len(commands)))
    return "\n".join([*lines, f"return {{{result_names}}}"])


class ScriptRunner:
    """Runs commands in a script or a function; falls back to scripts if FCALL is unavailable."""

    def __init__(self) -> None:
        self._has_functions = True

    async def run(
        self,
        connection: RedisConnection,
        names: Sequence[str],
        commands: Sequence[Sequence[Any]],
        how: str | None,
        loaded: list[str] | None = None,
        *,
        in_multi: bool = False,
    ) -> tuple[Sequence[Any] | None, str | None]:
        """Execute commands on the keys `names`; return their replies and the variant that was used.

        The replies are None if the script failed at its end as intended. Other errors are raised.
        If the function library was missing, it is loaded, and its name is appended to `loaded`.
        With `in_multi`, EVAL is the only command of a transaction.
        """
        fails = how == FAILING_FUNCTION or how in FAILING_ENDINGS
        if how in (FUNCTION, FAILING_FUNCTION):
            function_reply = self._has_functions and await self._call_function(
                connection, names, commands, fails, [] if loaded is None else loaded
            )
            if function_reply:
                return None if fails else replies.array(
                    "FCALL", function_reply[0], length=len(commands)
                ), how
            how = "redis.call" if fails else None
        arguments = [argument for command in commands for argument in command]
        script = build_script(commands, how)
        send = _reply_in_multi if in_multi else _reply_or_error
        reply = await send(connection, "EVAL", script, len(names), *names, *arguments)
        if fails:
            _check_expected_error("EVAL", reply, FAILING_ENDINGS[how or ""][1])
            return None, how
        if isinstance(reply, Exception):
            raise reply
        return replies.array("EVAL", reply, length=len(commands)), how

    async def _call_function(
        self,
        connection: RedisConnection,
        names: Sequence[str],
        commands: Sequence[Sequence[Any]],
        fails: bool,
        loaded: list[str],
    ) -> tuple[Any] | None:
        """Run the commands by FCALL; return the reply in a 1-tuple, or None if FCALL is unknown."""
        arguments: list[Any] = ["fail" if fails else ""]
        for command in commands:
            arguments += [len(command), *command]
        call = "FCALL", "harness_run", len(names), *names, *arguments
        reply = await _reply_or_error(connection, *call)
        if "Function not found" in str(reply):
            await connection.call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
            loaded.append("harness")
            reply = await _reply_or_error(connection, *call)
        if isinstance(reply, Exception) and "unknown command" in str(reply).lower():
            self._has_functions = False
            return None
        if fails:
            _check_expected_error("FCALL", reply, WRONG_TYPE)
        elif isinstance(reply, Exception):
            raise reply
        return (reply,)


async def _reply_or_error(connection: RedisConnection, *command: Any) -> Any:
    """Send a command and return its reply. An error reply is returned, not raised."""
    (reply,) = await connection.calls(command)
    return reply


async def _reply_in_multi(connection: RedisConnection, *command: Any) -> Any:
    """Like `_reply_or_error`, in a transaction. Raises if the whole transaction is refused."""
    multi, queued, result = await connection.calls(("MULTI",), command, ("EXEC",))
    if isinstance(result, Exception):
        raise queued if isinstance(queued, Exception) else error_of_exec(multi, [queued], result)
    return replies.array("EXEC", result, length=1)[0]


def _check_expected_error(command: str, reply: Any, expected: str) -> None:
    """Verify that a script failed with the expected error. Any other error is raised."""
    if not isinstance(reply, rx.ResponseError):
        raise WrongReply(command, reply, f"an error: {expected}")
    if expected not in str(reply):
        raise reply
