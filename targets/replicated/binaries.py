"""Which server binary each node runs: one for all, one a node, and those of later versions."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path, PurePath

from harness.errors import UsageError
from harness.redis.binaries import version_of

Find = Callable[[str | None], PurePath]


class Binaries:
    """The binaries of nodes.

    `given`: a path, or `n1=PATH,n2=PATH`. `later`: the paths of those that upgrades replace them
    with, in turn, separated by commas. `find`: returns the binary for a path; for None, the one
    that is installed. Raises `UsageError`.
    """

    def __init__(self, given: str | None, later: str, nodes: Sequence[str], find: Find) -> None:
        by_node = _by_node(given, nodes) if given is not None and "=" in given else {}
        usual = find(None if by_node else given) if len(by_node) < len(nodes) else None
        self._of = {node: find(by_node[node]) if node in by_node else usual for node in nodes}
        self._later = [find(path) for path in later.split(",") if path]

    def of(self, node: str) -> PurePath:
        """Return the binary of a node; of another process, that of the first node."""
        binary = self._of.get(node) or next(iter(self._of.values()))
        assert binary is not None
        return binary

    def version(self, node: str) -> str:
        """Return the version of a node's binary; nothing if it is in an image."""
        return _version(self.of(node))

    @property
    def can_upgrade(self) -> bool:
        return bool(self._later)

    def upgrade(self) -> PurePath:
        """Give all nodes the next binary, and return it."""
        binary = self._later.pop(0)
        self._of = dict.fromkeys(self._of, binary)
        return binary


def refuses_debug(version: str) -> bool:
    """Return whether a server wants to be told to accept DEBUG, as Redis 7.0 and later do."""
    product, _, number = version.partition(" ")
    return product == "Valkey" or (product == "Redis" and int(number.partition(".")[0]) >= 7)


@cache
def _version(binary: PurePath) -> str:
    """Return the version of a binary; nothing if it is not on this machine."""
    try:
        return version_of(Path(binary)) if binary.is_absolute() else ""
    except UsageError:
        return ""


def _by_node(given: str, nodes: Sequence[str]) -> dict[str, str]:
    """Return the paths in `n1=PATH,n2=PATH`. Raises `UsageError`."""
    found = {}
    for part in given.split(","):
        node, equals, path = part.strip().partition("=")
        if not equals or not path or node not in nodes:
            raise UsageError(
                f"--binary {part}: expected a path, or one path per node as in n1=PATH,n2=PATH"
            )
        found[node] = path
    return found
