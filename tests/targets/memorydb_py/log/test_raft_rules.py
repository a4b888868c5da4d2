"""The safety rules of Raft and of conditional appends, on one replica whose peers are scripted."""

import asyncio
from unittest import mock

import pytest

from targets.memorydb_py.log.messages import (
    Append,
    AppendReply,
    ProposalRefused,
    ProposalsCommitted,
    Propose,
    Vote,
    VoteReply,
)
from targets.memorydb_py.log.replica import RaftReplica
from targets.memorydb_py.log.serving.requests import ConditionalAppends
from tests.support.memorydb.log_store import record, run_with_store
from tests.targets.memorydb_py.logs import AZS


class Az:
    """The replica az1, with methods that deliver the messages of its peers.

    Its log begins with record 1, of term 0, which lists the members.
    """

    def __init__(self, store):
        self.store, self.incarnation = store, store.meta.incarnation
        peers = mock.Mock(**{"backlog.return_value": 0})
        self.raft = RaftReplica(store._host, store, AZS, peers, lambda: None)

    async def sync(self):
        await asyncio.sleep(0.5)
        self.raft.on_fsync()

    async def append(self, term, records, previous=(1, 0), commit=0):
        """Return the list that receives the replies. `previous` is an index and its term."""
        replies = []
        message = Append(term, "az2", *previous, records, commit, 0, 0)
        await self.raft._follower.append(message, replies.append)
        return replies

    async def grants(self, name, term, last_term, last_index):
        replies = []
        vote = Vote(False, term, name, self.incarnation, last_term, last_index)
        await self.raft.terms.vote(vote, replies.append)
        return replies[0].granted

    async def elect(self):
        terms, term = self.raft.terms, self.raft.terms.current_term + 1
        await self.sync()
        terms.campaign_if_timed_out()
        for pre in (True, False):
            terms.on_vote_reply("az3", VoteReply(pre, term, 0, False, self.incarnation))
            assert not terms.is_leader
            terms.on_vote_reply("az2", VoteReply(pre, term, 0, True, self.incarnation))
            await asyncio.sleep(0.05)
        self.raft.leader.become_leader()

    def acknowledge(self, match, round=0):
        reply = AppendReply(self.raft.terms.current_term, True, match, round, self.incarnation)
        self.raft.leader.on_append_reply("az2", reply)


@pytest.fixture
def run():
    return lambda scenario: run_with_store(0, lambda _, store: scenario(Az(store)))


@pytest.mark.parametrize("order", [("leader", "follower"), ("follower", "leader")])
def test_a_record_commits_only_when_two_replicas_have_synced_it(run, order):
    async def scenario(az):
        await az.elect()
        for replica in order:
            assert az.raft.commit.index == 0
            await az.sync() if replica == "leader" else az.acknowledge(2)
        assert az.raft.commit.index == 2

    run(scenario)


def test_a_record_of_an_earlier_term_commits_only_with_one_of_the_current_term(run):
    async def scenario(az):
        await az.append(1, [record(2, 1)])
        await az.elect()
        await az.sync()
        az.acknowledge(2)
        assert (az.raft.commit.index, az.raft.leader.commit_is_complete) == (0, False)
        az.acknowledge(3)
        assert (az.raft.commit.index, az.raft.leader.commit_is_complete) == (3, True)

    run(scenario)


@pytest.mark.parametrize("has_new_term", [False, True])
def test_a_synced_record_is_acknowledged_only_in_the_term_of_its_append(run, has_new_term):
    async def scenario(az):
        replies = await az.append(1, [record(2, 1)])
        if has_new_term:
            assert await az.grants("az3", 2, 1, 2)
        await az.sync()
        assert [reply.match for reply in replies] == ([] if has_new_term else [2])

    run(scenario)


def test_leadership_is_confirmed_only_by_a_reply_to_the_new_round(run):
    async def scenario(az):
        await az.elect()
        round = az.raft.leader.start_heartbeat_round()
        for answered in (round - 1, round):
            az.acknowledge(0, answered)
            assert az.raft.leader.is_round_confirmed(round) == (answered == round)

    run(scenario)


def test_a_replica_votes_once_per_term_and_only_for_an_up_to_date_log(run):
    async def scenario(az):
        await az.append(2, [record(2, 1), record(3, 2)])
        assert not await az.grants("az2", term=1, last_term=2, last_index=3)
        assert not await az.grants("az2", term=3, last_term=2, last_index=2)
        assert not await az.grants("az2", term=3, last_term=1, last_index=9)
        assert await az.grants("az2", term=3, last_term=2, last_index=3)
        assert not await az.grants("az3", term=3, last_term=2, last_index=9)

    run(scenario)


def test_a_follower_acknowledges_only_synced_records_that_continue_its_log(run):
    async def scenario(az):
        replies = await az.append(2, [record(2, 1), record(3, 1)])
        assert replies == []
        await az.sync()
        assert [(each.ok, each.match) for each in replies] == [(True, 3)]
        for term, previous in ((1, (3, 1)), (2, (3, 2)), (2, (4, 1))):
            (reply,) = await az.append(term, [record(previous[0] + 1, term)], previous)
            assert not reply.ok
        await az.append(3, [], previous=(2, 1), commit=3)
        assert az.raft.commit.index == 2, "record 3 may differ from the new leader's"
        await az.append(3, [record(3, 3)], previous=(2, 1))
        assert az.store.read_record(3) == record(3, 3)

    run(scenario)


def test_only_the_append_that_follows_the_last_entry_succeeds(run):
    async def scenario(az):
        await az.elect()
        appends, node = ConditionalAppends(az.raft, az.store), mock.Mock()
        for number, after_epoch, n in ((1, 0, 1), (2, 0, 1), (3, 0, 2)):
            appends.propose(node, Propose(number, 1, after_epoch, n, n, n, b"%d" % number))
        await az.sync()
        appends.reply_to_committed(az.raft.commit.index)
        node.send.assert_not_called()
        az.acknowledge(az.store.last)
        appends.reply_to_committed(az.raft.commit.index)
        replies = [call.args[0] for call in node.send.mock_calls]
        assert replies == [ProposalsCommitted([1]), *(ProposalRefused(n, 1, 1) for n in (2, 3))]

    run(scenario)
