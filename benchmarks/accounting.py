"""Compares the harness's accounts of writes and items with the ledgers of ordinary programs.

    python benchmarks/accounting.py [--programs celery rq] [--targets sentinel] [--seeds 1 2 3]

Celery, RQ, BullMQ, a stream group and an evicting cache run while their primary is killed twice.
The four queues also work through a backlog while their primary is partitioned, with one worker
process and with two. Each program in libraries/ logs its own jobs. The script fails if an account
contradicts a ledger, if `duplicate-deliveries` differs from the repeated jobs by more than a tenth,
or if more than two runs are unknown. Needs redis-server and Node.js, and installs the libraries
with pip and npm.
"""

import argparse
import json
import random
import shlex
import shutil
import subprocess
import sys
import tempfile
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from applications import HARNESS, PROGRAMS, wait_for_resource_usage
from bug_reports import DURABLE, install


class Program(NamedTuple):
    """A file in libraries/, the key of its queue, its packages and its options of `harness run`."""

    file: str
    queue: str = ""
    packages: tuple[str, ...] = ()
    options: str = ""


class Target(NamedTuple):
    """A database and its faults.

    Attributes:
        options: Options of `harness run`.
        down_s: How long the primary stays killed or partitioned.
        workers: The processes that work through a backlog in a partition; 0 for kills.
    """

    name: str
    options: tuple[str, ...]
    down_s: float
    workers: int = 0


class Run(NamedTuple):
    program: str
    target: str
    seed: int


class Entry(NamedTuple):
    """A line of a ledger, as libraries/job_ledger.py describes it."""

    event: str
    job: str
    payload: str


class Comparison(NamedTuple):
    """A run's figures, its contradictions, and the reasons why it is unknown."""

    figures: str
    contradictions: list[str]
    unknown: list[str]


APPLICATIONS = {
    "celery": Program("celery_worker.py", "{jobs}celery", ("celery==5.7.0", "redis==8.2.1")),
    "rq": Program("rq_worker.py", "{jobs}:queue:mail", ("rq==3.1.0", "redis==8.2.1")),
    "bullmq": Program("bullmq_worker.cjs", "bull:{jobs}:wait", ("bullmq@6.9.0", "ioredis@6.2.0")),
    "stream": Program("stream_worker.py", "jobs"),
    "cache": Program(
        "evicting_cache.py",
        options="--option maxmemory=3mb --option maxmemory-policy=allkeys-lru "
        "--option repl-backlog-size=512kb --may-lose page:*",
    ),
}
# With replicas, the primary stays down for long enough to be replaced.
TARGETS = {
    "redis": Target("redis", ("--nodes", "1", *DURABLE), 0.5),
    "sentinel": Target("sentinel", DURABLE, 3.5),
    "memorydb": Target("memorydb", (), 2),
    "sentinel-backlog": Target("sentinel", (), 8, workers=1),
    "sentinel-split": Target("sentinel", (), 8, workers=2),
    "memorydb-split": Target("memorydb", (), 8, workers=2),
}
SECONDS = 14
BACKLOG = 120  # about 12 s of work
BACKLOG_SECONDS = 30  # Sentinel demotes the old primary about 10 s after the partition
TOLERANCE = 0.1  # of the repeated jobs
MAX_UNKNOWN_RUNS = 2
ITEM_CHECKS = "lost-items", "stalled", "duplicate-deliveries"


def fault_plan(run: Run, slow_ms: int) -> list[dict[str, Any]]:
    """Return a partition, or two kills on an optionally slow network, at random times."""
    rng, target = random.Random(str(run)), TARGETS[run.target]
    if target.workers:
        at_s = 5 + 2 * rng.random()
        return [{"fault": "partition-primary", "at_s": at_s, "until_s": at_s + target.down_s}]
    plan = []
    for earliest_s in 2, 7.5:
        at_s = earliest_s + rng.random()
        victim = {"victim": "primary"}
        until_s = at_s + target.down_s
        if slow_ms:
            slow = {"fault": "slow", "arguments": {**victim, "delay_ms": slow_ms}}
            plan.append({**slow, "at_s": at_s - 0.5, "until_s": until_s})
        plan.append({"fault": "kill", "arguments": victim, "at_s": at_s, "until_s": until_s})
    return plan


def record(run: Run, folder: Path, imports: Path | None, args: argparse.Namespace) -> float:
    """Run a program in a new folder, and return the CPU seconds of all processes."""
    program, target = APPLICATIONS[run.program], TARGETS[run.target]
    # Node.js prefers the nearest node_modules to NODE_PATH, so the program must leave the project.
    shutil.copytree(PROGRAMS, folder)
    (folder / "plan.json").write_text(json.dumps(fault_plan(run, args.slow_ms)))
    application = ["env", "RQ_KEY_PREFIX={jobs}"]
    if target.workers:
        application += [f"SECONDS={BACKLOG_SECONDS}", f"{BACKLOG=}", f"WORKERS={target.workers}"]
    else:
        application += [f"{SECONDS=}"]
    if program.file.endswith(".py"):
        application += [f"PYTHONPATH={imports or ''}", sys.executable, program.file]
    else:
        application += [f"NODE_PATH={imports}", "node", program.file]
    command = [
        *([args.harness.absolute()] if args.harness else HARNESS),
        "run",
        "--target",
        target.name,
        *target.options,
        *program.options.split(),
        "--plan",
        "plan.json",
        "--seed",
        str(run.seed),
        "--time-limit",
        "90",
        "--application",
        shlex.join(application),
    ]
    with (folder / "output.txt").open("w") as output:
        process = subprocess.Popen(command, cwd=folder, stdout=output, stderr=output)
        return wait_for_resource_usage(process)[0]


def compare_jobs(ledger: list[Entry], queue: str, evidence: dict[str, Any]) -> Iterator[str]:
    """Yield the contradictions between a ledger and the account of items.

    The account identifies its lost and undetermined items, but only counts the waiting items.
    """
    jobs: dict[str, set[str]] = defaultdict(set)
    for entry in ledger:
        jobs[entry.event].add(entry.job)
    job_by_crc = {zlib.crc32(each.payload.encode()): each.job for each in ledger if each.payload}
    fetched = {zlib.crc32(each.payload.encode()) for each in ledger if each.event == "fetched"}
    counts = Counter(evidence.get("queues", {}).get(queue, {}))
    if not jobs["ran"]:
        yield "no job ran"
    # The totals can differ: BullMQ acknowledges a retry whose unanswered attempt added the job.
    if not counts["received"]:
        yield f"the account has no received item of {queue}"
    missed = jobs["added"] - jobs["ran"] - jobs["fetched"]
    for item in evidence.get("unreceived", ()):
        job = job_by_crc.get(item["crc32"], "")
        missed.discard(job)
        if item["outcome"] == "lost_in_delivery" and item["crc32"] in fetched:
            yield f"{job} reached a worker, but is lost in delivery from {item['key']}"
    if len(missed) > counts["waiting"]:
        yield f"no worker got {', '.join(sorted(missed))}, but {counts['waiting']} items wait"


def repetitions(ledger: list[Entry], event: str) -> int:
    """Return how often an event happened to a job to which it had happened before."""
    jobs = [entry.job for entry in ledger if entry.event == event]
    return len(jobs) - len(set(jobs))


def compare_duplicates(repeated: int, check: dict[str, Any]) -> Iterator[str]:
    """Yield a contradiction if the check's count is wrong, unless it says that it cannot count."""
    count = check["evidence"].get("duplicates", 0)
    can_count = check["valid"] != "unknown" and "uncounted" not in check["evidence"]
    if can_count and abs(count - repeated) > TOLERANCE * repeated:
        yield f"workers got {repeated} jobs again, but the check reports {count} duplicates"


def compare_cache(events: Counter[str], writes: Counter[str]) -> Iterator[str]:
    """Yield the contradictions between the cache's ledger and the account of writes."""
    if not events["vanished"] or not writes["evicted"]:
        yield "no eviction was observed"
    if writes["acknowledged"] < events["stored"]:
        yield "the account omits acknowledged writes"
    if writes["evicted"] + writes["lost"] + writes["undetermined"] < events["vanished"]:
        yield "more pages vanished than the account explains"
    if events["stale"] and not writes["lost"] + writes["undetermined"]:
        yield "a page was stale, but no write was lost"


def compare(run: Run, folder: Path) -> Comparison:
    """Compare a finished run with its program's ledger."""
    try:
        results = json.loads((folder / "results/latest/results.json").read_text())
        lines = (folder / "ledger.jsonl").read_text().splitlines()
    except FileNotFoundError:
        return Comparison("did not finish", [(folder / "output.txt").read_text()], [])
    ledger, checks = [Entry(*json.loads(line)) for line in lines], results["claims"]
    events = Counter(entry.event for entry in ledger)
    writes = Counter(checks["kept-writes"]["evidence"].get("writes", {}))
    items = Counter(checks["lost-items"]["evidence"].get("items", {}))
    repeated, duplicates = repetitions(ledger, "fetched"), checks["duplicate-deliveries"]
    may_lose = TARGETS[run.target].name == "sentinel"
    if queue := APPLICATIONS[run.program].queue:
        contradictions = list(compare_jobs(ledger, queue, checks["lost-items"]["evidence"]))
        contradictions += compare_duplicates(repeated, duplicates)
    else:
        contradictions = list(compare_cache(events, writes))
    for account, total in (writes, "acknowledged"), (items, "added"):
        if account.total() - account[total] != account[total]:
            contradictions.append(f"the outcomes do not add up to {account[total]} {total}")
    if not may_lose and writes["lost"] + items["lost_by_database"]:
        contradictions.append("the account has a loss on a durable database")
    # Sentinel can lose writes in a failover, which only the cache accepts.
    if results["valid"] is False and not (may_lose and queue and writes["lost"]):
        contradictions.append("the run is invalid")
    unknown = [
        f"{name}: {check['why']}"
        for name, check in checks.items()
        if check["valid"] == "unknown" and (check.get("judged", True) or name in ITEM_CHECKS)
    ]
    if duplicates["valid"] is True:  # it found some duplicates, but cannot count all
        unknown += duplicates["evidence"].get("uncounted", ())
    figures = {True: "valid", False: "invalid"}.get(results["valid"], "unknown")
    for title, counts in ("ledger", events), ("writes", writes), ("items", items):
        if +counts:
            figures += f"\n  {title:8}" + ", ".join(f"{n} {name}" for name, n in (+counts).items())
    if queue:
        count = duplicates["evidence"].get("duplicates", 0)
        figures += (
            f"\n  repeats {repeated} fetched, {repetitions(ledger, 'ran')} ran, {count} reported"
        )
    return Comparison(figures, contradictions, unknown)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--programs", nargs="+", choices=APPLICATIONS, default=list(APPLICATIONS))
    parser.add_argument("--targets", nargs="+", choices=TARGETS, default=list(TARGETS))
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--jobs", type=int, default=1, help="concurrent runs [1]")
    parser.add_argument(
        "--slow-ms", type=int, default=0, help="network delay before a kill, to hit more jobs [0]"
    )
    parser.add_argument("--harness", type=Path, help="the command of another installation")
    parser.add_argument("--libraries", type=Path, help="keep the installed packages here")
    parser.add_argument("--results", type=Path, help="keep the runs here, and reuse existing runs")
    args = parser.parse_args()
    runs = [
        Run(program, target, seed)
        for seed in args.seeds
        for program in args.programs
        for target in args.targets
        # The cache has no backlog, and the reference does not evict.
        if program != "cache" or target in ("redis", "sentinel")
    ]
    with tempfile.TemporaryDirectory() as temporary, ThreadPoolExecutor(args.jobs) as pool:
        libraries = (args.libraries or Path(temporary)).resolve()
        imports = {
            name: install(program.packages, libraries, python=program.file.endswith(".py"))
            for name, program in APPLICATIONS.items()
            if name in args.programs and program.packages
        }

        def measure(run: Run) -> Comparison:
            folder = (args.results or Path(temporary)) / "-".join(map(str, run))
            cpu_s = 0 if folder.exists() else record(run, folder, imports.get(run.program), args)
            comparison = compare(run, folder)
            lines = [f"{folder.name} ({cpu_s:.1f} CPU s): {comparison.figures}"]
            lines += [f"  WRONG   {each}" for each in comparison.contradictions]
            lines += [f"  unknown {each}" for each in comparison.unknown]
            print("\n".join(lines), flush=True)
            return comparison

        comparisons = list(pool.map(measure, runs))
    wrong = sum(bool(each.contradictions) for each in comparisons)
    unknown = sum(bool(each.unknown) for each in comparisons)
    print(f"Of {len(runs)} runs, {wrong} contradict their ledger and {unknown} are unknown.")
    sys.exit(wrong > 0 or unknown > MAX_UNKNOWN_RUNS)


if __name__ == "__main__":
    main()
