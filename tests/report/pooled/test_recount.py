"""Recounts the cells of a small simulated matrix from its histories, without the checkers."""

import itertools
import json
import statistics
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from harness.cli import run_command

pytestmark = pytest.mark.system

TEST_FILE = """
env = "simulated"
env-option.zones = "2ms"
workload = "replica-reads"
nemesis = "partition-primary,failover"
rate = 60
timeout = "0.25s"
time-limit = "4s"
rest = "0.7s"
hold = "1.5s"

[variants.Redis]
target = "redis-model"

[variants.MemoryDB]
target = "memorydb"
"""
# The calibration tests of the checks cover these definitions, so here they are only pooled.
STORED = {
    "writable_percent": lambda r: 100 * evidence(r, "availability")["kept_write_available"],
    "readable_percent": lambda r: 100 * evidence(r, "availability")["read_available"],
    "two_primaries_s": lambda r: r["tested"].get("two_primaries_s", 0),
    "loss_window_s": lambda r: max(
        (each["seconds"] for each in evidence(r, "loss").get("losses", ())), default=None
    ),
    "replica_lag_ms": lambda r: max(n["lag_ms"]["max"] for n in evidence(r, "staleness").values()),
}


def evidence(results: dict[str, Any], check: str) -> dict[str, Any]:
    return results["claims"][check]["evidence"]


class Success(NamedTuple):
    call: dict[str, Any]
    done: dict[str, Any]

    @property
    def ms(self) -> float:
        return (self.done["time"] - self.call["time"]) / 1e6

    @property
    def element(self) -> tuple[int, int]:
        return tuple(self.call["value"])

    def has(self, write: Success) -> bool:
        key, elements = self.done["value"]
        return key != write.element[0] or write.element[1] in elements


def quantile(operations: list[Success], q: float) -> float | None:
    """Return a latency, without the requests that the client delayed on purpose."""
    prompt = [e for e in operations if e.done.get("framing") not in ("split", "confirmed")]
    ordered = sorted(each.ms for each in prompt or operations)
    return ordered[min(len(ordered) - 1, int(q * len(ordered)))] if ordered else None


def recount(folder: Path) -> dict[str, Any]:
    """Return a run's figures: a pair for a count, and a number or None for a measurement."""
    events = [json.loads(line) for line in (folder / "history.jsonl").read_text().splitlines()]
    steps = {each["f"]: each for each in events if each["process"] == "nemesis"}
    pending, done = {}, []
    for event in (each for each in events if each["process"] != "nemesis"):
        if event["type"] == "invoke":
            pending[event["process"]] = event
        elif event["type"] == "ok":
            done.append(Success(pending[event["process"]], event))
    writes = [each for each in done if each.call["f"] == "append"]
    reads = [each for each in done if each.call["f"] == "read"]
    primary_reads = [each for each in reads if "node" not in each.call]
    final = [each for each in primary_reads if each.call["index"] > steps["final"]["index"]]
    kept = [write for write in writes if all(read.has(write) for read in final)]
    lost = len(writes) - len(kept)

    def is_stale(read: Success) -> bool:
        return any(w.done["time"] < read.call["time"] and not read.has(w) for w in writes)

    of_replicas = [each for each in reads if each.done.get("role") == "replica"]
    times = [0, *(each.done["time"] for each in kept), steps["heal"]["time"]]
    faults = [each for each in events if each["f"].startswith(("start-", "stop-"))]
    periods = [
        [each["time"] for each in faults if each["f"].endswith(f"-{kind}")]
        for kind in ("partition-primary", "failover")
    ]
    assert all(len(each) == 4 for each in periods), "each fault must occur once"
    zones = json.loads((folder / "test.json").read_text())["environment"]["zones"]
    by_zone: dict[str, list[Success]] = {"primary_zone": [], "other_zones": []}
    for each in writes:
        if all(each.done["time"] < p[0] or each.call["time"] > p[-1] for p in periods):
            host = zones["clients"][each.call["process"] % len(zones["clients"])]
            is_local = zones["client_hosts"][host] == zones["hosts"][each.done["node"]]
            by_zone["primary_zone" if is_local else "other_zones"].append(each)
    failed_over = len({node for _, _, node in steps["primaries"]["value"]["changes"] if node}) > 1
    is_linearizable = not any(map(is_stale, primary_reads))
    results = json.loads((folder / "results.json").read_text())
    return {
        "valid": (is_linearizable, 1),
        "runs_with_loss": (lost > 0, 1),
        "writes_lost": (lost, len(writes)),
        "not_linearizable": (not is_linearizable, 1),
        "hazard_occurred": (failed_over, 1),
        "failed_over": (failed_over, 1),
        "stale_reads": (sum(map(is_stale, of_replicas)), len(of_replicas)),
        "outage_s": max(b - a for a, b in itertools.pairwise(times)) / 1e9,
        "write_p50_ms": quantile(writes, 0.5),
        "write_p99_ms": quantile(writes, 0.99),
        "read_p50_ms": quantile(primary_reads, 0.5),
        "read_p99_ms": quantile(primary_reads, 0.99),
        **{f"write_{name}_ms": quantile(own, 0.5) for name, own in by_zone.items()},
        **{name: read(results) for name, read in STORED.items()},
    }


def test_the_cells_equal_a_recount_of_the_histories(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    Path("test.toml").write_text(TEST_FILE)
    assert run_command(["matrix", "test.toml", "--runs", "3", "--summary", "summary.md"]) == 1
    (folder,) = Path("results/matrix").glob("2*")
    outputs = [capsys.readouterr().out, Path("summary.md").read_text()]
    outputs.append((folder / "index.html").read_text())
    (scenario,) = json.loads((folder / "comparison.json").read_text())["scenarios"]
    redis, memorydb = scenario["rows"]
    assert (
        redis["figures"]["writes_lost"]["count"] > 0 == memorydb["figures"]["writes_lost"]["count"]
    )
    for row in scenario["rows"]:
        runs = [recount(folder / run["path"]) for run in row["runs"]]
        assert len(runs) == 3
        for name in runs[0]:
            values = [run[name] for run in runs if run[name] is not None]
            figure, where = row["figures"].get(name), (row["name"], name)
            if not values:
                assert figure is None, where
            elif isinstance(values[0], tuple):
                count, total = map(sum, zip(*values, strict=True))
                assert (figure["count"], figure["total"]) == (count, total), where
                assert all(f"{count} of {total}" in each for each in outputs), where
            else:
                # A run's results round the overall latencies to two digits.
                error = {"rel": 0.05} if name.endswith(("p50_ms", "p99_ms")) else {"abs": 0.002}
                expected = pytest.approx(
                    [min(values), statistics.median(values), max(values)], **error
                )
                assert [figure["min"], figure["median"], figure["max"]] == expected, where
                assert figure["missing"] == len(runs) - len(values), where
        outage = row["figures"]["outage_s"]
        text = "{median:.1f} ({min:.1f}-{max:.1f})".format(**outage)
        assert all(text in each for each in outputs)
