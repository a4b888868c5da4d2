"""Builds the rows and the stored runs of a table of variants."""

import re
from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace

from harness.cli.output import screen
from harness.cli.output.matrix import report_matrix
from harness.cli.output.results import Outputs
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.results import FaultCoverage, NodeCoverage, Results, Scope, Verdict
from harness.history.schema.reasons import Reason
from harness.judging import principal
from harness.report.pooled.sample import Sample
from harness.report.pooled.table import Row
from harness.results import Run
from harness.results.listing import Entry, entries
from harness.spec import Spec

CHANGES = {
    "as it is": {},
    "always": {"options": {"appendonly": "yes", "appendfsync": "always"}},
    "appendonly yes": {"options": {"appendonly": "yes"}},
    "noeviction": {"options": {"maxmemory-policy": "noeviction"}},
    "WAIT 2": {"write_concern": "wait=2"},
    "MemoryDB": {"target": "memorydb", "config": None},
}
EVICTED, NO_FAILOVER = "evicted", "no failover"


def row(name, lost, nodes, findings=(), available=0.9, crash="") -> Row:
    """`lost` is a number, EVICTED, NO_FAILOVER, or None if the run cannot tell. `crash` is the id
    of a violation of the check `crashes`."""
    tested = None
    if lost == NO_FAILOVER:
        faults = {"kill": FaultCoverage(injected=1, effective=1)}
        lost, tested = 0, Scope(operations={}, nodes=NodeCoverage(), faults=faults, failovers=[])
    spec = Spec(**{"config": "r.conf", "nodes": nodes, **CHANGES[name]})
    loss = Verdict(valid="unknown" if lost is None else not lost, why="")
    if lost == EVICTED:
        loss = Verdict(valid="unknown", why="", reasons=(Reason.EVICTION,), evidence={"lost": 9})
    names = dict.fromkeys(
        ("path", "test", "target", "version", "workload", "nemesis", "started"), ""
    )
    run = Entry(
        **names,
        seed=1,
        verdict="valid",
        lost=None if lost == EVICTED else lost,
        write_available=available,
        findings=list(findings),
    )
    record = SimpleNamespace(
        spec=spec,
        volatile=None,
        target=TargetInfo(target="redis", version=""),
        faults=["kill"],
        asked=None,
    )
    checks = {"loss": loss}
    if crash:
        checks["crashes"] = Verdict(valid=False, why="", evidence={"violations_by_id": {crash: 1}})
    results = Results(valid=True, why="", expect="valid", claims=checks, tested=tested)
    return Row(name, [Sample(run, results, record)])


def with_verdict(original: Row, verdict: str) -> Row:
    """Return a row whose run has another verdict. With `error`, it also has no files."""
    (sample,) = original.samples
    run = replace(sample.run, verdict=verdict)
    return Row(original.name, [Sample(run) if verdict == "error" else sample._replace(run=run)])


def pooled(*rows: Row) -> Row:
    return Row(rows[0].name, [sample for each in rows for sample in each.samples])


NAMES = ["as it is", "min-replicas-to-write 1", "WAIT 1", "<b>|c"]


def store(
    root: Path, name: str, *, lost=0, valid=None, seed=1, loss=None, outage=2.0, **evidence
) -> Run:
    spec = Spec(
        workload="set",
        nemesis="kill",
        variant=name,
        seed=seed,
        write_concern="wait=1" if "WAIT" in name else "none",
    )
    evidence |= {"lost": lost, "acknowledged": 9000}
    evidence |= {"losses": [{"writes": lost, "seconds": 12.34}]} if lost else {}
    shares = {"write_available": 1.0, "kept_write_available": 0.1759, "fault_share": 0.69}
    shares |= {} if outage is None else {"without_kept_write_s": outage}
    checks = {
        "loss": Verdict(valid=loss or not lost, why="", evidence=evidence),
        "linearizable": Verdict(valid=loss or not lost, why=""),
        "availability": Verdict(valid=True, why="", evidence=shares),
    }
    results = Results(
        valid=not lost if valid is None else valid,
        why="the reason",
        expect="valid",
        claims=checks,
        principal=principal.summarize({"loss": "Lost writes"}, checks),
        measurements=[principal._latency_row("Write latency", {"p50": 0.88, "p99": 502})],
    )
    run = Run(root / f"test-{9 - NAMES.index(name)}" / str(seed))
    run.create()
    target, env = TargetInfo(target="redis", version="7"), EnvironmentInfo(environment="local")
    run.write_record(
        RunRecord(spec=spec, command="", faults=["kill"], target=target, environment=env)
    )
    run.write_results(results)
    return run


def printed(root: Path, capsys, width: int = screen.MAX_WIDTH) -> str:
    order, outputs = [f"test-{9 - n}" for n in range(4)], Outputs(summary=root / "summary.md")
    report_matrix(entries(root), root, outputs, order, {"kill": "crash"})
    text = capsys.readouterr().out.partition("all runs")[0]
    assert all(len(line) <= width or "report.html" in line for line in text.splitlines())
    return re.sub(r"(?<=\S)  +", " | ", text)
