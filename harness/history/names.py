"""Formats client and key names consistently for headlines, diagrams and tables."""

from __future__ import annotations

from harness.history.operations import Op


def client_name(process: object) -> str:
    """Return the display name of a client, such as `client 3`.

    A history calls a client a process, as Jepsen does. Reports avoid that word, because it could
    also mean a server process.
    """
    return f"client {process}"


def key_names(op: Op) -> list[str]:
    """Return the display names of the keys that an operation uses.

    Examples: `8`, or `2/x` for the key x of a transaction that uses the independent set of keys
    number 2.
    """
    if not isinstance(op.value, list) or len(op.value) != 2 or isinstance(op.value[0], list | dict):
        return []
    key, steps = op.value
    if isinstance(steps, list) and steps and all(map(_is_transaction_step, steps)):
        return list(dict.fromkeys(f"{key}/{step[1]}" for step in steps))
    return [str(key)]


def _is_transaction_step(step: object) -> bool:
    return (
        isinstance(step, list | tuple)
        and len(step) == 3
        and step[0] in ("r", "read", "w", "write", "append")
    )
