"""MOVE, COPY with DB, and SWAPDB, which carry values from one database to another.

Each database has its own keyspace, so such a command is one operation in each. The two operations
share a *route*: the source's operation leaves a copy of its value there, and the destination's
operation takes it. As long as a route has no value, the destination's key becomes unknown.

DUMP and RESTORE use a route in the same way, if the engine cannot parse the payload.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

from harness.redis.resp import Command
from targets.engine.frozen_state import FrozenValue, UncertainExpiry
from targets.engine.history_encoding import command_bytes
from targets.engine.models.keyspace import KeySnapshot, Keyspace, Times, to_history_args
from targets.engine.models.replies import is_error, reply_of
from targets.engine.serialization import rdb
from targets.engine.values import VectorSet

# A pseudo command that stores a moved or copied value in the destination database. Its arguments
# are the number of the `_TransferRoute` that carries the value, and a key.
RECEIVE: Final = "(receive)"
# A pseudo command for one database's side of SWAPDB. Its arguments are the numbers of the two
# `_TransferRoute`s that carry the values in each direction, and the keys.
EXCHANGE: Final = "(exchange)"
TRANSFERRING: Final = frozenset(
    {"MOVE", "COPY", "DUMP", "RESTORE", RECEIVE.upper(), EXCHANGE.upper()}
)
_ABSENT: Final = KeySnapshot(None, None, False)
_PLACEHOLDER: Final = b"(restored value)"
_UNKNOWN: Final = KeySnapshot(None, None, True)


@dataclass
class _TransferRoute:
    """Carries the values of one command from its source database to its destination.

    Attributes:
        name: The command's name.
        replaces: The command overwrites a key that exists.
        succeeded: The reply shows that the value was transferred.
        values: The values of the source keys.
        blocked: Whether the destination key existed; None if that is unknown.
    """

    name: str
    replaces: bool = True
    succeeded: bool = True
    values: dict[bytes, KeySnapshot] | None = None
    blocked: bool | None = None


def _parse_destination(command: Command) -> tuple[int, bytes, bool] | None:
    """Return the database and key of a command's destination, and whether it replaces that key."""
    name, options = command[0].upper(), [arg.upper() for arg in command[3:]]
    if name == b"MOVE" and len(command) == 3 and command[2].isdigit():
        return int(command[2]), command[1], False
    numbers = [number for option, number in pairwise(options) if option == b"DB"]
    is_plain = len(options) == 2 + options.count(b"REPLACE")
    if name == b"COPY" and len(numbers) == 1 and numbers[0].isdigit() and is_plain:
        return int(numbers[0]), command[2], b"REPLACE" in options
    return None


class Transfers:
    """The transfers of values between databases in one history.

    Attributes:
        recording: Whether executing an operation updates the values that it passes to the other
            database. Otherwise those values stay constant, as a linearizability search requires.
    """

    def __init__(self) -> None:
        self.recording = False
        self._routes: list[_TransferRoute] = []
        # The transfer that each operation in a source database starts; None if source and
        # destination are the same database.
        self._sources: dict[tuple[Command, Times], _TransferRoute | None] = {}
        self._payloads: dict[bytes, _TransferRoute] = {}

    def target(self, words: Sequence[Any]) -> tuple[str, bytes] | None:
        """Return the database and key to which a command moves or copies, if it names them."""
        found = (
            _parse_destination(command_bytes(words))
            if str(words[0]).upper() in TRANSFERRING
            else None
        )
        return None if found is None else (str(found[0]), found[1])

    def add(self, words: Sequence[Any], reply: Any, times: Times, database: str) -> Any:
        """Register an executed MOVE, or COPY with DB. `reply` is None if it was not recorded.

        Returns the arguments of the operation in the destination database, or None if no other
        database has changed.
        """
        command = command_bytes(words)
        found = _parse_destination(command)
        assert found is not None
        if str(found[0]) == database:
            self._sources[command, times] = None
        if str(found[0]) == database or reply == 0 or is_error(reply):
            return None
        route = _TransferRoute(
            str(words[0]).upper(), replaces=found[2], succeeded=reply is not None
        )
        self._sources[command, times] = route
        self._routes.append(route)
        return RECEIVE, str(len(self._routes) - 1), *to_history_args((found[1],))

    def add_swap(self, keys: Iterable[bytes]) -> tuple[Any, Any]:
        """Register a SWAPDB; return the arguments of its operations in the two databases."""
        one, other = str(len(self._routes)), str(len(self._routes) + 1)
        self._routes += _TransferRoute("SWAPDB"), _TransferRoute("SWAPDB")
        names = to_history_args(tuple(sorted(keys)))
        return (EXCHANGE, one, other, *names), (EXCHANGE, other, one, *names)

    def unparsed_payload(self, words: Sequence[Any]) -> str | None:
        """Return the payload of a RESTORE as a reply shows it, if the engine cannot parse it."""
        if str(words[0]).upper() != "RESTORE" or len(words) < 4:
            return None
        (payload,) = command_bytes(words[3:4])
        if rdb.is_dump(payload, any_version=True):
            try:
                rdb.parse_dump(payload)
            except rdb.Malformed:
                return str(reply_of(("DUMP",), payload))
        return None

    def add_restore(self, words: Sequence[Any], dump: Sequence[Any], dump_times: Times) -> None:
        """Register a RESTORE whose payload the engine cannot parse, with the DUMP behind it."""
        route = self._sources.get((command_bytes(dump), dump_times))
        if route is None:
            route = self._sources[command_bytes(dump), dump_times] = _TransferRoute("RESTORE")
            self._routes.append(route)
        self._payloads[command_bytes(words)[3]] = route

    def contents(self) -> Hashable:
        """Return a hashable summary of the values that are in transit between databases.

        The summary changes whenever those values do.
        """
        return tuple(
            (
                route.blocked,
                *((key, _hashable_snapshot(c)) for key, c in (route.values or {}).items()),
            )
            for route in self._routes
        )

    def clear_values(self) -> None:
        for route in self._routes:
            route.values = route.blocked = None

    # --- execution

    def run(
        self, keyspace: Keyspace, words: Any, seen: Any, known: bool, times: Times
    ) -> bool | None:
        """Execute a command that may transfer values; return whether its reply is correct.

        Returns None if the keyspace must execute the command itself.
        """
        command = command_bytes(words)
        if words[0] == RECEIVE:
            self._run_at_destination(keyspace, self._routes[int(words[1])], command[2], times)
            return True
        if words[0] == EXCHANGE:
            leaving, arriving = (self._routes[int(number)] for number in words[1:3])
            self._save_to_route(keyspace, leaving, command[3:], times)
            for key in command[3:]:
                _store_snapshot(
                    keyspace, key, (arriving.values or {}).get(key, _UNKNOWN), arriving.name
                )
            return True
        if command[0].upper() == b"RESTORE":
            return self._restore_from_route(keyspace, command, seen, known, times)
        if command[0].upper() == b"DUMP" and (route := self._sources.get((command, times))):
            self._save_to_route(keyspace, route, command[1:], times)
        if _parse_destination(command) is None:
            return None
        if (command, times) not in self._sources:
            return True if seen == 0 else None
        route = self._sources[command, times]
        if route is not None:
            return self._run_at_source(keyspace, route, command[1], times)
        if command[0].upper() == b"MOVE":  # MOVE within one database fails
            return True
        replace = [arg for arg in words[3:] if str(arg).upper() == "REPLACE"]
        return keyspace.run((*words[:3], *replace), seen, known, times)

    def _restore_from_route(
        self, keyspace: Keyspace, command: Command, seen: Any, known: bool, times: Times
    ) -> bool | None:
        route = self._payloads.get(command[3]) if len(command) > 3 else None
        (source,) = route.values.values() if route and route.values else (_UNKNOWN,)
        if source.value is None:
            return None
        # Let the engine restore a placeholder, so that it checks the options and sets the TTL. Then
        # put the dumped value in its place.
        key, stand_in = command[1], (*command[:3], rdb.dump(_PLACEHOLDER), *command[4:])
        is_correct = keyspace.run(to_history_args(stand_in), seen, known, times)
        if keyspace.state.values.get(key) == _PLACEHOLDER:
            keyspace.restore_keys({key: source._replace(end=keyspace.state.expires.get(key))})
        return is_correct

    def _save_to_route(
        self, keyspace: Keyspace, route: _TransferRoute, keys: Sequence[bytes], times: Times
    ) -> None:
        if route.name != "RESTORE":  # DUMP is a read, which must change nothing
            _remove_expired_keys(keyspace, keys, times)
        if self.recording:
            route.values = {key: keyspace.copy(key) for key in keys}

    def _run_at_source(
        self, keyspace: Keyspace, route: _TransferRoute, key: bytes, times: Times
    ) -> bool:
        self._save_to_route(keyspace, route, [key], times)
        if key not in keyspace.state and key not in keyspace.unknown:
            return not route.succeeded
        if route.name == "MOVE" and (route.succeeded or not route.blocked):
            is_gone = route.succeeded or route.blocked is False
            _store_snapshot(keyspace, key, _ABSENT if is_gone else _UNKNOWN, route.name)
        return True

    def _run_at_destination(
        self, keyspace: Keyspace, route: _TransferRoute, key: bytes, times: Times
    ) -> None:
        _remove_expired_keys(keyspace, [key], times)
        blocked = None if key in keyspace.unknown else key in keyspace.state
        if self.recording:
            route.blocked = blocked
        (value,) = (route.values or {key: _UNKNOWN}).values()
        if not route.succeeded:
            is_refused = route.name == "COPY" and type(value.value) is VectorSet
            if value == _ABSENT or is_refused or (blocked and not route.replaces):
                return
            if blocked is None and not route.replaces:
                value = _UNKNOWN
        _store_snapshot(keyspace, key, value, route.name)


def _remove_expired_keys(keyspace: Keyspace, keys: Iterable[bytes], times: Times) -> None:
    keyspace.expire([key for key in keys if keyspace.state.is_expired(key, times[0])])


def _store_snapshot(keyspace: Keyspace, key: bytes, value: KeySnapshot, name: str) -> None:
    if value.unknown:
        keyspace.forget([key], name)
    else:
        keyspace.restore_keys({key: value})
        keyspace.written.add(key)


def _hashable_snapshot(copy: KeySnapshot) -> Hashable:
    earliest = copy.end.earliest if isinstance(copy.end, UncertainExpiry) else None
    return None if copy.value is None else FrozenValue(copy.value), earliest, copy.end, copy.unknown
