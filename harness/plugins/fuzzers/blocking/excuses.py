"""Excuses the violations that known bugs of the server explain."""

from collections import Counter

from harness.redis.known_bugs import KnownBug
from harness.redis.version import Version


class Excuses:
    """Counts the violations that the known bugs of a server, such as `Redis 7.0.15`, explain."""

    def __init__(self, server: str) -> None:
        self._server = Version.parse(server)
        self.counts: Counter[str] = Counter()

    def apply(self, bug: KnownBug | None) -> bool:
        """Return whether the server has a bug, and if so count one excused violation."""
        if bug is None or not bug.excuses(self._server):
            return False
        self.counts[bug.label] += 1
        return True

    def describe(self) -> str:
        """Return a clause for a verdict that names the excused bugs, if any."""
        return f", apart from known bugs: {', '.join(self.counts)}" if self.counts else ""
