"""The server binary of each node, including per-node binaries and upgrades."""

from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path, PurePath

from harness.errors import UsageError
from harness.redis.binaries import version_of
from harness.redis.version import Version

BinaryResolver = Callable[[str | None], PurePath]


class NodeBinaries:
    """Resolves the binary of each node. Raises `UsageError`.

    Args:
        given: A path, or `n1=PATH,n2=PATH`.
        later: Comma-separated paths of the binaries for successive upgrades.
        find: Resolves a path, or None for the installed binary.
    """

    def __init__(
        self, given: str | None, later: str, nodes: Sequence[str], find: BinaryResolver
    ) -> None:
        by_node = _parse_paths_by_node(given, nodes) if given is not None and "=" in given else {}
        default = find(None if by_node else given) if len(by_node) < len(nodes) else None
        self._binary_by_node = {
            node: find(by_node[node]) if node in by_node else default for node in nodes
        }
        self._upgrades = [find(path) for path in later.split(",") if path]

    def binary_for(self, node: str) -> PurePath:
        """Return a node's binary. Auxiliary processes use the first node's."""
        binary = self._binary_by_node.get(node) or next(iter(self._binary_by_node.values()))
        assert binary is not None
        return binary

    def version(self, node: str) -> str:
        """Return the version of a node's binary; "" if it is not on this machine."""
        return _local_binary_version(self.binary_for(node))

    def versions(self) -> dict[PurePath, str]:
        """Return the version of every binary that the run may start, including upgrades."""
        binaries = [*filter(None, self._binary_by_node.values()), *self._upgrades]
        return {binary: _local_binary_version(binary) for binary in binaries}

    @property
    def can_upgrade(self) -> bool:
        return bool(self._upgrades)

    def upgrade(self) -> PurePath:
        """Switch all nodes to the next upgrade binary, and return that binary."""
        binary = self._upgrades.pop(0)
        self._binary_by_node = dict.fromkeys(self._binary_by_node, binary)
        return binary


def needs_enable_debug_command(version: str) -> bool:
    """Return whether a server needs `enable-debug-command`, as Redis 7.0 and later do."""
    return Version.parse(version).since((7, 0), (0, 0))


@cache
def _local_binary_version(binary: PurePath) -> str:
    """Return the version of a binary, or "" if it is not on this machine."""
    try:
        return version_of(Path(binary)) if binary.is_absolute() else ""
    except UsageError:
        return ""


def _parse_paths_by_node(text: str, nodes: Sequence[str]) -> dict[str, str]:
    """Return the paths in `n1=PATH,n2=PATH`. Raises `UsageError`."""
    paths = {}
    for part in text.split(","):
        node, equals, path = part.strip().partition("=")
        if not equals or not path or node not in nodes:
            raise UsageError(
                f"--binary {part}: expected a path, or one path per node as in n1=PATH,n2=PATH"
            )
        paths[node] = path
    return paths
