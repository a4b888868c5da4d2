"""The CPU time that the harness adds to an application, as a multiple of redis-server's.

    python benchmarks/applications.py [--commands 1000000] [--connections 1 8 64]
    python benchmarks/applications.py --workload writes --commands 100000 --connections 8
        [--release FOLDER] [--max-unavailable 10s] [--rounds 3] [--run-options='--target cluster']
    python benchmarks/applications.py --workload large --commands 100 --connections 1
    python benchmarks/applications.py --failover [bullmq rate-limiter] [--rate-factor 1 10]

A shop sends pipelines of ten commands on sessions, carts, counters and queues: first directly to a
redis-server, then as the application of `harness run`. The added time is that of the whole run,
with all its processes, minus the shop's and minus the server's in the direct run. It includes the
start, the recorder, the MONITOR observer, the final read, the checks and the report. Needs
redis-server on PATH.

With --workload writes, each connection sends one short SET at a time instead, which is the worst
case for the position probes. With --workload large, each SET has a value of 1 MB. "own s" is the
CPU time of the harness's process alone. "bytes" is the size of the recording, and "ms" the
application's run time, for each command. --release also measures another checkout, which needs its
own .venv, and --max-unavailable also measures a run with that limit. These variants take turns, and
each row has the medians of its rounds.

--failover measures `harness check` for the programs in libraries/ instead. Each runs without
faults, and with a primary that is partitioned for 1.5 s and then replaced. The ratio compares the
CPU time of the two checks. The program's ledger counts missing items, and the harness counts lost
writes; one BullMQ job takes several writes. Needs Node.js, and installs the libraries with npm.
"""

import argparse
import json
import os
import random
import shlex
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from bug_reports import install

from harness.environments.ports import PortReservations

USERS = 20_000
PIPELINE_DEPTH = 10
LARGE_VALUE_BYTES = 1_000_000
HARNESS = sys.executable, "-m", "harness"
PROGRAMS = Path(__file__).resolve().parent / "libraries"
LIBRARY_PROGRAMS = {"bullmq": "bullmq_jobs.cjs", "rate-limiter": "rate_limiter.cjs"}
PACKAGES = "bullmq@6.9.0", "ioredis@5.11.1", "rate-limiter-flexible@11.7.1"
FAILOVER_ROW = "{:<14}{:>7}{:>10}{:>14}{:>9}{:>13}{:>9}{:>9}{:>7}{:>6}"
OVERHEAD_ROW = "{:<19}{:>10}{:>13}{:>10}{:>9}{:>7}{:>7}{:>6}{:>9}{:>8}"
# Runs the harness, and stores the CPU time of its process, without that of its children.
TIMED_HARNESS = """
import atexit, pathlib, runpy, sys, time
file = pathlib.Path(sys.argv.pop(1))
atexit.register(lambda: file.write_text(str(time.process_time())))
runpy.run_module("harness", run_name="__main__")
"""


class Load(NamedTuple):
    """The traffic of the application. `workload` is a key of `REQUESTS`."""

    workload: str
    commands: int
    connections: int


class Variant(NamedTuple):
    """One way to run the harness. `options` are passed to `harness run`."""

    name: str
    python: str
    options: list[str]


class Overhead(NamedTuple):
    """The measurements of one run; see the module's docstring."""

    server_s: float
    added_s: float
    own_s: float
    peak_mb: float
    recorded_bytes: float
    elapsed_s: float


def encode(command: str) -> bytes:
    arguments = command.split()
    return (f"*{len(arguments)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in arguments)).encode()


def random_write(rng: random.Random, number: int) -> bytes:
    return encode(f"SET session:{rng.randrange(USERS)} token{number}")


def large_write(rng: random.Random, number: int) -> bytes:
    return encode(f"SET page:{rng.randrange(10)} {number:x<{LARGE_VALUE_BYTES}}")


def random_request(rng: random.Random, number: int) -> bytes:
    user = rng.randrange(USERS)
    command = rng.choice(
        (
            f"SET session:{user} token{number}",
            f"GET session:{user}",
            f"GET session:{user}",
            f"HSET cart:{user} item{number % 5} {number}",
            f"HGET cart:{user} item{number % 5}",
            f"INCR views:{user % 500}",
            f"RPUSH jobs:{user % 50} {number}",
            f"LPOP jobs:{user % 50}",
        )
    )
    return encode(command)


REQUESTS = {"shop": random_request, "writes": random_write, "large": large_write}


def run_shop_workload(address: tuple[str, int], load: Load) -> None:
    rng = random.Random(1)
    request = REQUESTS[load.workload]
    depth = PIPELINE_DEPTH if load.workload == "shop" else 1
    sockets = [socket.create_connection(address) for _ in range(load.connections)]
    readers = [each.makefile("rb") for each in sockets]
    for first in range(0, load.commands, load.connections * depth):
        for i, each in enumerate(sockets):
            each.sendall(b"".join(request(rng, first + i * depth + j) for j in range(depth)))
        for reader in readers:
            for _ in range(depth):
                line = reader.readline()
                if line[:1] == b"$" and line[1:2] != b"-":
                    reader.readline()


def wait_for_resource_usage(process: subprocess.Popen[bytes]) -> tuple[float, float]:
    """Wait for a process; return its CPU seconds and peak memory in MB, including descendants."""
    _, status, used = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return used.ru_utime + used.ru_stime, used.ru_maxrss / 1024


def measure_direct_server_cpu_s(load: Load, folder: Path) -> float:
    """Run the shop workload directly against redis-server; return the server's CPU seconds."""
    ports = PortReservations()
    address = "127.0.0.1", ports.take()
    options = ["--bind", address[0], "--port", str(address[1]), "--save", "", "--dir", str(folder)]
    server = subprocess.Popen(["redis-server", *options], stdout=subprocess.PIPE)
    try:
        assert server.stdout is not None
        next(line for line in server.stdout if b"Ready to accept" in line)
        run_shop_workload(address, load)
    finally:
        server.terminate()
        ports.close()
    return wait_for_resource_usage(server)[0]


def measure_harness_overhead(load: Load, variant: Variant, folder: Path) -> Overhead:
    server_s = measure_direct_server_cpu_s(load, folder)
    program = [sys.executable, str(Path(__file__).resolve()), "--workload", load.workload]
    program += ["--commands", str(load.commands), "--connections", str(load.connections)]
    program += ["--shop", str(folder)]
    command = [variant.python, "-c", TIMED_HARNESS, str(folder / "own-cpu"), "run", "--quiet"]
    command += ["--results", str(folder), *variant.options]
    command += ["--application", shlex.join(program)]
    # In a checkout, Python would import that checkout's harness instead of the installed one.
    run = subprocess.Popen(command, stdout=subprocess.DEVNULL, cwd=folder)
    total_s, peak_mb = wait_for_resource_usage(run)
    if run.returncode:
        sys.exit(f"the run of {load} ({variant.name}) ended with exit code {run.returncode}")
    shop = json.loads((folder / "shop.json").read_text())
    own_s = float((folder / "own-cpu").read_text())
    added_s = total_s - shop["cpu_s"] - server_s
    return Overhead(server_s, added_s, own_s, peak_mb, shop["recorded_bytes"], shop["elapsed_s"])


def compare_variants(load: Load, variants: list[Variant], rounds: int) -> None:
    """Print one table row for each variant."""
    runs: dict[str, list[Overhead]] = {variant.name: [] for variant in variants}
    for variant in variants * rounds:
        with tempfile.TemporaryDirectory() as folder:
            runs[variant.name].append(measure_harness_overhead(load, variant, Path(folder)))
    for name, measured in runs.items():
        median = Overhead(*map(statistics.median, zip(*measured, strict=True)))
        row = OVERHEAD_ROW.format(
            name,
            f"{load.commands:,}",
            load.connections,
            f"{median.server_s:.2f}",
            f"{median.added_s:.2f}",
            f"{median.added_s / median.server_s:.1f}",
            f"{median.own_s:.2f}",
            f"{median.peak_mb:.0f}",
            f"{median.recorded_bytes / load.commands:.0f}",
            f"{median.elapsed_s / load.commands * 1e3:.3f}",
        )
        print(row, flush=True)


def run_application(load: Load, folder: Path) -> None:
    """Act as the application. It measures the recording, which the harness deletes at the end."""
    began = time.monotonic()
    run_shop_workload((os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])), load)
    measured = {"elapsed_s": time.monotonic() - began}
    (recording,) = {each.resolve() for each in folder.rglob("traffic.bin")}
    measured |= {"cpu_s": time.process_time(), "recorded_bytes": recording.stat().st_size}
    (folder / "shop.json").write_text(json.dumps(measured))


def record_library(program: Path, seconds: int, factor: int, folder: Path, *, lossy: bool) -> None:
    """Run a library's program, and store the run and the program's ledger in `folder`."""
    application = ["env", f"SECONDS={seconds}", f"RATE_FACTOR={factor}"]
    application += [f"LEDGER={folder / 'ledger.json'}", "node", str(program)]
    command = [*HARNESS, "run", "--target", "redis", "--nodes", "2", "--seed", "1", "--quiet"]
    command += ["--results", str(folder), "--application", shlex.join(application)]
    if lossy:
        at_s, until_s = seconds / 2, seconds / 2 + 2
        plan = [
            {"at_s": at_s, "fault": "partition-primary", "arguments": {}, "until_s": until_s},
            {
                "at_s": at_s + 1.5,
                "fault": "failover",
                "arguments": {"to": "n2"},
                "until_s": until_s,
            },
        ]
        (folder / "plan.json").write_text(json.dumps(plan))
        command += ["--plan", str(folder / "plan.json")]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    if run.returncode not in (0, 1, 2) or not (folder / "ledger.json").exists():
        sys.exit(f"the run of {program.name} did not finish:\n{run.stdout}{run.stderr}")


def measure_failover_check(name: str, programs: Path, seconds: int, factor: int) -> None:
    """Print two table rows: the cost of checking a library's run without and with a failover."""
    cpu_s = {}
    for fault in "none", "failover":
        folder = Path(tempfile.mkdtemp(dir=programs))
        program = programs / LIBRARY_PROGRAMS[name]
        record_library(program, seconds, factor, folder, lossy=fault == "failover")
        check = subprocess.Popen([*HARNESS, "check", folder / "latest"], stdout=subprocess.DEVNULL)
        cpu_s[fault], peak_mb = wait_for_resource_usage(check)
        if check.returncode not in (0, 1, 2):
            sys.exit(f"the check of {name} ended with exit code {check.returncode}")
        ledger = json.loads((folder / "ledger.json").read_text())
        checks = json.loads((folder / "latest/results.json").read_text())["claims"]
        violations = checks["kept-writes"]["evidence"].get("violations_by_id", {})
        row = FAILOVER_ROW.format(
            name,
            factor,
            fault,
            ledger["acknowledged"],
            ledger["missing_count"],
            violations.get("application-write-lost", 0),
            ("valid", "invalid", "unknown")[check.returncode],
            f"{cpu_s[fault]:.1f}",
            f"{cpu_s[fault] / cpu_s['none']:.1f}",
            f"{peak_mb:.0f}",
        )
        print(row, flush=True)


def measure_libraries(args: argparse.Namespace, folder: Path) -> None:
    """Install the libraries, and print the table of --failover."""
    modules = install(PACKAGES, (args.libraries or folder / "packages").resolve(), python=False)
    # Node.js prefers the nearest node_modules to NODE_PATH, so the programs must leave the project.
    programs = shutil.copytree(PROGRAMS, folder / "programs")
    (programs / "node_modules").symlink_to(modules)
    print(
        FAILOVER_ROW.format(
            "library",
            "factor",
            "fault",
            "acknowledged",
            "missing",
            "lost writes",
            "verdict",
            "check s",
            "ratio",
            "MB",
        )
    )
    for name in args.failover or LIBRARY_PROGRAMS:
        for factor in args.rate_factor:
            measure_failover_check(name, programs, args.seconds, factor)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--commands", type=int, nargs="+", default=[1_000_000])
    parser.add_argument("--connections", type=int, nargs="+", default=[1, 8, 64])
    parser.add_argument("--workload", choices=REQUESTS, default="shop", help="[shop]")
    parser.add_argument("--rounds", type=int, default=1, help="runs of each variant [1]")
    parser.add_argument("--release", type=Path, help="also measure this checkout")
    parser.add_argument("--max-unavailable", help="also measure a run with this limit")
    parser.add_argument(
        "--run-options", type=shlex.split, default="--target redis --nodes 1", help="[%(default)s]"
    )
    parser.add_argument("--shop", type=Path, help=argparse.SUPPRESS)
    group = parser.add_argument_group("real libraries")
    group.add_argument("--failover", nargs="*", choices=LIBRARY_PROGRAMS, help="[both]")
    group.add_argument("--seconds", type=int, default=30, help="duration of each run [30]")
    group.add_argument(
        "--rate-factor", type=int, nargs="+", default=[1], help="multiples of the base rate [1]"
    )
    group.add_argument("--libraries", type=Path, help="keep the installed packages here")
    args = parser.parse_args()
    if args.failover is not None:
        with tempfile.TemporaryDirectory() as folder:
            measure_libraries(args, Path(folder))
        return
    if args.shop:
        run_application(Load(args.workload, args.commands[0], args.connections[0]), args.shop)
        return
    variants = [Variant("this checkout", sys.executable, args.run_options)]
    if args.max_unavailable:
        options = [*args.run_options, "--max-unavailable", args.max_unavailable]
        variants.append(Variant("limit on downtime", sys.executable, options))
    if args.release:
        python = args.release.resolve() / ".venv/bin/python"
        variants.append(Variant("release", str(python), args.run_options))
    headings = "commands", "connections", "server s", "added s", "ratio", "own s", "MB", "bytes"
    print(OVERHEAD_ROW.format("variant", *headings, "ms"))
    for commands in args.commands:
        for connections in args.connections:
            compare_variants(Load(args.workload, commands, connections), variants, args.rounds)


if __name__ == "__main__":
    main()
