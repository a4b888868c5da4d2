"""Validates the type and range of replies. An invalid reply is a violation.

A server that replies to GET with an integer, to SET with anything but OK, or to PING with another
client's token has mixed up or fabricated replies. The operation is recorded with an error that
begins with `wrong reply: `, which the check `replies` reports. Error replies are not invalid; the
module `errors` classifies them.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

from harness.client import WrongReply

_DECIMAL: Final = re.compile(r"0|-?[1-9][0-9]{0,18}")


def ok(command: str, reply: Any) -> None:
    """Raise `WrongReply` unless the reply is OK."""
    if reply != "OK":
        raise WrongReply(command, reply, "OK")


def integer(command: str, reply: Any, *, least: int | None = None, most: int | None = None) -> int:
    """Return a reply that is an integer from `least` to `most`. Raises `WrongReply`."""
    if type(reply) is not int:
        raise WrongReply(command, reply, "an integer")
    if (least is not None and reply < least) or (most is not None and reply > most):
        bounds = f"{least} to {most}" if most is not None else f"{least} or more"
        raise WrongReply(command, reply, bounds)
    return reply


def number(command: str, reply: Any) -> int | None:
    """Parse a reply that is a decimal string, or return None for nil. Raises `WrongReply`."""
    if reply is None:
        return None
    if not isinstance(reply, str) or not _DECIMAL.fullmatch(reply):
        raise WrongReply(command, reply, "a number that a client wrote, or nil")
    return int(reply)


def numbers(command: str, reply: Any) -> list[int]:
    """Parse a reply that is an array of decimal strings. Raises `WrongReply`."""
    parsed = [number(command, each) for each in array(command, reply)]
    if None in parsed:
        raise WrongReply(command, reply, "an array without nil")
    return parsed  # type: ignore[return-value]


def array(command: str, reply: Any, *, length: int | None = None) -> Sequence[Any]:
    """Return an array reply, of `length` elements if that is set. Raises `WrongReply`."""
    if not isinstance(reply, list):
        raise WrongReply(command, reply, "an array")
    if length is not None and len(reply) != length:
        raise WrongReply(command, reply, f"an array of {length}")
    return reply


def role(reply: Any) -> str:
    """Return `primary` or `replica`, from the reply to ROLE. Raises `WrongReply`."""
    if not isinstance(reply, list) or not reply or reply[0] not in ("master", "slave"):
        raise WrongReply("ROLE", reply, "the role of a primary or a replica")
    return "primary" if reply[0] == "master" else "replica"


def stated_role(reply: Any) -> str | None:
    """Return `primary` or `replica` from the reply to ROLE, HELLO or INFO, if it has a role."""
    name = None
    if isinstance(reply, str):
        name = f"\n{reply}".partition("\nrole:")[2].partition("\n")[0].strip()
    elif isinstance(reply, list) and reply:
        name = reply[reply.index("role") + 1] if "role" in reply[:-1] else reply[0]
    if name in ("master", "primary"):
        return "primary"
    return "replica" if name in ("slave", "replica") else None


def replicas(reply: Any) -> int:
    """Return the number of replicas in a primary's reply to ROLE.

    Returns 0 for any other reply, and also if the reply lists a replica twice.
    """
    if not isinstance(reply, list) or len(reply) != 3 or reply[0] != "master":
        return 0
    distinct = {tuple(each[:2]) for each in reply[2]}
    return len(distinct) if len(distinct) == len(reply[2]) else 0


def pairs_to_dict(reply: Any) -> dict[str, Any]:
    """Convert a RESP2 reply of alternating names and values; empty unless it is an array."""
    return dict(zip(reply[::2], reply[1::2], strict=True)) if isinstance(reply, list) else {}
