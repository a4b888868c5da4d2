"""Turns the labels of an operation's commands into commands that redis-cli can send.

A label is written for a drawing, and may abbreviate, as `EVAL cas k1 2 3` does. Only labels that
are known to be complete are accepted.
"""

import re
from collections.abc import Sequence
from typing import Final

from harness.redis.bindings.write_variants import EXEC_WITH_ERROR, FAILING_SCRIPT

_COMPLETE: Final = re.compile(
    r"MULTI|EXEC|UNWATCH|WAIT \d+ \d+|WAITAOF \d+ \d+ \d+|"
    r"(GET|EXISTS|DEL|WATCH|PTTL|SMEMBERS|LPOP|RPOP) K|(SET|SADD|RPUSH|INCRBY) K -?\d+|"
    r"MGET( K)+|"
    r"SET K \d+ PX \d+|LRANGE K 0 -1|XADD K \* \w+ \d+|XRANGE K - \+".replace("K", r"[\w:{}/.-]+")
)
_SCRIPT: Final = 'EVAL "'


def eval_command(script: str, keys: Sequence[str], *arguments: object) -> str:
    """Return the call of a script that has no comments, on one line."""
    text = " ".join(script.split()).replace('"', '\\"')
    return " ".join([f'{_SCRIPT}{text}" {len(keys)}', *keys, *map(str, arguments)])


def literal_commands(labels: Sequence[str], how: str | None) -> list[str] | None:
    """Return the commands of an operation that was sent in the variant `how`, if they are known."""
    if labels and labels[0] == "MULTI … EXEC":
        waits = [each for each in labels if each.startswith("WAIT")]
        labels = ["MULTI", *labels[1 : len(labels) - len(waits)], "EXEC", *waits]
    commands = []
    for label in labels:
        if label.startswith(_SCRIPT):
            commands.append(label)
            continue
        for command, _, wrapper in (part.partition(" in ") for part in label.split(", ")):
            if not _COMPLETE.fullmatch(command) or wrapper not in ("", "MULTI", "EVAL"):
                return None
            commands += _wrapped(command, wrapper, how) if wrapper else [command]
    return commands or None


def _wrapped(command: str, wrapper: str, how: str | None) -> list[str]:
    """Return a command in a transaction or a script; see `send_write`."""
    name, key, *arguments = command.split()
    if wrapper == "MULTI":
        return ["MULTI", command, *([f"HSET {key} f v"] if how == EXEC_WITH_ERROR else []), "EXEC"]
    call = f'redis.call("{name}", KEYS[1], unpack(ARGV))'
    failing = f'{call} redis.call("HSET", KEYS[1], "f", "v")'
    script = failing if how == FAILING_SCRIPT else f"return {call}"
    return [eval_command(script, [key], *arguments)]
