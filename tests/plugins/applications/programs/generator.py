"""Generates a program: connections that send commands, pipelines, transactions and scripts.

Each program uses only a few data types, so that its commands often use the same keys. A program
depends only on the seed and on the server's COMMAND DOCS.
"""

import hashlib
import random
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from tests.plugins.applications.programs.commands import (
    KEYS_PER_TYPE,
    TYPES,
    Command,
    CommandGenerator,
    Doc,
    allowed_commands,
    key_name,
)

Pipeline = list[Command]
PIPELINES_PER_PROGRAM: Final = 120  # across all connections
# The commands that create a key of each type. `@` stands for the key.
_INITIAL_COMMANDS: Final = {
    "string": ("SET @ 10",),
    "bitmap": ("SET @ foobar",),
    "hyperloglog": ("PFADD @ a b",),
    "list": ("RPUSH @ a b c 1 2 a",),
    "hash": ("HSET @ a 1 b 2 c x",),
    "set": ("SADD @ a b c 1",),
    "sorted-set": ("ZADD @ 1 a 2 b 2 c 3.5 1",),
    "geo": ("GEOADD @ 13.361389 38.115556 a 15.087269 37.502669 b 14 38 c",),
    "stream": (
        *(f"XADD @ {number}-0 a {number}" for number in range(1, 5)),
        "XGROUP CREATE @ g1 0",
        "XREADGROUP GROUP g1 c1 COUNT 2 STREAMS @ >",
    ),
    "array": ("ARSET @ 0 a b 1 2",),
    "module": ("VADD @ VALUES 2 1 0 a", "VADD @ VALUES 2 0 1 b"),
}
# These make the replicas of released versions differ, which fails the check `copies`.
_DIVERGING_COMMANDS: Final = ("XREADGROUP", "XCLAIM", "XAUTOCLAIM")
# Bodies of stored scripts and functions, which take any keys and arguments.
_STORED_SCRIPTS: Final = (
    "return redis.call('TYPE', KEYS[1])",
    "return redis.call('EXISTS', unpack(KEYS))",
    "return redis.call('SET', KEYS[1], ARGV[1] or 'none')",
    "if redis.call('EXISTS', KEYS[1]) == 1 then return redis.call('PEXPIRE', KEYS[1], 90000) end",
    "return redis.call('INCRBYFLOAT', '{p}undeclared', #KEYS / 3)",
)
# Ends of generated scripts; `r` holds the replies of the script's commands.
_SCRIPT_ENDINGS: Final = (
    "return r",
    "return r[1]",
    "return r[#r]",
    "return type(r[1])",
    "return cjson.encode(r[1])",
    "return redis.call('SET', '{p}undeclared', (tonumber(r[1]) or 1) / 7)",
    "if r[1] then return redis.call('RPUSH', '{p}log', type(r[1])) end",
    "return redis.call('SET', '{p}time', redis.call('TIME')[2])",
    "return redis.error_reply('REJECTED by the script')",
)


class Connection(NamedTuple):
    protocol: int
    pipelines: list[Pipeline]


class Program(NamedTuple):
    """A generated application: `setup` runs first, and then the connections run concurrently."""

    setup: Pipeline
    connections: list[Connection]


def generate(docs: Mapping[str, Doc], seed: int, *, has_replica: bool = False) -> Program:
    """Return the program of a seed, given the reply to COMMAND DOCS."""
    avoided = _DIVERGING_COMMANDS if has_replica else ()
    allowed = {name: doc for name, doc in allowed_commands(docs).items() if name not in avoided}
    return _ProgramGenerator(allowed, random.Random(seed)).program()


class _ProgramGenerator:
    def __init__(self, docs: Mapping[str, Doc], rng: random.Random) -> None:
        self._docs, self._rng = docs, rng
        groups = {doc["group"] for doc in docs.values()}
        self._types = rng.sample([kind for kind in TYPES if kind in groups], 3)
        self._commands = CommandGenerator(docs, self._types, rng)
        self._typed = [name for name, doc in docs.items() if doc["group"] in self._types]
        self._generic = [name for name, doc in docs.items() if doc["group"] == "generic"]
        self._scripting = [name for name, doc in docs.items() if doc["group"] == "scripting"]
        self._others = sorted(docs.keys() - {*self._generic, *self._scripting})
        self._others = [name for name in self._others if docs[name]["group"] not in TYPES]

    def program(self) -> Program:
        rng, setup = self._rng, list(self._setup_commands())
        count = rng.choice((1, 2, 3, 4))
        return Program(
            setup,
            [
                Connection(
                    rng.choice((2, 3)),
                    [self._random_pipeline() for _ in range(PIPELINES_PER_PROGRAM // count)],
                )
                for _ in range(count)
            ],
        )

    def _setup_commands(self) -> Iterator[Command]:
        for kind in self._types:
            for number in range(1, KEYS_PER_TYPE + 1):
                yield from self._initial_commands(kind, number)
        yield ["DUMP", key_name(self._types[0], 1)]
        functions = [
            f"redis.register_function{{function_name='f{number}', "
            f"callback=function(KEYS, ARGV) {body} end, "
            f"flags={{{repr('no-writes') if number < 2 else ''}}}}}"
            for number, body in enumerate(_STORED_SCRIPTS)
        ]
        library = "\n".join(["#!lua name=generated", *functions])
        self._commands.pools = {
            "script": _STORED_SCRIPTS,
            "sha1": [hashlib.sha1(body.encode()).hexdigest() for body in _STORED_SCRIPTS],
            "function": [f"f{number}" for number in range(len(_STORED_SCRIPTS))],
            "function-code": [library],
        }
        yield from (["SCRIPT", "LOAD", body] for body in _STORED_SCRIPTS)
        if "FUNCTION LOAD" in self._docs:
            yield ["FUNCTION", "LOAD", library]

    def _initial_commands(self, kind: str, number: int) -> Pipeline:
        commands = (
            line.replace("@", key_name(kind, number)).split() for line in _INITIAL_COMMANDS[kind]
        )
        return [each for each in commands if each[0] in self._docs or each[0] != "XREADGROUP"]

    def _random_pipeline(self) -> Pipeline:
        rng = self._rng
        shape = rng.choices(("single", "pipeline", "transaction", "refill"), (55, 25, 15, 5))[0]
        if shape == "refill":  # recreate a key, because pops and deletions drain the data
            kind, number = rng.choice(self._types), rng.randint(1, KEYS_PER_TYPE)
            return [["DEL", key_name(kind, number)], *self._initial_commands(kind, number)]
        commands = [
            self._random_command() for _ in range(1 if shape == "single" else rng.randint(2, 5))
        ]
        if shape != "transaction":
            return commands
        watched = key_name(rng.choice(self._types), rng.randint(1, KEYS_PER_TYPE))
        before = [["WATCH", watched], self._data_command()] if rng.random() < 0.4 else []
        return [*before, ["MULTI"], *commands, ["EXEC" if rng.random() < 0.9 else "DISCARD"]]

    def _random_command(self) -> Command:
        rng = self._rng
        kind = rng.choices(("data", "script", "call", "scripting", "other"), (85, 7, 5, 1.5, 1.5))
        if kind == ["data"]:
            return self._data_command()
        if kind == ["script"]:
            return self._random_script()
        calls = [name for name in self._scripting if " " not in name]
        names = {"call": calls, "scripting": self._scripting, "other": self._others}[kind[0]]
        command = self._commands.generate(rng.choice(names))
        # COMMAND DOCS marks the keys as optional, so generate exactly as many as numkeys says.
        if command[0] in calls:
            keys = [key_name(rng.choice(self._types), n + 1) for n in range(int(command[2]))]
            command[3:] = [*keys, str(rng.randint(0, 9))]
        return command

    def _data_command(self) -> Command:
        names = self._typed if self._rng.random() < 0.8 else self._generic
        return self._commands.generate(self._rng.choice(names))

    def _random_script(self) -> Command:
        """Return an EVAL of a new script that executes generated commands."""
        rng = self._rng
        keys: list[str] = []
        arguments: list[str] = []
        calls = []
        for _ in range(rng.randint(1, 3)):
            name, *command_arguments = self._data_command()
            expressions = [repr(name)]
            for argument in command_arguments:
                table, values = (
                    ("KEYS", keys) if argument.startswith("{p}") else ("ARGV", arguments)
                )
                values.append(argument)
                expressions.append(f"{table}[{len(values)}]")
            calls.append(f"redis.{rng.choice(('call', 'pcall'))}({', '.join(expressions)})")
        body = f"local r = {{{', '.join(calls)}}} {rng.choice(_SCRIPT_ENDINGS)}"
        resp3 = "redis.setresp(3) " if rng.random() < 0.1 else ""
        return ["EVAL", resp3 + body, str(len(keys)), *keys, *arguments]
