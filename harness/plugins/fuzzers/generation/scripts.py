"""Lua scripts and functions that execute the commands in their arguments."""

import hashlib
import random
from collections.abc import Sequence
from typing import Final

from harness.redis.resp import Command

# ARGV holds each command's length, followed by the command.
_BODY: Final = (
    b"local i,r=1 while ARGV[i] do local j=i+ARGV[i] "
    b"r=redis.%s(unpack(ARGV,i+1,j)) i=j+1 end return r"
)
_CALL, PCALL = _BODY % b"call", _BODY % b"pcall"
# Passes numeric arguments as Lua numbers, which the server must convert back to strings.
PCALL_WITH_NUMBERS: Final = b"for i,a in ipairs(ARGV) do ARGV[i]=tonumber(a) or a end " + PCALL
SCRIPTS: Final = (
    _CALL,
    PCALL,
    _CALL,
    PCALL,
    b"redis.setresp(3) " + PCALL,
    b"redis.replicate_commands() " + _CALL,
    b"#!lua\n" + PCALL,
    b"#!lua flags=allow-oom,allow-stale\n" + _CALL,
    b"#!lua flags=no-writes\n" + PCALL,
)
INVALID_SCRIPTS: Final = (
    b"return (",
    b"#!lua",
    b"#!x\nreturn 1",
    b"#!lua flags=x\nreturn 1",
    b"#!lua x=1\nreturn 1",
    b'#!lua "\nreturn 1',
)
# Keeps the server busy for a few milliseconds. It counts because a script's clock stands still.
DELAY_SCRIPT: Final = b"for i=1,400000 do end"
LIBRARIES: Final = (b"fuzz0", b"fuzz1", b"fuzz2")
_REGISTER: Final = b"redis.register_function('%s',function() end)"
INVALID_LIBRARIES: Final = (
    *INVALID_SCRIPTS,
    b"#!lua\n",
    b"#!lua name=a-b\n",
    b"#!x name=fuzz0\n",
    b"#!lua name=fuzz0 name=fuzz1\n",
    b"#!lua name=fuzz0\nreturn",
    b"#!lua name=fuzz0\n" + _REGISTER % b"a-b",
    b"#!lua name=fuzz0\n" + _REGISTER % b"twice" * 2,
    b"#!lua name=fuzz0\n" + _REGISTER % b"fuzz1",  # may collide with another library's function
)
_CALLS: Final = (b"EVAL", b"EVAL_RO", b"EVALSHA", b"EVALSHA_RO", b"FCALL", b"FCALL_RO")


def sha_of(script: bytes) -> bytes:
    """Return the digest by which EVALSHA names a script."""
    return hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()


def library_code(rng: random.Random, name: bytes) -> bytes:
    """Return a random version of a library with the functions NAME and NAME_ro."""
    return (
        b"#!lua name=%s\nlocal function f(KEYS,ARGV) %s end redis.register_function('%s',f) "
        b"redis.register_function{function_name='%s_ro',callback=f,flags={'no-writes'},"
        b"description='%d'}"
    ) % (name, rng.choice((_CALL, PCALL)), name, name, rng.randrange(100))


def script_arguments(commands: Sequence[Command], keys: Sequence[bytes]) -> Command:
    """Return the arguments, from `numkeys` on, with which a script executes `commands`."""
    arguments = [each for command in commands for each in (b"%d" % len(command), *command)]
    declared = [key for key in keys if key in arguments] or keys[:1]
    return (b"%d" % len(declared), *declared, *arguments)


def inner_commands(command: Command) -> list[Command]:
    """Return the commands that a generated script call executes, or else the command itself."""
    if command[0] not in _CALLS or len(command) < 3 or not command[2].isdigit():
        return [command]
    commands, rest = [], command[3 + int(command[2]) :]
    while rest:
        if not rest[0].isdigit() or not 0 < int(rest[0]) < len(rest):
            return [command]
        end = int(rest[0]) + 1
        commands.append(rest[1:end])
        rest = rest[end:]
    return commands or [command]
