"""Formats client and key names consistently for headlines, diagrams and tables."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum, auto
from typing import Final

from harness.history.operations import Op
from harness.history.table import depends_only_on_key

# In recorded traffic, a process number modulo this value is the number of the connection.
CONNECTION_NUMBER_MODULUS: Final = 1_000_000
# The workload `register` numbers its rarely written ("quiet") keys from 10**9, and its batches of
# cold keys from 2 * 10**9.
_KEY_RANGE: Final = 10**9
_KEY_PREFIXES: Final = {1: "q", 2: "b"}


class Naming(Enum):
    """How messages name the keys and clients of a history."""

    VERBATIM = auto()  # an imported history, whose numbers are the user's
    WORKLOAD = auto()  # a run of a workload: `key q4`
    TRAFFIC = auto()  # recorded traffic: `connection 4`


# Many checkers see only operations, so the naming is context instead of an argument of each.
_naming: ContextVar[Naming] = ContextVar("naming", default=Naming.VERBATIM)


@contextmanager
def use_naming(naming: Naming) -> Iterator[None]:
    """Apply a history's naming to the messages that are composed within the block."""
    token = _naming.set(naming)
    try:
        yield
    finally:
        _naming.reset(token)


def key_label(key: object) -> str:
    """Return the name of a key for a message, under the naming in use."""
    return key_name(key) if _naming.get() is Naming.WORKLOAD else str(key)


def client_name(process: object, naming: Naming | None = None) -> str:
    """Return the display name of a client, such as `client 3`.

    A history calls a client a process, as Jepsen does. Reports avoid that word, because it could
    also mean a server process.

    Args:
        naming: The naming of the client's history. The default is the naming in use.
    """
    if (naming or _naming.get()) is Naming.TRAFFIC and str(process).isdecimal():
        return f"connection {int(str(process)) % CONNECTION_NUMBER_MODULUS}"
    return f"client {process}"


def key_name(key: object) -> str:
    """Return the display name of a key of a run: `8` for 8, and `q4` for 1000000004."""
    if type(key) is int and key // _KEY_RANGE in _KEY_PREFIXES and key % _KEY_RANGE < 10**6:
        return f"{_KEY_PREFIXES[key // _KEY_RANGE]}{key % _KEY_RANGE}"
    return str(key)


def key_number(name: str) -> int | None:
    """Return the numbered key that has this display name, if any; the inverse of `key_name`."""
    for multiple, prefix in {0: "", **_KEY_PREFIXES}.items():
        digits = name.removeprefix(prefix)
        if name.startswith(prefix) and digits.isdecimal() and len(digits) < 20:
            return multiple * _KEY_RANGE + int(digits)
    return None


@depends_only_on_key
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
    return [key_name(key)]


def _is_transaction_step(step: object) -> bool:
    return (
        isinstance(step, list | tuple)
        and len(step) == 3
        and step[0] in ("r", "read", "w", "write", "append")
    )
