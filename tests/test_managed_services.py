"""The files of the guide to managed services give the right results on imitations."""

import json
import os
import re
import sys
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.environments import short_waits
from tests.repository.pages import blocks
from tests.support.exploration import soak
from tests.support.managed.service import REFUSAL, Failover, Service, managed_service
from tests.support.runs.command_line import HARNESS
from tests.support.runs.warm import run_warm

pytestmark = pytest.mark.real

MEMORYDB = "memorydb.toml"
SYNCHRONOUS = "elasticache.toml --variant synchronous"
ASYNCHRONOUS = "elasticache.toml --variant asynchronous"
NO_LOSS = f"{ASYNCHRONOUS} --max-loss 0s"
# The run outlasts its time limit until the failover is over, and enough operations have succeeded.
SHORT_RUN = ("--seed", "1", "--time-limit", "2", "--overtime", "60", "--concurrency", "5")
# By default, the clients run for at least 5 s before the request, and for 5 s after the failover.
BRIEF = "--rest 1"
REPLICATION_FIELDS = ("role", "run_id", "master_", "slave", "second_repl", "connected_slaves")


@dataclass(repr=False)
class Outcome:
    """A finished run, and the imitation that it tested."""

    service: Service
    code: int
    output: str
    folder: Path

    @property
    def results(self) -> dict[str, Any]:
        return json.loads((self.folder / "results.json").read_text())

    def evidence(self, check: str) -> dict[str, Any]:
        return self.results["claims"][check]["evidence"]

    def expect(self, *, code: int, requests: int = 1, failovers: int = 1) -> None:
        assert (self.code, self.service.requests) == (code, requests)
        assert len(self.results["tested"].get("failovers") or ()) == failovers
        assert self.service.promotions == failovers

    def count_lost_writes(self) -> int:
        """Count the acknowledged elements that the provider found missing at the promotion."""
        acknowledged = set()
        for op in map(json.loads, (self.folder / "history.jsonl").read_text().splitlines()):
            if op.get("type") == "ok" and op["f"] in ("add", "append"):
                _, value = op["value"]
                acknowledged.add(value[0] if isinstance(value, list) else value)
        return len(acknowledged & self.service.lost)


def run_guide(
    folder: Path, kind: str, arguments: str, failover: Failover, without: Collection[str] = ()
) -> Outcome:
    """Run a file of the guide with its address replaced, and assert that no token leaked."""
    program = HARNESS
    if BRIEF in arguments and failover.kind == "crash" and "--max-degraded" not in arguments:
        # No replica survives the crash, so the run need not wait for any to follow the new primary.
        no_grace = "harness.running.execution.redundancy_watch.GRACE_S=0"
        program = [sys.executable, "-P", short_waits.__file__, no_grace]
    with managed_service(folder / "service", kind, failover, without) as service:
        for block in blocks("docs/guides/managed-services.md"):
            for name in block.values("file"):
                nodes = f"nodes = {json.dumps(service.addresses)}"
                text, count = re.subn(r"(?m)^nodes = .*", nodes, block.text)
                assert count == 1
                if kind not in ("memorydb", "cluster"):
                    text = text.replace('target = "cluster"', 'target = "redis"')
                (folder / name).write_text(text)
        done = run_warm(
            [*program, "run", *arguments.split(), *SHORT_RUN],
            cwd=folder,
            env=os.environ | service.variables,
            merge_stderr=True,
        )
        print(done.stdout)
    files = [path.read_bytes() for path in (folder / "results").rglob("*") if path.is_file()]
    for token in service.tokens:
        signature = token.rpartition("=")[2].encode()
        assert not any(signature in each for each in (done.stdout.encode(), *files))
    return Outcome(service, done.returncode, done.stdout, folder / "results" / "latest")


@pytest.mark.parametrize(
    ("kind", "file", "failover"),
    [
        ("memorydb", f"{MEMORYDB} {BRIEF}", "crash"),
        soak("memorydb", MEMORYDB, "crash"),
        soak("primary", NO_LOSS, "crash"),
        ("reader", f"{SYNCHRONOUS} {BRIEF}", "planned"),
        soak("cluster", SYNCHRONOUS, "crash"),
        soak("reader", SYNCHRONOUS, "crash"),
        soak("nodes", SYNCHRONOUS, "crash"),
        soak("memorydb", MEMORYDB, "planned"),
        soak("cluster", SYNCHRONOUS, "planned"),
        soak("primary", NO_LOSS, "planned"),
    ],
)
def test_a_lossless_failover_is_valid_and_counted_once(kind, file, failover, tmp_path):
    outcome = run_guide(tmp_path, kind, file, Failover(failover))
    outcome.expect(code=0)
    assert outcome.evidence("loss")["lost"] == 0
    if failover == "crash":
        assert outcome.evidence("redundancy")["restored_s"] is None


@pytest.mark.parametrize(
    ("kind", "file"),
    [
        ("primary", f"{NO_LOSS} {BRIEF}"),
        soak("reader", SYNCHRONOUS),
        soak("nodes", SYNCHRONOUS),
        soak("cluster", SYNCHRONOUS),
        soak("cluster", MEMORYDB),
    ],
)
def test_a_lossy_failover_is_invalid_with_the_right_count(kind, file, tmp_path):
    outcome = run_guide(tmp_path, kind, file, Failover(loss_s=2))
    outcome.expect(code=1)
    assert outcome.evidence("loss")["lost"] == outcome.count_lost_writes() > 0


# A stalled machine lengthens a loss, so CI runs only the case that must fail.
@pytest.mark.parametrize(
    ("kind", "file", "loss_s", "code"),
    [
        ("cluster", f"{ASYNCHRONOUS} {BRIEF}", 12, 1),
        *(soak(kind, ASYNCHRONOUS, 12, 1) for kind in ("primary", "reader")),
        *(soak(kind, ASYNCHRONOUS, 8, 0) for kind in ("cluster", "primary", "reader")),
    ],
)
def test_asynchronous_durability_may_lose_ten_seconds(kind, file, loss_s, code, tmp_path):
    outcome = run_guide(tmp_path, kind, file, Failover(loss_s=loss_s))
    outcome.expect(code=code)
    assert outcome.evidence("loss")["lost"] == outcome.count_lost_writes() > 0
    assert outcome.results["claims"]["loss"]["valid"] is (code == 0)


@pytest.mark.parametrize("kind", ["reader", *map(soak, ("primary", "cluster", "memorydb"))])
def test_a_failover_that_never_happens_is_unknown(kind, tmp_path):
    arguments = f"{ASYNCHRONOUS} --nemesis provider:timeout=2s {BRIEF}"
    outcome = run_guide(tmp_path, kind, arguments, Failover("never"))
    outcome.expect(code=2, failovers=0)
    assert "ineffective-faults" in json.dumps(outcome.results)


def test_a_refusal_is_quoted_and_not_retried(tmp_path):
    arguments = f"{ASYNCHRONOUS} {BRIEF}"
    outcome = run_guide(tmp_path, "primary", arguments, Failover("refused"))
    outcome.expect(code=2, failovers=0)
    assert REFUSAL in outcome.output


@pytest.mark.parametrize("kind", ["cluster", soak("memorydb")])
def test_a_trial_run_requests_no_failover(kind, tmp_path):
    outcome = run_guide(tmp_path, kind, f"{MEMORYDB} --nemesis none", Failover())
    outcome.expect(code=0, requests=0, failovers=0)


@pytest.mark.soak
@pytest.mark.parametrize(("kind", "loss_s", "code"), [soak("memorydb", 0, 0), ("cluster", 2, 1)])
def test_the_verdict_stands_without_undocumented_replies(kind, loss_s, code, tmp_path):
    without = ("ROLE", "WAIT", *REPLICATION_FIELDS)
    outcome = run_guide(tmp_path, kind, f"{MEMORYDB} {BRIEF}", Failover(loss_s=loss_s), without)
    outcome.expect(code=code)
    assert outcome.evidence("loss")["lost"] == outcome.count_lost_writes()
    assert "ROLE" in outcome.output


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("kind", "delay_s", "replacement_s"),
    [
        ("cluster", 1, 8),
        *(soak(kind, 1, 15) for kind in ("memorydb", "reader")),
        soak("cluster", 63, 701, id="published"),
    ],
)
def test_both_recovery_times_are_reported(kind, delay_s, replacement_s, tmp_path):
    file = MEMORYDB if kind == "memorydb" else SYNCHRONOUS
    failover = Failover(delay_s=delay_s, replacement_s=replacement_s)
    arguments = f"{file} {BRIEF} --max-degraded {replacement_s + 60}"
    outcome = run_guide(tmp_path, kind, arguments, failover)
    outcome.expect(code=0)
    serves_again_s = outcome.evidence("recovers")["serves_again_s"]
    assert serves_again_s < min(15, replacement_s)
    assert replacement_s <= outcome.evidence("redundancy")["restored_s"]
