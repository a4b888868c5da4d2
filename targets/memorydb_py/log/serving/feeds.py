"""Streams committed entries to the nodes that follow this AZ.

Any AZ can stream the entries that it knows to be committed. A stream pauses while its socket is
full, so a slow node costs no memory. A stream also yields to the event loop after each message: a
fast reader never fills its socket, and its backlog would otherwise delay Raft's heartbeats.
"""

import asyncio

from targets.memorydb_py.log.messages import ENTRIES, EntriesReply, Follow, Record, Trimmed
from targets.memorydb_py.log.raft.membership import CommitIndex
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.log.wire import Connection


class EntryFeed:
    """The stream to one node.

    Attributes:
        number: The number of the node's `Follow` request.
        after: The last entry position that the node has.
        next: The index of the next record to send.
        is_scheduled: Whether the stream continues in the event loop's next iteration.
    """

    def __init__(self, number: int, after: int) -> None:
        self.number = number
        self.after = after
        self.next = 0
        self.is_scheduled = False


class EntryFeeds:
    """The streams of committed entries from this AZ, one per following node."""

    def __init__(self, store: Store, commit: CommitIndex) -> None:
        self._store = store
        self._commit = commit
        self._feeds: dict[Connection, EntryFeed] = {}

    def __contains__(self, connection: Connection) -> bool:
        return connection in self._feeds

    def follow(self, connection: Connection, request: Follow) -> None:
        feed = self._feeds[connection] = EntryFeed(request.number, request.after)
        if request.after < self._store.base.last:
            self._end_as_trimmed(connection, feed)
            return
        # Start no later than the first uncommitted record, because uncommitted records may be
        # replaced.
        feed.next = min(self._store.index.index_of_entry(request.after + 1), self._commit.index + 1)
        self._send_committed(connection, feed)

    def unfollow(self, connection: Connection) -> None:
        self._feeds.pop(connection, None)

    def send_if_behind(self, connection: Connection, commit: int) -> None:
        """Send a node the records that it lacks, up to the commit index."""
        feed = self._feeds.get(connection)
        if feed is not None and feed.next <= commit and not feed.is_scheduled:
            self._send_committed(connection, feed)

    def send_to_all_behind(self, commit: int) -> None:
        """Send every following node the records that it lacks, up to the commit index."""
        for connection in tuple(self._feeds):  # a stream ends if its records were trimmed
            self.send_if_behind(connection, commit)

    def _end_as_trimmed(self, connection: Connection, feed: EntryFeed) -> None:
        """End a stream by reporting to the node that its next entries have been trimmed."""
        connection.send(Trimmed(feed.number, self._store.base.last))
        self.unfollow(connection)

    def _send_committed(self, connection: Connection, feed: EntryFeed) -> None:
        """Send a node one message of the committed entries that it lacks, and schedule the next."""
        store, commit = self._store, self._commit.index
        while feed.next <= commit and connection.writable:
            base = store.base
            if feed.next <= base.index:  # the log was trimmed after the stream started
                if feed.after < base.last:
                    self._end_as_trimmed(connection, feed)
                    return
                feed.next = base.index + 1
                continue
            records: list[Record] = []
            size = 0
            while feed.next <= commit and size < store.thresholds.feed_bytes:
                record = store.read_record(feed.next)
                feed.next += 1
                if record.kind == ENTRIES and record.last > feed.after:
                    records.append(record)
                    size += len(record.payload)
            if records:
                feed.after = records[-1].last
                connection.send(EntriesReply(feed.number, records))
            if feed.next <= commit:
                feed.is_scheduled = True
                asyncio.get_running_loop().call_soon(self._resume, connection, feed)
                return

    def _resume(self, connection: Connection, feed: EntryFeed) -> None:
        feed.is_scheduled = False
        self.send_if_behind(connection, self._commit.index)
