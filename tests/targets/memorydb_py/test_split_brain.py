"""Several primaries during start-up are a finding, if they provably serve at the same time."""

import asyncio
import random
from pathlib import Path

import pytest

from harness import pipeline
from harness.checkers.replication.split_brain import concurrent_primaries
from harness.history.events import PrimaryRead
from harness.results import plan_run
from harness.spec import Spec
from targets.memorydb_py.log.serving.requests import ConditionalAppends
from targets.memorydb_py.node.election import PrimaryElection
from tests.support.exploration import seeds


@pytest.mark.parametrize("seed", seeds(3))
def test_failovers_between_reads_are_no_proof(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(200):
        primaries = rng.choices(["n1", "n2"], k=4)  # each term lasts 10 ns
        reads = [
            PrimaryRead(
                node=primaries[at // 10],
                term=str(at // 10),
                sent=at - rng.randrange(15),
                replied=at + rng.randrange(15),
            )
            for at in rng.sample(range(40), 6)
        ]
        assert concurrent_primaries(sorted(reads, key=lambda read: read.sent)) is None


@pytest.mark.system
@pytest.mark.parametrize("is_broken", [True, False])
def test_an_election_with_several_winners_is_invalid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_broken: bool
) -> None:
    def acknowledge(self: ConditionalAppends, connection, proposal, n: int) -> None:
        self._acknowledge_on_commit(connection, proposal, self._store.last)
        self.acknowledge_committed(connection, self._replica.commit.index)

    campaign, candidates, all_ready = PrimaryElection.campaign, [], asyncio.Event()

    async def campaign_together(self: PrimaryElection, slots: str | None):
        candidates.append(self)
        if len(candidates) == 3:
            all_ready.set()
        await all_ready.wait()
        return await campaign(self, slots)

    monkeypatch.setattr(PrimaryElection, "campaign", campaign_together)
    if is_broken:
        monkeypatch.setattr(ConditionalAppends, "_refuse_on_commit", acknowledge)
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload="counter",
        time_limit_s=2,
        rate=50,
        seed=1,
    )
    run = plan_run(tmp_path, spec.directory_name)
    pipeline.execute(spec, run)
    for results in pipeline.judge(run).results, pipeline.recheck_run(run).results:
        assert results.valid is not is_broken, results.why
        found = list(dict.fromkeys(each.id for each in results.violations))
        assert found == (["several-primaries", "global-invariant-broken"] if is_broken else [])
