"""Runs 16 network and process faults in five environments, and tabulates which took effect.

    python -m tests.fault_matrix FOLDER [ENVIRONMENT…] > cells.md

Each run lasts 8 s and has four nodes. `FAULTS` run on all `TARGETS`, and `LOG_FAULTS` only on
`memorydb`. A cell shows, for each target, how many of the injections had a measured effect. An
injection has no effect if it hits an idle link or process. A slow start leaves time for fewer
injections.

It needs the same as CI: root, nftables, Debian's dockerd and sshd. The environments run in
parallel, which takes about half an hour.
"""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from harness.environments.dependencies import PACKAGES, package_files, server_files
from harness.environments.docker import image
from harness.redis.binaries import find_server
from tests.support.dockerd import Engine, docker_engine
from tests.support.hosts import ssh_hosts

MAX_PARALLEL_ENVIRONMENTS = 3
NODES = 4  # the minimum for a majorities-ring partition
FAULTS = (
    "partition-one",
    "partition-primary",
    "partition-halves",
    "partition-minority",
    "partition-ring",
    "partition-bridge",
    "partition-one-way",
    "partition-client",
    "slow",
    "lossy",
    "kill",
    "pause",
    "restart",
)
LOG_FAULTS = ("partition-log", "partition-acks", "partition-az")
SECRETS = {"HARNESS_LOG_SECRET": "secret of the log", "HARNESS_PASSWORD": "password"}
DURABLE_OPTIONS = ("--option", "appendonly=yes", "--option", "appendfsync=always")
TARGETS = ("redis", "valkey", "memorydb")
UNSUPPORTED_CELLS = {("local", "lossy"): "a proxy loses none"}


@dataclass
class EnvironmentSetup:
    """The settings for runs in one environment.

    `options` maps each target to its command-line options.
    """

    name: str
    options: dict[str, Sequence[str]]
    prefix: Sequence[str] = ()
    env: dict[str, str] = field(default_factory=dict)
    durable: bool = True


def main() -> None:
    folder, wanted = Path(sys.argv[1]).absolute(), sys.argv[2:]
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(MAX_PARALLEL_ENVIRONMENTS) as threads:
        setups = [p for p in set_up_environments(folder, stack) if not wanted or p.name in wanted]
        columns = list(threads.map(lambda place: measure_environment(place, folder), setups))
    print("| fault | " + " | ".join(setup.name for setup in setups) + " |")
    print("|---" * (1 + len(setups)) + "|")
    for fault, *cells in zip((*FAULTS, *LOG_FAULTS), *columns, strict=True):
        print(f"| `{fault}` | " + " | ".join(cells) + " |")


def measure_environment(setup: EnvironmentSetup, folder: Path) -> list[str]:
    """Run every fault in an environment; return how many injections of each took effect."""
    cells = []
    for fault in (*FAULTS, *LOG_FAULTS):
        targets = TARGETS if fault not in LOG_FAULTS else TARGETS[-1:]
        cells.append(
            UNSUPPORTED_CELLS.get((setup.name, fault))
            or ", ".join(measure_fault(setup, target, fault, folder) for target in targets)
        )
    return cells


def measure_fault(setup: EnvironmentSetup, target: str, fault: str, folder: Path) -> str:
    """Run one fault on one target; return the injection counts as `effective/injected`."""
    options = [
        *setup.options[target],
        *(DURABLE_OPTIONS if setup.durable and target != "memorydb" else ()),
    ]
    argv = [
        *setup.prefix,
        sys.executable,
        "-m",
        "harness",
        "run",
        "--target",
        target,
        "--nemesis",
        fault,
        "--time-limit",
        "8",
        "--interval",
        "0.8",
        "--seed",
        "1",
        "--results",
        str(folder / "results" / setup.name.replace(" ", "-")),
        *options,
    ]
    env = {**os.environ, **setup.env, **(SECRETS if target == "memorydb" else {})}
    done = subprocess.run(argv, capture_output=True, text=True, env=env, check=False, timeout=200)
    print(setup.name, target, fault, done.returncode, done.stderr.strip()[-200:], file=sys.stderr)
    report = next((w for w in done.stdout.split() if w.endswith("report.html")), None)
    if report is None:
        return "failed"
    results = json.loads(Path(report).with_name("results.json").read_text())
    count = results["claims"]["coverage"]["evidence"]["faults"].get(fault, {})
    return f"{count.get('effective', 0)}/{count.get('injected', 0)}"


def set_up_environments(folder: Path, stack: contextlib.ExitStack) -> Iterator[EnvironmentSetup]:
    count = ("--nodes", str(NODES))
    yield EnvironmentSetup("local", dict.fromkeys(TARGETS, count))
    yield EnvironmentSetup("netns", dict.fromkeys(TARGETS, (*count, "--env", "netns")))
    engine = stack.enter_context(docker_engine(folder / "docker"))
    own = dict.fromkeys(TARGETS, (*count, "--env", "docker"))
    yield EnvironmentSetup("docker", own, engine.prefix, engine.env)
    attached = {
        t: ("--env", "docker", "--compose-project", start_compose_project(engine, t))
        for t in TARGETS
    }
    yield EnvironmentSetup("docker attached", attached, engine.prefix, engine.env, False)
    hosts = stack.enter_context(ssh_hosts(folder / "hosts", NODES))
    ssh = ("--env", "ssh", *hosts.options)
    yield EnvironmentSetup("ssh", {"redis": ssh, "valkey": (*ssh, "--upload"), "memorydb": ssh})


def start_compose_project(engine: Engine, target: str) -> str:
    """Start servers as a compose file would; return the name of the project."""
    client, project = engine.client(), f"cells-{target}"
    if target == "memorydb":
        changes = [f"ENV PYTHONPATH={PACKAGES}", *(f"ENV {n}={v!r}" for n, v in SECRETS.items())]
        engine.compose(
            image.build_if_missing(client, package_files(), changes),
            project,
            memorydb_commands(NODES),
        )
        return project
    binary = find_server(target)
    server = [
        str(binary),
        "--protected-mode",
        "no",
        "--repl-diskless-sync-delay",
        "0",
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
        "--dir",
        "/tmp",
    ]
    services = {"a1": server}
    for i in range(2, NODES + 1):
        services[f"a{i}"] = [*server, "--replicaof", "a1", "6379"]
    engine.compose(image.build_if_missing(client, server_files(binary)), project, services)
    return project


def memorydb_commands(nodes: int) -> dict[str, Sequence[str]]:
    """Return the command line of each process of the MemoryDB reference, by compose service."""
    start = [str(Path(sys.executable).resolve()), "-m", "targets.memorydb_py"]
    azs = [word for i in (1, 2, 3) for word in ("--az", f"az{i}=az{i}:7000")]
    known = [word for i in range(1, nodes + 1) for word in ("--node", f"n{i}=n{i}:6379")]
    services: dict[str, Sequence[str]] = {}
    for i in (1, 2, 3):
        services[f"az{i}"] = [
            *start,
            "az",
            "--name",
            f"az{i}",
            "--listen",
            "0.0.0.0:7000",
            "--dir",
            "/tmp/data",
            "--create",
            *azs,
        ]
    for i in range(1, nodes + 1):
        services[f"n{i}"] = [
            *start,
            "node",
            "--name",
            f"n{i}",
            "--listen",
            "0.0.0.0:6379",
            "--dir",
            "/tmp/data",
            *known,
            *azs,
        ]
    return services


if __name__ == "__main__":
    main()
