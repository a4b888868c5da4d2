"""Scripts and functions that execute commands, many of which fail afterwards: what they have
written stays."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.client import RedisConnection, WrongReply, replies

STOPPED: Final = "STOPPED after its writes"
WRONG_TYPE: Final = "WRONGTYPE"
# How a script ends after its commands, and what its error then says. The key is no hash.
ENDS: Final[Mapping[str, tuple[str, str]]] = {
    "redis.call": ("redis.call('HSET', KEYS[1], 'f', 'v')", WRONG_TYPE),
    "error_reply": (f"return redis.error_reply('{STOPPED}')", STOPPED),
    "error": (f"error('{STOPPED}')", STOPPED),
}
PCALL: Final = "redis.pcall"  # a command in the middle fails, and the script goes on
FUNCTION: Final = "FCALL"
FAILING_FUNCTION: Final = "FCALL, redis.call"
# Half of the scripts are as most are.
WAYS: Final = (None, None, None, None, *ENDS, PCALL)
WAYS_WITH_FUNCTIONS: Final = (*WAYS, FUNCTION, FAILING_FUNCTION)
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


def script_of(commands: Sequence[Sequence[Any]], how: str | None = None) -> str:
    """Return a script that executes commands whose words are its arguments. It has no loop: a
    server that renews a lease can't tell how long one takes, and prepares for the worst. So there
    is a text for each sequence of lengths, all of which servers keep. `how`: one of `WAYS`; if it
    is given, the first command must write."""
    lines, at = [], 1
    for n, command in enumerate(commands):
        words = ", ".join(f"ARGV[{i}]" for i in range(at, at + len(command)))
        lines.append(f"local r{n} = redis.call({words})")
        if how == PCALL and n == 0:
            lines.append("redis.pcall('HSET', ARGV[2], 'f', 'v')")
        at += len(command)
    if how is not None and how in ENDS:
        return "\n".join([*lines, ENDS[how][0]])
    found = ", ".join(f"r{n}" for n in range(len(commands)))
    return "\n".join([*lines, f"return {{{found}}}"])


class Scripts:
    """Sends scripts and functions. Where a server has no functions, it sends scripts instead."""

    def __init__(self) -> None:
        self._has_functions = True

    async def run(
        self,
        connection: RedisConnection,
        names: Sequence[str],
        commands: Sequence[Sequence[Any]],
        how: str | None,
    ) -> tuple[Sequence[Any] | None, str | None]:
        """Execute commands on these keys; return their replies, None if the script failed after
        them, as it should, and how it was done in the end. Raises other errors."""
        fails = how == FAILING_FUNCTION or how in ENDS
        if how in (FUNCTION, FAILING_FUNCTION):
            sent = self._has_functions and await self._call(connection, names, commands, fails)
            if sent:
                return None if fails else replies.array("FCALL", sent[0], length=len(commands)), how
            how = "redis.call" if fails else None
        words = [word for command in commands for word in command]
        script = script_of(commands, how)
        reply = await _reply(connection, "EVAL", script, len(names), *names, *words)
        if fails:
            _check_failed("EVAL", reply, ENDS[how or ""][1])
            return None, how
        if isinstance(reply, Exception):
            raise reply
        return replies.array("EVAL", reply, length=len(commands)), how

    async def _call(
        self,
        connection: RedisConnection,
        names: Sequence[str],
        commands: Sequence[Sequence[Any]],
        fails: bool,
    ) -> tuple[Any] | None:
        """Return the reply of the function, None if the server has none."""
        words: list[Any] = ["fail" if fails else ""]
        for command in commands:
            words += [len(command), *command]
        call = "FCALL", "harness_run", len(names), *names, *words
        reply = await _reply(connection, *call)
        if "Function not found" in str(reply):  # on a server that nobody has told of it
            await connection.call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
            reply = await _reply(connection, *call)
        if isinstance(reply, Exception) and "unknown command" in str(reply).lower():
            self._has_functions = False
            return None
        if fails:
            _check_failed("FCALL", reply, WRONG_TYPE)
        elif isinstance(reply, Exception):
            raise reply
        return (reply,)


async def _reply(connection: RedisConnection, *command: Any) -> Any:
    """Return the reply to a command; an error reply as an exception."""
    (reply,) = await connection.calls(command)
    return reply


def _check_failed(command: str, reply: Any, says: str) -> None:
    """Check that a script has failed at its end. Raises the error if it is another one."""
    if not isinstance(reply, rx.ResponseError):
        raise WrongReply(command, reply, f"an error: {says}")
    if says not in str(reply):
        raise reply
