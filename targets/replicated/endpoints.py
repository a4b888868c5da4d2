"""Follows the primary behind names that may move, such as a primary and a reader endpoint."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from harness.topology import Shard
from targets.replicated.identity import ServerIdentity


class Sighting(NamedTuple):
    """The server to which a name led in one poll.

    Attributes:
        marker: For a server without ids, a token that all names have which provably lead to it.
    """

    identity: ServerIdentity
    is_primary: bool
    marker: str = ""

    @property
    def is_primary_without_ids(self) -> bool:
        return self.is_primary and not (self.identity.run_id or self.identity.history)


class Endpoints:
    """Finds the names that lead to one primary, and numbers the successive primaries of a shard.

    Attributes:
        presumed_aliases: The names that were taken for aliases because the servers have no ids.
            The value says whether that presumption was still needed in the latest poll.
    """

    def __init__(self) -> None:
        self.presumed_aliases: dict[str, bool] = {}
        self._primaries: dict[str, ServerIdentity] = {}  # by name, in the latest poll
        self._aliases: dict[str, list[str]] = {}  # by the preferred name of each primary
        self._replica_polls: dict[str, int] = {}  # by name: how often it led to a replica
        self._running_from: dict[str, int] = {}  # by run id
        self._markers: dict[str, str] = {}  # by name, in the latest poll
        self._number = 0
        self._current: ServerIdentity | None = None
        self._current_names: set[str] = set()

    def observe(self, sightings: Mapping[str, Sighting]) -> Sequence[str]:
        """Record a poll, and return one name for each server that claims to be the primary."""
        self._primaries, self._aliases = {}, {}
        self.presumed_aliases = dict.fromkeys(self.presumed_aliases, False)
        self._markers = {name: each.marker for name, each in sightings.items() if each.marker}
        for name, (identity, is_primary, _) in sightings.items():
            since = identity.running_from
            if run_id := identity.run_id:
                since = min(since, self._running_from.get(run_id, since))
                self._running_from[run_id] = since
            if is_primary:
                self._primaries[name] = replace(identity, running_from=since)
            else:
                self._replica_polls[name] = self._replica_polls.get(name, 0) + 1
        # A reader endpoint will leave the primary again, so clients should use the other name.
        for name in sorted(self._primaries, key=lambda name: self._replica_polls.get(name, 0)):
            preferred = next((each for each in self._aliases if self._is_alias(name, each)), None)
            if preferred is None:
                self._aliases[name] = []
            else:
                self._aliases[preferred].append(name)
        return list(self._aliases)

    def _is_alias(self, name: str, preferred: str) -> bool:
        if name in self._markers and self._markers[name] == self._markers.get(preferred):
            return True
        one, other = self._primaries[name], self._primaries[preferred]
        if one.run_id or one.history or name not in self._replica_polls:
            return one.is_same_server(other)
        self.presumed_aliases[name] = True
        return True

    def with_primary(self, shard: Shard, name: str | None) -> Shard:
        """Return a shard whose primary is one of the names that `observe` has just returned."""
        if name is None:
            return replace(shard, primary=None, aliases=())
        old, new, aliases = self._current, self._primaries[name], tuple(self._aliases[name])
        names = {name, *aliases}
        if names & self._current_names:
            self._number += old is not None and new.replaces(old)
        else:
            self._number += old is None or not new.is_same_server(old)
        if old is not None and new.is_anonymous and not new.run_id and names & self._current_names:
            new = old  # a poll without ids must not erase the identity
        self._current, self._current_names = new, names
        server, anonymous = str(self._number), new.is_anonymous
        return replace(shard, primary=name, aliases=aliases, server=server, anonymous=anonymous)

    def with_promoted(self, shard: Shard, name: str) -> Shard:
        """Return a shard after the harness has promoted a node, which a poll may have seen."""
        if name not in self._current_names:
            self._number += 1
            self._current, self._current_names = None, {name}
        return replace(shard, primary=name, aliases=(), server=str(self._number))
