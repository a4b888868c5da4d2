"""The names of clients and keys, so that headlines, pictures and tables agree on them."""

from __future__ import annotations

from harness.history.operations import Op


def client_name(process: object) -> str:
    """Return `client 3`. A history calls a client a process, as Jepsen does; in a report that word
    would also mean the process of a server."""
    return f"client {process}"


def key_names(op: Op) -> list[str]:
    """Return the keys of an operation as the history records them, which is how sentences name
    them: `8`, or `2/x` for the key x of a transaction on group 2."""
    if not isinstance(op.value, list) or len(op.value) != 2 or isinstance(op.value[0], list | dict):
        return []
    key, steps = op.value
    if isinstance(steps, list) and steps and all(map(_is_step, steps)):
        return list(dict.fromkeys(f"{key}/{step[1]}" for step in steps))
    return [str(key)]


def _is_step(step: object) -> bool:
    return (
        isinstance(step, list | tuple)
        and len(step) == 3
        and step[0] in ("r", "read", "w", "write", "append")
    )
