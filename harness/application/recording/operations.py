"""From recorded frames to the operations of a history.

`operations` reads the file once. Connections are followed one by one (`conversations`, `sessions`),
and what they did is collected (`performed`) until the last frame, as only then it is known which
keys belong together and what the application has heard. Operations are made while they are taken,
in order of time: there are too many to keep each of them as an invocation and a completion.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from harness.application.recording import frames
from harness.application.recording.conversations import Conversation, Exchange
from harness.application.recording.frames import HEARD, REPLY, REQUEST
from harness.application.recording.grouping import grouped, looked_into
from harness.application.recording.ordering import Operations
from harness.application.recording.performed import ANY, Collected, Performed
from harness.application.recording.resp import words_of
from harness.application.recording.roles import Primaries, find_replicas
from harness.application.recording.room import MOST_BYTES, Room
from harness.application.recording.server import Server
from harness.application.recording.sessions import Session
from harness.application.recording.values import Values
from harness.errors import HistoryError
from harness.history.application_events import TrafficSeen
from harness.history.events import NodeRole

NAMED: Final = 20  # commands and reasons in what is said of the whole
LONG: Final = 80  # characters of each reason
UNSEEN: Final = "another connection could not be followed from then on"
Calls = Counter[tuple[str, bytes]]  # by node and name of the command
Last = Callable[[Sequence[tuple[int, bytes]], int], Iterable[frames.Frame]]


def nothing_last(written: Sequence[tuple[int, bytes]], number: int) -> Iterable[frames.Frame]:
    """Add nothing to a file of frames."""
    return ()


class Recording(NamedTuple):
    """What an application said to servers. `seen`: what the history says of it as a whole.
    `executed`: how often each node executed each command, by (node, name); `unanswered`: how often
    it may have, beside. `keys`: those that were used, each with its database; None if scripts may
    have used any. `cut`: when it ends, in ns of the history, if there was no room for more."""

    operations: Operations
    seen: TrafficSeen
    executed: Calls
    unanswered: Calls
    keys: Sequence[tuple[int, bytes]] | None
    cut: int | None = None


class _Connection:
    """A connection that is followed. `unheard`: operations with the number of their replies."""

    def __init__(
        self, session: Session, collected: Collected, executed: Calls, unanswered: Calls
    ) -> None:
        self._session, self._collected = session, collected
        self._executed, self._unanswered = executed, unanswered
        self.conversation = Conversation(self._done)
        self._unheard: deque[tuple[int, Performed]] = deque()
        self._time = 0  # of the last frame

    def take(self, frame: frames.Frame, at: int) -> None:
        kind, self._time = frame.kind, frame.time
        if kind == HEARD:
            heard = int.from_bytes(frame.data, "little")
            while self._unheard and self._unheard[0][0] <= heard:
                self._unheard.popleft()
        elif kind == REQUEST:
            words = words_of(frame.data)
            if words:
                self.conversation.asked(words, frame.time, at)
        elif kind == REPLY:
            self.conversation.answered(frame.data, frame.time)

    def end(self) -> None:
        self.conversation.ended()
        for _, made in self._unheard:
            made.heard = False
        self._unheard.clear()

    def _done(self, exchange: Exchange) -> None:
        if exchange.reply is None:
            exchange.returned = self._time
        if exchange.reply is None:
            self._unanswered[self._session.node, exchange.name] += 1
        elif exchange.reply[0] not in b"-!":
            self._executed[self._session.node, exchange.name] += 1
        made = self._collected.operations
        before = len(made)
        self._session.take(exchange)
        if exchange.reply is not None:
            for each in made[before:]:
                self._unheard.append((exchange.number, each))


class _Connections:
    """All connections of a file. `lost`: how many could not be followed to their end, and why;
    `until`: when the first one was lost, or all were `cut`."""

    def __init__(self, collected: Collected) -> None:
        self.opened: dict[int, tuple[int, str]] = {}  # when, and to which node
        self.commands = 0
        self.lost: Counter[str] = Counter()
        self.executed: Calls = Counter()
        self.unanswered: Calls = Counter()
        self.until: int | None = None
        self.is_cut: int | None = None
        self._collected = collected
        self._open: dict[int, _Connection] = {}
        self._at = 0  # where the next frame begins

    def take(self, frame: frames.Frame) -> None:
        at, kind = self._at, frame.kind
        self._at = at + frames.HEAD_BYTES + len(frame.data)
        connection = self._open.get(frame.connection)
        if kind == frames.OPENED:
            self._begin(frame)
        elif connection is not None:  # else it was lost before
            connection.take(frame, at)
            if kind == REQUEST:
                self.commands += 1
            elif kind == REPLY and connection.conversation.lost is not None:
                self._lose(frame, connection.conversation.lost)
            elif kind == frames.LOST:
                self._lose(frame, frame.data.decode())
            elif kind == frames.CLOSED:
                self._open.pop(frame.connection).end()

    def _begin(self, frame: frames.Frame) -> None:
        node = frame.data.decode()
        self.opened[frame.connection] = frame.time, node
        session = Session(frame.connection, node, self._collected)
        self._open[frame.connection] = _Connection(
            session, self._collected, self.executed, self.unanswered
        )

    def _lose(self, frame: frames.Frame, why: str) -> None:
        connection = self._open.pop(frame.connection)
        connection.end()
        if not connection.conversation.replicates:
            self.lost[why] += 1
            self.until = frame.time if self.until is None else self.until

    def cut(self, time: int) -> None:
        """Follow no connection from this time on."""
        self.is_cut = time
        self.until = time if self.until is None else self.until

    def end(self) -> None:
        for connection in self._open.values():
            connection.end()


def operations(
    path: Path,
    *,
    since: Callable[[int], int],
    ahead_ms: float,
    server: Server,
    primaries: Primaries = (),
    said: Sequence[NodeRole] = (),
    whole: bool = False,
    last: Last = nothing_last,
    most_bytes: int = MOST_BYTES,
) -> Recording:
    """Read a file of frames.

    `since`: returns a time of the recorder's clock as one of the history, in ns. `ahead_ms`: by how
    much the server's wall clock is ahead of the recorder's. `primaries`: since when, in ns of the
    history, a shard has had which primary, if that is known; `said`: what nodes said of their
    roles. `whole`: long values are never replaced by their digests. The file is read again for long
    values while the operations are taken. `last`: returns frames that are added to the file, given
    the keys that were written, each with its database, and a number for a new connection; `ANY`
    stands for those that scripts may have written without naming them. `most_bytes`: of memory that
    a verdict may take; later commands are left out. Raises `HistoryError`.
    """
    collected = Collected(server)
    connections = _Connections(collected)
    room = Room(most_bytes)
    for frame in frames.read(path):
        if not room.has(frame):
            connections.cut(frame.time)
            break
        connections.take(frame)
    written = {key for each in collected.operations if each.writes for key in each.keys}
    names = [collected.keys.names[key] for key in sorted(written - collected.anys())]
    names += [(database, ANY) for database in collected.scripted()]
    if connections.until is not None:
        last = nothing_last  # nothing later than this is judged
    try:
        with path.open("ab") as file:
            for frame in last(names, max(connections.opened, default=0) + 1):
                frames.write(file, frame)
                connections.take(frame)
    except OSError as e:
        raise HistoryError(f"cannot write {path}: {e.strerror or e}") from e
    connections.end()
    made = grouped(collected)
    if connections.until is not None:
        made = _before(made, connections.until)
    find_replicas(made, connections.opened, primaries, said, since, collected.needs_primary)
    values = Values(path, looked_into(collected.keys, made), whole=whole)
    return Recording(
        Operations(made, collected.keys, values, since, ahead_ms),
        _seen(connections, collected),
        connections.executed,
        connections.unanswered,
        None if written & collected.anys() else collected.keys.names,
        None if connections.is_cut is None else since(connections.is_cut),
    )


def _before(performed: list[Performed], time: int) -> list[Performed]:
    """Return the operations until a time. What came later may have met with writes that nobody
    followed, and so may the answers to what was under way."""
    for each in performed:
        if each.returned >= time and each.type == "ok":
            each.type, each.error = ("info" if each.writes else "fail"), UNSEEN
    return [each for each in performed if each.called < time]


def _seen(connections: _Connections, collected: Collected) -> TrafficSeen:
    writers: set[int] = set()
    written: set[int] = set()
    unknown: dict[str, set[int]] = {}
    for each in collected.operations:
        if each.type != "ok" or not each.writes:
            continue
        writers.add(each.connection)
        written.update(each.keys)
        if each.f == "other":
            unknown.setdefault(str(each.words[0]).upper(), set()).update(each.keys)
    return TrafficSeen(
        connections=len(connections.opened),
        whole=connections.until is None,
        commands=connections.commands,
        idle=len(connections.opened) - len(writers),
        asked=dict(collected.asked.most_common(NAMED)),
        written=len(written - collected.anys()),
        unknown={name: len(unknown[name]) for name in sorted(unknown)[:NAMED]},
        scripts=dict(collected.scripts.texts),
        lost={why[:LONG]: count for why, count in connections.lost.most_common(NAMED)},
    )
