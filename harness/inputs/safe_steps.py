"""How to apply a remedy to Redis or Valkey servers that hold data.

A run tries a setting on empty servers that start with it. Editing a deployment's file and
restarting is another operation, which can erase the data. All advice takes its steps from here, and
tests/inputs/test_safe_steps.py follows them on real servers.
"""

import re
import shlex
from collections.abc import Mapping
from typing import Final, NamedTuple


class Procedure(NamedTuple):
    """The safe way to make one change.

    Attributes:
        steps: What to do on a running server before its configuration is edited.
        warning: A clause about the data that the change can lose.

    Both are format strings with the fields `name` and `value`.
    """

    steps: tuple[str, ...] = ()
    warning: str = ""


_SET: Final = "run `CONFIG SET {name} {value}`"
_AWAIT_REWRITE: Final = (
    "wait until `INFO persistence` shows aof_rewrite_in_progress:0, aof_rewrite_scheduled:0 and "
    "aof_last_bgrewrite_status:ok"
)
_AWAIT_SNAPSHOT: Final = (
    "wait until `INFO persistence` shows rdb_bgsave_in_progress:0 and rdb_last_bgsave_status:ok"
)
_EVICTS: Final = "a server above its memory limit evicts keys at once, unless it has noeviction"
_SLOW_PRIMARY: Final = "a short timeout can replace a slow primary, and lose its latest writes"

# By a pattern for NAME=VALUE, where NAME is a setting or a command. The first match applies, and
# the steps of several changes follow this order.
PROCEDURES: Final[Mapping[str, Procedure]] = {
    "appendonly=yes": Procedure(
        (_SET, _AWAIT_REWRITE),
        "if you edit first and restart, a server without an AOF starts empty",
    ),
    "appendonly=no": Procedure(
        (_SET, "run `BGSAVE`", _AWAIT_SNAPSHOT),
        "if you edit first and restart, the server loads an old snapshot or starts empty",
    ),
    "save=": Procedure((_SET,), "without an append-only file, a restart then loses all new writes"),
    "(dbfilename|appendfilename|appenddirname)=.*": Procedure(
        warning="keep your present {name}, because a server starts empty under a new name"
    ),
    "dir=.*": Procedure(
        warning="a server starts empty in a new directory, so first stop all writes, and on one "
        f"server after another run `SAVE`, run `BGREWRITEAOF`, {_AWAIT_REWRITE}, and copy its "
        "files to its new directory"
    ),
    ".*(append|aof|rdb|save|shutdown).*=.*": Procedure((_SET,)),
    "maxmemory-policy=noeviction|maxmemory=0": Procedure((_SET,)),
    "maxmemory(-policy)?=.*": Procedure((_SET,), _EVICTS),
    "cluster-(replica|slave)-validity-factor=0": Procedure(
        (_SET,), "even an empty replica can then be promoted, which erases its shard"
    ),
    "cluster-node-timeout=.*": Procedure((_SET,), _SLOW_PRIMARY),
    "(min|repl|replica|slave|cluster-replica|cluster-slave)-.*": Procedure((_SET,)),
    "down-after-milliseconds=.*": Procedure(warning=_SLOW_PRIMARY),
    "sentinel reset=": Procedure(
        warning="reset one Sentinel at a time, 30 s apart, and only while the primary is up, "
        "because a Sentinel also forgets the replicas"
    ),
    "cluster failover takeover=": Procedure(
        warning="take over only with a replica that was in sync, and only while its primary is "
        "stopped, because the shard keeps nothing but that replica's data"
    ),
}


def safe_steps(changes: Mapping[str, str]) -> str:
    """Return a clause on how to apply changes to servers with data; empty if any way is safe.

    Args:
        changes: The new value of each setting, as in --option. A command has an empty value.
    """
    remaining = {name.lower(): _unquoted(value) for name, value in changes.items()}
    steps, warnings = [], []
    for pattern, procedure in PROCEDURES.items():
        for name, value in [*remaining.items()]:
            if re.fullmatch(pattern, f"{name}={value}", re.IGNORECASE):
                fields = {"name": name, "value": shlex.quote(remaining.pop(name))}
                steps += [each.format(**fields) for each in procedure.steps]
                warnings.append(procedure.warning.format(**fields))
    order = (
        f"on each running server that holds data, {', '.join(steps)}, and only then edit its "
        "configuration, without a restart"
    )
    return "; ".join(filter(None, [order if steps else "", *dict.fromkeys(warnings)]))


def with_safe_steps(advice: str, changes: Mapping[str, str]) -> str:
    """Append `safe_steps` to advice as a sentence, which ends with a period if the advice does."""
    if not (steps := safe_steps(changes)):
        return advice
    return (
        f"{advice} {as_sentence(steps)}"
        if advice.endswith(".")
        else f"{advice}. {as_sentence(steps)[:-1]}"
    )


def as_sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."


def _unquoted(value: str) -> str:
    return value.replace('"', "").replace("'", "")
