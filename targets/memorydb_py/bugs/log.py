"""Deliberate bugs of the transaction log."""

import asyncio
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from targets.bugs import Bugs, Hit, OriginalMethod
from targets.memorydb_py.log.interface import Batch, Id
from targets.memorydb_py.log.messages import ProposalRefused, Propose, Record, Vote
from targets.memorydb_py.log.raft.election import ElectionState
from targets.memorydb_py.log.raft.leader import Leader
from targets.memorydb_py.log.serving.feeds import EntryFeed, EntryFeeds
from targets.memorydb_py.log.serving.requests import ConditionalAppends
from targets.memorydb_py.log.session.requests import PendingRequests
from targets.memorydb_py.log.storage.meta import MetaFile
from targets.memorydb_py.log.storage.segments import Segments
from targets.memorydb_py.log.store import Store

BUGS = Bugs()


@BUGS.replaces(ConditionalAppends, "propose")
def appends_not_fenced(
    right: OriginalMethod, hit: Hit, proposals: ConditionalAppends, connection: Any, ask: Propose
) -> None:
    """The transaction log accepts appends from a primary that has been replaced."""
    last = proposals._store.index.last_id
    if proposals._replica.terms.is_leader and ask.epoch < last.epoch and ask.first > ask.epoch:
        hit()
        first, count = last.n + 1, ask.last - ask.first
        ask = replace(
            ask, after_epoch=last.epoch, epoch=last.epoch, first=first, last=first + count
        )
    right(proposals, connection, ask)


@BUGS.replaces(PendingRequests, "_fail_refused_appends")
def refused_and_tried_again(
    right: OriginalMethod, hit: Hit, requests: PendingRequests, refusal: ProposalRefused
) -> None:
    """A primary retries a rejected append at the new end of the log instead of stepping down."""
    proposal = requests._proposals.get(refusal.number)
    leader = requests.leader
    if proposal is None or leader is None or proposal.batch.epoch == proposal.batch.first:
        right(requests, refusal)
        return
    hit()
    batch, tail = proposal.batch, Id(refusal.tail_epoch, refusal.tail_n)
    last = tail.n + 1 + batch.last - batch.first
    retry = proposal._replace(after=tail, batch=Batch(tail.epoch, tail.n + 1, last, batch.payload))
    requests._proposals[refusal.number] = retry
    requests._send_proposal(leader, refusal.number, retry)


@BUGS.replaces(ConditionalAppends, "_handle_retry_or_conflict")
def checked_before_written(
    right: OriginalMethod, hit: Hit, proposals: ConditionalAppends, connection: Any, ask: Propose
) -> None:
    """A race in the transaction log lets two nodes win the same election. The log validates two
    concurrent leadership entries before it writes either."""
    index = proposals._store.index
    if ask.epoch != ask.first or index.last_id.n != ask.first:
        right(proposals, connection, ask)
        return
    hit()
    proposals._acknowledge_on_commit(connection, ask, index.last)
    proposals.acknowledge_committed(connection, proposals._replica.commit.index)


@BUGS.replaces(EntryFeeds, "_send_committed")
def uncommitted_delivered(
    right: OriginalMethod, hit: Hit, feeds: EntryFeeds, connection: Any, feed: EntryFeed
) -> None:
    """The transaction log delivers uncommitted entries to its readers."""
    commit = feeds._commit
    known, commit._known = commit._known, feeds._store.last
    try:
        right(feeds, connection, feed)
    finally:
        commit._known = known
    if feed.next > commit.index + 1:
        hit()


@BUGS.replaces(Store, "append")
def acknowledged_before_fsync(
    right: OriginalMethod, hit: Hit, store: Store, records: Sequence[Record]
) -> None:
    """A transaction log replica acknowledges entries before they are synced to its disk."""
    durable = store.durable
    right(store, records)
    if not records:
        return
    hit()
    store.durable = store.last

    def sync() -> None:
        store.durable = min(durable, store.last)
        store._written.set()

    asyncio.get_running_loop().call_soon(sync)


@BUGS.replaces(Segments, "_truncate_partial_write")
def partial_record_kept(right: OriginalMethod, hit: Hit, segments: Segments) -> None:
    """A log replica appends after the partial record that a full disk left in its segment."""
    if segments._disk.size(segments[-1]) > segments.size:
        hit()
    segments._has_partial_write = False


@BUGS.replaces(Leader, "_advance_commit_index")
def one_az_is_enough(right: OriginalMethod, hit: Hit, leader: Leader) -> None:
    """The transaction log commits entries that only one of its three replicas has stored."""
    quorum, before = leader._quorum, leader._commit.index
    leader._quorum = 1
    try:
        right(leader)
    finally:
        leader._quorum = quorum
    if leader._commit.index > before:
        hit()


@BUGS.replaces(ElectionState, "_is_log_up_to_date")
def damaged_records_forgotten(
    right: OriginalMethod, hit: Hit, terms: ElectionState, vote: Vote
) -> bool:
    """A log replica with corrupted records votes as if it had never acknowledged those records."""
    index = terms._store.index
    is_new_enough = (vote.last_term, vote.last_index) >= (index.term_at(index.last), index.last)
    if is_new_enough and not right(terms, vote):
        hit()
    return is_new_enough


@BUGS.replaces(MetaFile, "load")
def vote_forgotten(right: OriginalMethod, hit: Hit, file: MetaFile) -> None:
    """A log replica forgets its vote when it restarts, so it can vote twice in one term."""
    right(file)
    if file.now.vote is not None:
        hit()
        file.now = file.saved = replace(file.now, vote=None)


@BUGS.replaces(Leader, "_may_commit")
def earlier_term_committed(right: OriginalMethod, hit: Hit, leader: Leader, index: int) -> bool:
    """The transaction log commits a record of an earlier term as soon as a quorum has stored it."""
    if not right(leader, index):
        hit()
    return True


@BUGS.replaces(Segments, "sync")
async def directory_not_synced(right: OriginalMethod, hit: Hit, segments: Segments) -> None:
    """A log replica syncs the contents of a new segment file, but not its directory entry."""
    if segments._needs_directory_sync:
        hit()
        segments._needs_directory_sync = False
    await right(segments)
