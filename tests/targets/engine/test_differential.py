"""Compares every engine command, with valid and invalid arguments, with a live Redis 7.0.

`python -m pytest -m soak tests/targets/engine/test_differential.py` runs 200,000 commands and
prints the counts. Each command must succeed at least 100 times and return an error at least 100
times.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from tests.support.command_shapes import EXCLUDED_COMMANDS, KEYS, SHAPES, RandomCommands
from tests.support.exploration import seeds, soak
from tests.support.live_redis import redis_server
from tests.support.redis_plugin.engine_comparison import Comparison

pytestmark = pytest.mark.real

# Commands for which no arguments are invalid.
ALWAYS_VALID: set[str] = {"ECHO"} & set(SHAPES)
SCRIPTS = (
    "return redis.call('GET', KEYS[1])",
    "return {ARGV[1], #KEYS}",
    "return redis.call('RPUSH', KEYS[1], ARGV[1])",
)
# Argument templates of the commands whose replies depend on randomness, time or a value's encoding.
# Only the type and length of these replies are compared.
NONDETERMINISTIC_SHAPES = {
    "SPOP": "set ?small",
    "SRANDMEMBER": "set ?small",
    "HRANDFIELD": "hash ?small ?WITHVALUES",
    "ZRANDMEMBER": "zset ?small ?WITHSCORES",
    "RANDOMKEY": "",
    "TIME": "",
    "DUMP": "any",
    "OBJECT|ENCODING": "any",
    "MEMORY|USAGE": "any",
}
HELP = {name for name in EXCLUDED_COMMANDS if name.endswith("|HELP")}
EXACTLY_COMPARED = EXCLUDED_COMMANDS - set(NONDETERMINISTIC_SHAPES) - HELP


class AllCommandsGenerator(RandomCommands):
    """Generates every engine command, including those that `SHAPES` omits.

    Args:
        dumped: Returns a DUMP payload for use in RESTORE.
    """

    def __init__(
        self, rng: random.Random, now_ms: Callable[[], int], dumped: Callable[[], bytes]
    ) -> None:
        super().__init__(rng, now_ms)
        self._dumped = dumped
        self._script_shas: list[str] = ["0" * 40]

    def add_script_sha(self, sha: str) -> None:
        self._script_shas.append(sha)

    def valid_command(self, name: str) -> list[str | bytes]:
        """Return a command whose arguments are likely to be valid."""
        rng = self._rng
        if name in SHAPES:
            return list(self.generate_command(name))
        if name in NONDETERMINISTIC_SHAPES:
            shapes = NONDETERMINISTIC_SHAPES[name].split()
            arguments = [word for shape in shapes for word in self._expand_shape(shape)]
            return [*name.split("|"), *arguments]
        match name:
            case "EVAL" | "EVAL_RO":
                keys = [self._random_key("string")][: rng.randrange(2)]
                return [name, rng.choice(SCRIPTS), str(len(keys)), *keys, *self._m()]
            case "EVALSHA" | "EVALSHA_RO":
                return [
                    name,
                    rng.choice(self._script_shas),
                    "1",
                    self._random_key("string"),
                    *self._m(),
                ]
            case "RESTORE":
                more = ["REPLACE"][: rng.randrange(2)] + ["ABSTTL"][: rng.randrange(2)]
                return [
                    name,
                    self._any()[0],
                    rng.choice(["0", "0", "100000"]),
                    self._dumped(),
                    *more,
                ]
            case "SCRIPT|LOAD":
                return ["SCRIPT", "LOAD", rng.choice(SCRIPTS)]
            case "SCRIPT|EXISTS":
                return ["SCRIPT", "EXISTS", rng.choice(self._script_shas)]
        return [*name.split("|")]

    def invalid_command(self, name: str) -> list[str | bytes]:
        """Return a generated command with one or two arguments added, removed or replaced."""
        rng, first_argument = self._rng, 1 + name.count("|")
        arguments = self.valid_command(name)
        for _ in range(rng.randint(1, 2)):
            at = (
                rng.randrange(first_argument, len(arguments))
                if len(arguments) > first_argument
                else None
            )
            mutation = rng.randrange(4)
            if mutation == 0 or at is None:
                arguments.insert(
                    rng.randint(first_argument, len(arguments)),
                    rng.choice(["x", "", "-1", "9" * 20]),
                )
            elif mutation == 1:
                del arguments[at]
            elif mutation == 2:
                del arguments[at:]
            else:
                arguments[at] = rng.choice(["x", "", "-1", "1.5", "nan", "9" * 20, "(", "-"])
        return arguments


def kind_and_length(reply: bytes) -> bytes:
    """Return the type of a nondeterministic reply, with its length if it is an aggregate.

    Errors and nil replies are returned unchanged.
    """
    line = reply.partition(b"\r\n")[0]
    if line[:1] == b"-" or line in (b"$-1", b"*-1", b"_"):
        return line
    return line if line[:1] in b"*%~" else line[:1]


def compare_random_commands(
    port: int, seed: int, count: int, successes: Counter[str], errors: Counter[str]
) -> None:
    """Compare up to `count` commands with Redis, and count successes and errors by command."""
    comparison = Comparison(port, seed)
    rng = random.Random(f"{seed}/wider")
    names = sorted({*SHAPES, *EXCLUDED_COMMANDS} - HELP)

    def dumped() -> bytes:
        keys = list(comparison.state.values)
        raw = comparison.redis.call("DUMP", rng.choice(keys)) if keys else b"$-1\r\n"
        return b"x" if raw.startswith(b"$-1") else raw.partition(b"\r\n")[2][:-2]

    shapes = AllCommandsGenerator(rng, comparison.now_ms, dumped)
    for _ in range(count):
        use_invalid = rng.random() < 0.4
        counts = errors if use_invalid else successes
        # Prefer commands with low counts, so that every command reaches the required minimum.
        name = min(rng.sample(names, 4), key=lambda n: counts[n])
        if name.startswith("FLUSH") and not use_invalid and rng.random() < 0.95:
            continue  # otherwise the data set would stay small
        command = shapes.invalid_command(name) if use_invalid else shapes.valid_command(name)
        if "group" in SHAPES.get(name, "") and rng.random() < 0.5:
            # create a consumer group, because otherwise few commands would find one
            for key in [k for k in KEYS["stream"] if k in command]:
                comparison.step(["XGROUP", "CREATE", key, "g", "0", "MKSTREAM"])
        reply = compare_command(comparison, name, command)
        (errors if reply[:1] == b"-" else successes)[name] += 1
        if name == "SCRIPT|LOAD" and reply[:1] == b"$":
            shapes.add_script_sha(reply.split(b"\r\n")[1].decode())
    comparison.end()


def compare_command(comparison: Comparison, name: str, command: Sequence[str | bytes]) -> bytes:
    if name not in NONDETERMINISTIC_SHAPES:
        return comparison.step(command)
    reply, got, effects, engine_effects = comparison.run(command)
    assert kind_and_length(reply) == kind_and_length(got), (command, reply, got)
    assert len(effects) == len(engine_effects), (command, effects, engine_effects)
    if name == "SPOP" and reply[:1] != b"-":
        # Redis and the engine may have popped different members.
        comparison.step(["DEL", command[1]])
    return reply


@pytest.mark.timeout(7200)
@pytest.mark.parametrize(
    ("server_seeds", "commands_per_server", "minimum"),
    [([1], 6000, 1), soak(seeds(50, nightly=50), 4000, 100)],
    ids=["short", "long"],
)
def test_every_command_matches_redis(
    tmp_path: Path, server_seeds: Sequence[int], commands_per_server: int, minimum: int
) -> None:
    successes, errors = Counter[str](), Counter[str]()
    for seed in server_seeds:
        folder = tmp_path / str(seed)
        folder.mkdir()
        with redis_server(folder, "--repl-diskless-sync", "no") as port:
            compare_random_commands(port, seed, commands_per_server, successes, errors)
    all_names = sorted({*SHAPES, *EXCLUDED_COMMANDS} - HELP)
    print(f"\n{successes.total() + errors.total()} commands; right and wrong:")
    print(", ".join(f"{name} {successes[name]} {errors[name]}" for name in all_names))
    assert {n for n in all_names if successes[n] < minimum} <= {"SCRIPT|KILL"}
    assert {n for n in all_names if errors[n] < minimum} <= ALWAYS_VALID
