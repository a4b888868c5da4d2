"""Tests that a process that violates an invariant of the log exits with a clear message.

Each case mutates an expression in the source code, and runs a log under scripted faults until a
process detects the violation.
"""

import asyncio
import contextlib
import itertools
import random
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, NamedTuple

import pytest

from harness.points import collect_marks
from targets.memorydb_py.invariants import VIOLATION_PREFIX, InvariantViolation
from targets.memorydb_py.log.interface import Refused
from targets.memorydb_py.log.raft.election import ElectionState
from targets.memorydb_py.log.store import Store
from tests.support.exploration import seeds
from tests.support.memorydb.log_operations import become_log_writer
from tests.support.memorydb.log_store import append_up_to, run_with_store
from tests.targets.memorydb_py.broken import install_mutant
from tests.targets.memorydb_py.logs import AZS, Logs, entries, fail_if_trimmed
from tests.targets.memorydb_py.mutants import Mutant


class Case(NamedTuple):
    """A source mutation that violates an invariant.

    Attributes:
        changes: Tuples of (method, expression, replacement).
        sentence: The start of the expected error message.
    """

    changes: Sequence[tuple[str, str, str]]
    sentence: str


CASES = {
    "the commit index falls": Case(
        [("RaftFollower._store_records", "min(append.commit, match) > self._commit.index", "True")],
        "the commit index decreased from",
    ),
    "a committed record is replaced": Case(
        [("ElectionState.vote", "self._is_log_up_to_date(vote)", "True")],
        "record ",
    ),
    "two votes in a term": Case(
        [("ElectionState.vote", "store.meta.vote in (None, vote.name)", "True")],
        "a vote for ",
    ),
    "two leaders in a term": Case(
        [("ElectionState.on_vote_reply", "not vote.granted", "vote.pre and not vote.granted")],
        "two log replicas are both the leader",
    ),
    "a vote that is sent before it is saved": Case(
        [
            (
                "ElectionState.vote",
                "await store.file.save(term=vote.term, vote=vote.name if granted else None)",
                "store.file.save_soon(term=vote.term)",
            )
        ],
        "a vote for ",
    ),
    "an acknowledgement before the fsync": Case(
        [("Store.append", "self._written.set()", "self._written.set(); self.durable = self.last")],
        "record ",
    ),
    "a gap": Case(
        [
            (
                "EntryFeeds._send_committed",
                "feed.next += 1",
                "feed.next += 1 + (feed.next % 50 == 0)",
            )
        ],
        "log entries ",
    ),
    "a repetition": Case(
        [
            ("EntryStream._deliver_records", "last <= received", "False"),
            ("EntryFeeds._send_committed", "record.last > feed.after", "True"),
            (
                "EntryStream.choose_az",
                "Follow(self._number, self._received)",
                "Follow(self._number, 0)",
            ),
        ],
        "log entries ",
    ),
    "a second answer": Case(
        [
            (
                "PendingRequests._complete_appends",
                "self._proposals.pop(number, None)",
                "self._proposals.get(number)",
            )
        ],
        "append request ",
    ),
}


def mutate_method(monkeypatch: pytest.MonkeyPatch, place: str, old: str, new: str) -> None:
    """Replace an expression or a statement in the method `place`, for the current test only."""
    install_mutant(monkeypatch, Mutant(place, old, new, ""))


async def append_forever(logs: Logs) -> None:
    """Append entries, several at once, as a primary does."""
    log = logs.clients["u1"]
    while True:
        with contextlib.suppress(Refused):
            last = await become_log_writer(log)
            while True:
                appended = []
                for _ in range(5):
                    batch = entries(last, 1)
                    appended.append(log.append(last, batch))
                    last = batch.id
                await asyncio.gather(*appended)
                await asyncio.sleep(0.01)


def find_invariant_violations(
    seed: int, faults: Callable[[Logs], Coroutine[Any, Any, None]]
) -> list[str]:
    """Run a log under faults. Return the logged invariant violations, or else any other exits."""

    async def scenario(logs: Logs) -> None:
        logs.clients["u2"].follow(0, lambda batch: None, fail_if_trimmed)
        writing = asyncio.ensure_future(append_forever(logs))
        injecting = asyncio.ensure_future(faults(logs))
        while not logs.exits and not injecting.done():
            await asyncio.sleep(0.01)
        if not logs.exits:
            injecting.result()
        for task in (writing, injecting):
            task.cancel()

    logs = Logs(seed)
    logs.run(scenario)
    return [line for line in logs.lines if VIOLATION_PREFIX in line] or [
        str(each) for each in logs.exits
    ]


async def scripted_faults(monkeypatch: pytest.MonkeyPatch, logs: Logs) -> None:
    """Provoke each invariant violation, by controlling which log replicas may start elections."""
    candidates: list[str] = []
    campaign = ElectionState.campaign_if_timed_out
    monkeypatch.setattr(
        ElectionState,
        "campaign_if_timed_out",
        lambda self: self._host.name in candidates and campaign(self),
    )

    def delay(delay_s: float) -> None:
        for source, sink in itertools.permutations(AZS, 2):
            logs.world.network.link(source, sink).shape(delay_s, 0, 0)

    # Cause a split vote: every AZ campaigns before another AZ's vote request arrives.
    delay(0.03)
    await asyncio.sleep(0.5)
    candidates[:] = AZS
    await asyncio.sleep(0.04)
    candidates.clear()
    await asyncio.sleep(0.5)
    delay(0)
    candidates[:] = ["az1"]
    await asyncio.sleep(1)
    # The leader restarts and is elected again, without knowing what is committed.
    logs.world.kill(logs.azs["az1"])
    logs.start("az1")
    await asyncio.sleep(1)
    assert logs.leader() == "az1"
    # The only candidate lacks committed records.
    logs.cut("az2")
    await asyncio.sleep(0.5)
    logs.world.kill(logs.azs["az1"])
    candidates[:] = ["az2"]
    logs.cut()
    await asyncio.sleep(1)
    candidates[:] = AZS
    logs.start("az1")
    # Kill each AZ in turn, so that the writer and the reader both have to switch AZs.
    for az in AZS:
        await asyncio.sleep(0.5)
        logs.world.kill(logs.azs[az])
        await asyncio.sleep(0.3)
        logs.start(az)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("name", CASES)
def test_invariant_violation_is_reported(
    name: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    for each in CASES[name].changes:
        mutate_method(monkeypatch, *each)
    found = find_invariant_violations(seed, partial(scripted_faults, monkeypatch))
    assert found
    assert all(CASES[name].sentence in line for line in found), found


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_the_scripted_faults_break_no_invariant(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    with collect_marks() as reached:
        assert find_invariant_violations(seed, partial(scripted_faults, monkeypatch)) == []
    assert "an AZ refused its vote" in reached


def test_trim_beyond_commit_index_violates_invariant(monkeypatch: pytest.MonkeyPatch) -> None:
    mutate_method(
        monkeypatch,
        "Store._advance_base",
        "min(index.index_of_entry(n + 1) - 1, self.durable, commit)",
        "min(index.index_of_entry(n + 1) - 1, self.durable)",
    )

    async def scenario(logs: Logs, store: Store) -> None:
        await append_up_to(store, 21)
        with pytest.raises(
            InvariantViolation, match="from the log; the last committed record is 5"
        ):
            await store.trim(12, 5)

    run_with_store(0, scenario)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, 10))
def test_no_invariant_is_broken_by_faults(seed: int) -> None:
    rng, ways = random.Random(seed), ["kill", "cut", "half", "power"]
    assert find_invariant_violations(seed, lambda logs: logs.lose_azs(rng, 4, ways)) == []
