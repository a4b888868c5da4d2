"""An interrupted batch excuses mismatches only while a replica may retain its writes."""

import asyncio
import contextlib
import random
from types import SimpleNamespace

import pytest

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome, QuietPoint
from harness.plugins.fuzzers.differential.connection import Interrupted
from harness.plugins.fuzzers.differential.rounds import Source
from harness.plugins.fuzzers.differential.shard_rounds import ShardRounds
from harness.topology import Shard

SHARD = Shard(nodes=["n1", "n2"], primary="n1")


def returning(result):
    return lambda *_: asyncio.sleep(0, result)


async def play(steps: str, monkeypatch: pytest.MonkeyPatch) -> tuple[int, str | None]:
    """Return the number of reported mismatches, and why the final comparison was inconclusive."""
    reported, info, step = [], {"master_replid": "a"}, ""
    calls = SimpleNamespace(call=returning(["slave-read-only", "no"]), calls=returning(["OK"]))
    node = SimpleNamespace(name="n1", admin=calls, writer=calls, info=returning(info), close=str)
    run = SimpleNamespace(faults=["kill"], now=int, env=SimpleNamespace(state=returning("running")))
    source, triage = Source(None, ["redis 7.0.15"], 1), SimpleNamespace(add=reported.append)
    rounds = ShardRounds(run, source, triage, random.Random(0), cluster=False)

    async def send_batch(primary) -> int:
        if step == "interrupt":
            raise Interrupted("timeout")
        if step == "flush":
            await rounds._flush(primary)
        return 1

    async def compare(*_, full: bool) -> ComparisonOutcome:
        if step == "skip":
            raise Interrupted("paused")
        return ComparisonOutcome(
            [Mismatch(comparison="replica", aspect="value")] * (step != "match")
        )

    rounds._node, rounds._send_batch = lambda _: node, send_batch
    monkeypatch.setattr(QuietPoint, "compare", compare)
    for step in steps.split():
        if step == "failover":
            info["master_replid"] += "b"
        elif step in ("interrupt", "flush", "write"):
            with contextlib.suppress(Interrupted):
                await rounds.write(SHARD)
        else:
            await rounds.compare(SHARD)
    step = "differ"
    why = await rounds.compare_healed(SHARD)
    return len(reported), why


@pytest.mark.parametrize(
    ("steps", "is_proven"),
    [
        ("write differ flush differ", True),
        ("interrupt match", True),
        ("interrupt differ flush", True),
        ("interrupt differ flush differ flush differ", True),
        ("interrupt differ flush failover differ flush", True),
        ("interrupt", False),
        ("interrupt differ write", False),
        ("interrupt skip flush", False),
        ("interrupt differ flush failover", False),
        ("interrupt differ flush interrupt flush", False),
    ],
)
def test_a_final_mismatch_is_reported_once_or_is_unknown(steps, is_proven, monkeypatch) -> None:
    reported, why = asyncio.run(play(steps, monkeypatch))
    assert (reported, why is None) == (is_proven, is_proven)
