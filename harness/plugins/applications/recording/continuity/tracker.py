"""Finds connections that continue the work of a broken connection without its state.

Traffic does not say which connection replaces which. The search therefore starts from an act that
is unusual for the application, such as a write to a new database, and looks for an earlier
connection whose lost state explains it. Suspicions are decided at the end, when it is known how
that connection ended, and whether the application also acts that way without a reconnection.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from harness.history.event_types.observations import CLIENT_ACTIVITY, BlindSpot
from harness.plugins.applications.history.session_continuity import (
    SESSIONS,
    LostState,
    SessionContinuity,
)
from harness.plugins.applications.recording.activity.queues import name_text
from harness.plugins.applications.recording.activity.spans import Clock
from harness.plugins.applications.recording.continuity.client_caches import ClientCaches
from harness.plugins.applications.recording.continuity.state import (
    RECONNECT_SPREAD_NS,
    REMOVING,
    ClientState,
    Layout,
    Signature,
    Suspicion,
    Update,
    Write,
    layout_of,
    pattern_of,
    signature_of,
)
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.redis.globs import matches_glob

MAX_ENTRIES: Final = 10_000  # of each table
MAX_BROKEN: Final = 1_000  # the latest broken connections that can still get a successor
MAX_FIRST_WRITES: Final = 1_000  # of a connection, which may belong to an interrupted transaction
# Until a connection has state, only this many commands are examined, to learn the key patterns.
STATELESS_COMMANDS: Final = 10_000
MAX_STORED: Final = 200
MAX_SAMPLES: Final = 2_000
FORGET_WATCH_NS: Final = 10_000_000_000  # after its keys were watched again
ROUTINE_COUNT: Final = 3  # a transaction that runs this often without a reconnection is deliberate


@dataclass
class _DatabaseChange:
    """The writes of `new` to a key pattern that `old` wrote in the database `home`.

    Attributes:
        new: The latest connection that wrote outside `home`, until `restored`.
        restored: When another connection that is newer than `old` was opened to write in `home`.
    """

    old: ClientState
    new: ClientState
    home: int
    last_write: int
    restored: int | None

    def observe(self, writer: ClientState, database: int, time: int) -> None:
        if writer is self.new:
            self.last_write = self.last_write if database == self.home else time
        elif database == self.home and writer.opened > self.old.last_reply:
            self.restored = self.restored or writer.opened
        elif database != self.home and self.restored is None:
            # A library reconnects to the same database by itself, so a repetition proves nothing.
            self.new, self.last_write = writer, time

    def has_other_successor(self) -> bool:
        if self.restored is None:
            return False
        # If `new` broke too, then a timeout or an outage may delay the next connection arbitrarily.
        deadline = self.last_write + RECONNECT_SPREAD_NS
        was_interrupted = self.new.broken and self.new.last_reply <= deadline
        return self.restored <= deadline or was_interrupted


class ContinuityTracker:
    """Summarizes the reconnections in one pass over a recording.

    Attributes:
        budget: How many more ordinary commands to examine; infinite once a connection has state.
        watchers: The connections that watch each key, or did so when they broke.
        caches: The connections that use CLIENT TRACKING.
    """

    def __init__(self) -> None:
        self.budget: float = STATELESS_COMMANDS
        self.watchers: dict[bytes, set[ClientState]] = {}
        self.caches = ClientCaches()
        self._open: dict[int, ClientState] = {}
        self._broken: dict[int, ClientState] = {}
        # By key pattern and database, when the newest connection that wrote there was opened.
        self._writers: dict[bytes, dict[int, int]] = {}
        self._stored: dict[bytes, set[int]] = {}  # the databases in which a key pattern got data
        self._changes: dict[bytes, list[_DatabaseChange]] = {}  # by key pattern
        self._guarded: set[Signature] = set()  # transactions that committed under WATCH
        self._unguarded: Counter[Signature] = Counter()  # the others, unless they were suspected
        self._layouts: set[Layout] = set()  # of the transactions that were not suspected
        self._unrenewed: dict[bytes, set[ClientState]] = {}  # ended subscribers, by channel
        self._suspicions: list[Suspicion] = []
        # For key patterns beyond the limit, by database: when the newest writer was opened, and
        # the earliest time at which a writer broke.
        self._untracked_opened: dict[int, int] = {}
        self._untracked_broken: dict[int, int] = {}
        self._is_incomplete = self._has_broken_state = False
        self._has_forgotten = False  # whether an unexplained act may have a forgotten predecessor
        self._count, self._sample_ns = 0, 50_000_000
        self._samples: list[tuple[int, int]] = []

    # --- connections

    def opened(self, number: int, time: int) -> ClientState:
        self._open[number] = ClientState(number, opened=time, last_reply=time)
        self._change_count(+1, time)
        return self._open[number]

    def ended(self, state: ClientState, time: int) -> None:
        state.ended = time
        for channel in state.subscriptions:
            self._unrenewed.setdefault(channel, set()).add(state)
        self._change_count(-1, time)

    def revived(self, state: ClientState, time: int) -> None:
        state.ended, state.broken = None, False
        self._expect_no_renewal(state)
        self._change_count(+1, time)

    def closed(self, state: ClientState) -> None:
        del self._open[state.number]
        self.caches.closed(state)
        state.reads.clear()
        state.written = {pattern: db for pattern, db in state.written.items() if db}
        has_state = state.written or state.watched or state.subscriptions
        for database in state.untracked - {0} if state.broken else ():
            earliest = self._untracked_broken.get(database, state.last_reply)
            self._untracked_broken[database] = min(earliest, state.last_reply)
        # `watched` lacks the keys beyond the limit.
        self._has_broken_state |= state.broken and state.uses_watch
        if state.broken and (has_state or state.queued is not None):
            self._has_broken_state = True
            self._broken[state.number] = state
        else:
            self.unwatch(state)
            self._expect_no_renewal(state)
        if len(self._broken) > MAX_BROKEN:
            oldest = self._broken.pop(next(iter(self._broken)))
            self._is_incomplete |= state.opened < (oldest.ended or 0)  # they broke together
            self._has_forgotten = True
            self.unwatch(oldest)
            self._expect_no_renewal(oldest)

    def _change_count(self, change: int, time: int) -> None:
        self._count += change
        if self._samples and time // self._sample_ns == self._samples[-1][0] // self._sample_ns:
            self._samples.pop()
        self._samples.append((time, self._count))
        if len(self._samples) > MAX_SAMPLES:
            self._sample_ns *= 2
            self._samples = [*{s[0] // self._sample_ns: s for s in self._samples}.values()]

    def _predecessors(self, new: ClientState, *, pooled: bool = False) -> list[ClientState]:
        """Return the connections that `new` may replace, the most likely first.

        Silent open connections count, because a partition delays the client's close. With `pooled`,
        `new` may have been waiting in a pool when its predecessor broke.
        """
        found = [
            old
            for old in (*self._broken.values(), *self._open.values())
            if old is not new and (old.last_reply <= new.opened or (pooled and old.ended))
        ]
        return sorted(found, key=lambda old: (old.ended is None, -old.last_reply))

    def _has_room(self, size: int) -> bool:
        self._is_incomplete |= size >= MAX_ENTRIES
        return size < MAX_ENTRIES

    def _suspect(self, suspicion: Suspicion) -> None:
        if self._has_room(len(self._suspicions)):
            self._suspicions.append(suspicion)

    # --- the selected database

    def wrote(self, state: ClientState, write: Write, database: int, exchange: Exchange) -> None:
        key, is_removal = write.key, write.name in REMOVING
        is_no_op = exchange.name in REMOVING and exchange.reply == b":0\r\n"
        for watcher in () if is_no_op else self.watchers.get(key, ()):
            is_rival = watcher is not state and watcher.watched_database == database
            if is_rival and watcher.depends_on(write):
                update = Update(key, state.number, exchange.called, exchange.returned)
                watcher.updates.append(update)
        pattern = pattern_of(key)
        if pattern not in self._writers and len(self._writers) >= MAX_ENTRIES:
            state.untracked.add(database)
            newest = self._untracked_opened.get(database, 0)
            self._untracked_opened[database] = max(newest, state.opened)
            return
        writers = self._writers.setdefault(pattern, {})
        # A clean-up of a database does not show that the application stores these keys there.
        usual = writers if is_removal else self._stored.get(pattern, writers)
        if usual and database not in usual and state.written.get(pattern, database) == database:
            self._compare_databases(state, key, database, exchange.called)
        if not is_removal:
            self._stored.setdefault(pattern, set()).add(database)
        state.written[pattern] = database
        writers[database] = max(writers.get(database, 0), state.opened)
        for change in self._changes.get(pattern, ()):
            change.observe(state, database, exchange.called)

    def _compare_databases(self, new: ClientState, key: bytes, database: int, time: int) -> None:
        """Examine the first write of a key pattern to a database other than its usual one."""
        pattern = pattern_of(key)
        for old in self._predecessors(new):
            home = old.written.get(pattern)
            # Any other database than the default or that of the handshake was chosen on purpose.
            is_chosen = new.first_database is not None and database != old.first_database
            if not home or home == database or is_chosen:
                continue
            newest = self._writers[pattern][home]
            change = _DatabaseChange(
                old, new, home, time, newest if newest > old.last_reply else None
            )
            what = f"wrote {name_text(key)} to database {database} instead of database {home}"
            if self._has_room(len(self._suspicions)):
                self._changes.setdefault(pattern, []).append(change)
                self._suspect(
                    Suspicion("database", old, new, time, what, True, change.has_other_successor)
                )
            if old.ended is not None:
                return
        self._is_incomplete |= self._has_forgotten

    # --- WATCH and transactions

    def watch(self, state: ClientState, keys: Sequence[bytes], database: int, time: int) -> None:
        state.uses_watch, state.watched_database = True, database
        for key in keys if self._has_room(len(self.watchers)) else ():
            state.watched[key] = time
            for old in list(self.watchers.get(key, ())):
                if old.ended is not None and old.ended <= state.opened:
                    old.rewatched = old.rewatched or time
                    if time - old.rewatched > FORGET_WATCH_NS:
                        self.unwatch(old)
            self.watchers.setdefault(key, set()).add(state)

    def unwatch(self, state: ClientState) -> None:
        for key in state.watched:
            self.watchers[key].discard(state)
            if not self.watchers[key]:
                del self.watchers[key]
        state.watched.clear()
        state.read_fields.clear()
        state.updates.clear()

    def committed(
        self, state: ClientState, writes: Sequence[Write], database: int, exchange: Exchange
    ) -> None:
        layout = layout_of(writes)
        signature, found = layout[0], None
        if state.watched:
            if signature not in self._guarded and len(self._guarded) < MAX_ENTRIES:
                self._guarded.add(signature)
                del self._unguarded[signature]  # earlier ones set up the data
        elif self._unguarded[signature] < ROUTINE_COUNT:
            for old in self._interrupted_before(state):
                found = self._lost_watch(old, state, writes, exchange)
                if found := found or self._lost_prefix(old, state, writes, exchange):
                    self._suspect(found)
                    self.unwatch(old)  # a connection has only one successor
                    old.queued = None
                    break
            else:
                self._is_incomplete |= self._has_forgotten
                if signature in self._unguarded or len(self._unguarded) < MAX_ENTRIES:
                    self._unguarded[signature] += 1
        if found is None and len(self._layouts) < MAX_ENTRIES:
            self._layouts.add(layout)
        for write in writes:
            self.wrote(state, write, database, exchange)

    def _interrupted_before(self, new: ClientState) -> Iterator[ClientState]:
        """Yield the predecessors since whose end `new` has finished no transaction."""
        for old in self._predecessors(new, pooled=new.uses_watch):
            if old.ended is not None and new.last_transaction <= old.ended:
                yield old

    def _knows_all_transactions(self) -> bool:
        return self._has_room(max(len(self._guarded), len(self._unguarded)))

    def _has_other_fields(self, layout: Layout) -> bool:
        """Return whether a transaction only resembles a known one, as an error handler's may."""
        if not layout[1] or layout in self._layouts:
            return False
        self._is_incomplete |= len(self._layouts) >= MAX_ENTRIES
        return True

    def _lost_watch(
        self, old: ClientState, new: ClientState, writes: Sequence[Write], commit: Exchange
    ) -> Suspicion | None:
        if not old.watched or new.opened > (old.rewatched or new.opened) + RECONNECT_SPREAD_NS:
            return None
        keys, signature = {write.key for write in writes}, signature_of(writes)
        is_known = signature in self._guarded or signature == signature_of(old.queued or ())
        # A transaction may watch one key and write others, but `a:1` does not guard `a:2`.
        is_sibling = set(map(pattern_of, keys)) & set(map(pattern_of, old.watched))
        is_related = not keys.isdisjoint(old.watched)
        if (is_sibling and not is_related) or not self._knows_all_transactions():
            return None
        if not is_known and (self._guarded or not is_related):
            return None
        layout = layout_of(writes)
        continues = any(map(old.has_read_field_of, writes)) or layout == layout_of(old.queued or ())

        def precedents() -> int:
            # The application's first transaction is only recognized by later ones.
            needs_watch = is_known or signature in self._guarded
            is_other = not continues and self._has_other_fields(layout)
            return max(self._unguarded[signature], is_other) if needs_watch else ROUTINE_COUNT

        what = f"committed without its WATCH of {name_text(next(iter(old.watched)))}"
        for update in old.updates:
            read = max(old.watched[update.key], new.reads.get(update.key, 0))
            is_between = read <= update.called and update.returned <= commit.called
            if is_between and update.connection != new.number:
                what += f", over connection {update.connection}'s update of {name_text(update.key)}"
                return Suspicion("watch", old, new, commit.called, what, True, precedents)
        return Suspicion("watch", old, new, commit.called, what, False, precedents)

    def _lost_prefix(
        self, old: ClientState, new: ClientState, writes: Sequence[Write], commit: Exchange
    ) -> Suspicion | None:
        """Recognize a commit of only the later part of a known transaction."""
        part = signature_of(writes)
        if not old.queued or signature_of(old.queued[:1]) <= part:
            return None
        whole = signature_of([*old.queued, *writes])
        is_known = whole in self._guarded or whole in self._unguarded
        if not self._knows_all_transactions() or not is_known:
            return None
        what = f"committed {_describe(writes[0])} without {_describe(old.queued[0])}"
        harmed = not self._has_other_fields(layout_of([*old.queued, *writes]))
        return Suspicion(
            "transaction", old, new, commit.called, what, harmed, lambda: self._unguarded[part]
        )

    def exec_without_multi(self, new: ClientState, ran: Sequence[Write], commit: Exchange) -> None:
        """Record a refused EXEC. `ran` are the connection's first writes, outside transactions."""
        old = next((c for c in self._interrupted_before(new) if c.queued is not None), None)
        if old is None:
            self._is_incomplete |= self._has_forgotten
            return
        what = "sent EXEC without MULTI"
        if ran:
            what += f", so {_describe(ran[-1])} ran on its own"
        dropped = [each for each in old.queued or () if each not in ran]
        if dropped:
            what += f" and {_describe(dropped[0])} was discarded"
        harmed = bool(dropped) and 0 < len(ran) < MAX_FIRST_WRITES
        self._is_incomplete |= bool(dropped) and len(ran) >= MAX_FIRST_WRITES
        self._suspect(Suspicion("transaction", old, new, commit.called, what, harmed))
        old.queued = None

    # --- subscriptions

    def subscribed(self, state: ClientState, channel: bytes, *, is_pattern: bool) -> None:
        covered = [c for c in self._unrenewed if matches_glob(c, channel)] if is_pattern else []
        for renewed in (channel, *covered):
            for old in self._unrenewed.pop(renewed, set()) - {state}:
                old.subscriptions.discard(renewed)
                old.renewed_by = state if old.subscriptions else None
        if state.ended is None and len(state.subscriptions) < MAX_ENTRIES:
            state.subscriptions.add(channel)

    def _expect_no_renewal(self, state: ClientState) -> None:
        for channel in state.subscriptions:
            if subscribers := self._unrenewed.get(channel):
                subscribers.discard(state)
                if not subscribers:
                    del self._unrenewed[channel]

    def _partial_renewals(self) -> Iterator[Suspicion]:
        for old in self._broken.values():
            new = old.renewed_by
            if new is not None:
                what = f"subscribed again, but not to {name_text(min(old.subscriptions))}"
                yield Suspicion("subscription", old, new, new.opened, what, False)

    # --- results

    def summary(self, clock: Clock) -> SessionContinuity:
        """Return the history event. Call this once, after all connections have ended."""
        lost = []
        for each in (*self._suspicions, *self._partial_renewals(), *self.caches.suspicions()):
            old, new, precedents = each.old, each.new, each.precedents()
            if old.ended is None or not old.broken or precedents >= ROUTINE_COUNT:
                continue
            if old.last_reply > each.time or old.ended > each.time + RECONNECT_SPREAD_NS:
                continue  # the connection was only idle
            lost.append(
                LostState(
                    kind=each.kind,
                    connection=old.number,
                    successor=new.number,
                    ended=clock(old.ended),
                    resumed=clock(new.opened if new.opened >= old.last_reply else each.time),
                    what=each.what,
                    harmed=each.harmed and not precedents,
                )
            )
        lost.sort(key=lambda each: not each.harmed)
        self._is_incomplete |= any(each.harmed for each in lost[MAX_STORED:])
        samples = [(clock(time), count) for time, count in self._samples]
        return SessionContinuity(
            lost=lost[:MAX_STORED], open_connections=samples, follows_tracking=True
        )

    def blind_spots(self) -> Iterator[BlindSpot]:
        """Yield what the summary lacks."""
        may_have_moved = any(
            database != home and opened >= broken
            for home, broken in self._untracked_broken.items()
            for database, opened in self._untracked_opened.items()
        )
        if may_have_moved or (self._is_incomplete and (self._has_broken_state or self._suspicions)):
            what = "the state of the application's connections exceeded a size limit"
            yield BlindSpot(observation=CLIENT_ACTIVITY, what=what, where=SESSIONS)


def _describe(write: Write) -> str:
    return f"{name_text(write.name)} {name_text(write.key)}"
