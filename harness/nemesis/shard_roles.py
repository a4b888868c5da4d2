"""Reads and replaces the shards in the roles of a fault's arguments, such as `primary of s2`."""

import re
from collections import Counter
from collections.abc import Container, Mapping
from typing import Any, Final

from harness.nemesis.protocol import Arguments

ROLE_ARGUMENTS: Final = ("to", "victim", "replica")  # a move matters most at its destination
_ROLE: Final = re.compile(
    r"(primary|zone|replica(?: \d+)?|log leader|log follower \d+)(?: of (\S+))?"
)


def _match(name: object) -> re.Match[str] | None:
    return _ROLE.fullmatch(name.strip()) if isinstance(name, str) else None


def has_role(arguments: Mapping[str, Any]) -> bool:
    """Return whether an argument is a role in a shard, with or without the shard's name."""
    return any(_match(arguments.get(name)) for name in ROLE_ARGUMENTS)


def names_place(given: Mapping[str, Any], processes: Container[str]) -> bool:
    """Return whether the arguments that a user gave name a shard, a process or links."""
    texts = [each.strip() for each in given.values() if isinstance(each, str)]
    has_shard = any((found := _match(each)) and found[2] for each in texts)
    return "grudge" in given or has_shard or any(each in processes for each in texts)


def shard_of_primary(arguments: Arguments, first: str) -> str | None:
    """Return the shard whose primary a fault hits, isolates or replaces; None if there is none.

    Args:
        first: The shard that a bare role means.
    """
    links = Counter[str]()
    for receiver, senders in (arguments.get("grudge") or {}).items():
        links[receiver] += len(senders)
        links.update(senders)
    most = max(links.values(), default=0)
    for name in (arguments.get("victim"), *(each for each in links if links[each] == most)):
        if (found := _match(name)) and found[1] in ("primary", "zone"):
            return found[2] or first
    successor = _match(arguments.get("to"))
    return (successor[2] or first) if successor else None


def shard_of_any_role(arguments: Arguments, first: str) -> str | None:
    """Return the shard of the first role that a fault names; for a partition, the most isolated.

    Args:
        first: The shard that a bare role means.
    """
    grudge = arguments.get("grudge") or {}
    isolated = sorted(grudge, key=lambda name: -len(grudge[name]))
    senders = (name for each in grudge.values() for name in each)
    roles = map(_match, (*map(arguments.get, ROLE_ARGUMENTS), *isolated, *senders))
    return next((found[2] or first for found in roles if found), None)


def can_rename(arguments: Arguments, shards: Mapping[str, str], sizes: Mapping[str, int]) -> bool:
    """Return whether a grudge keeps its shape, which needs shards with equally many nodes."""
    grudge = arguments.get("grudge") or {}
    roles = (_match(name) for receiver, senders in grudge.items() for name in (receiver, *senders))
    has_replicas = any(found and found[1].startswith("replica") for found in roles)
    return not has_replicas or all(sizes.get(old) == sizes.get(new) for old, new in shards.items())


def renamed(arguments: Arguments, shards: Mapping[str, str], first: str) -> Arguments:
    """Return the arguments with each role moved to the shard that `shards` maps its shard to."""

    def rename(name: Any) -> Any:
        found = _match(name)
        if found is None or (shard := found[2] or first) not in shards:
            return name
        return f"{found[1]} of {shards[shard]}"

    result = {key: rename(e) if key in ROLE_ARGUMENTS else e for key, e in arguments.items()}
    if shards and (grudge := arguments.get("grudge")):
        result["grudge"] = {rename(key): sorted(map(rename, e)) for key, e in grudge.items()}
    return result
