"""Write the samples in `runs.tar.xz` and `hunt-RELEASE.tar.xz` with an installed release:

    python -m tests.stored.make_runs c9740fa9 path/to/its/bin/harness

The samples are small simulated runs of every workload of the release, runs on real servers, and a
hunt. Only the files that the harness reads again are stored. The runs of other releases stay in
the archive unchanged.
"""

import os
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterable
from pathlib import Path

from tests.stored import strip_owner_and_mtime

ARCHIVE = Path(__file__).with_name("runs.tar.xz")
ARCHIVED_FILES = ("test.json", "history.jsonl", "results.json", "hashes.json")
FIRST_RELEASE_WORKLOADS = (
    "register",
    "wait",
    "replica-reads",
    "set",
    "counter",
    "queue",
    "lock",
    "ttl",
)
SECOND_RELEASE_WORKLOADS = (
    *FIRST_RELEASE_WORKLOADS,
    "rw-register",
    "list-append",
    "bank",
    "keyspace",
    "sessions",
    "stream",
)
WORKLOADS = {
    "d120ed1": (*FIRST_RELEASE_WORKLOADS, "transactions"),
    "8f14c01": SECOND_RELEASE_WORKLOADS,
    "c9740fa9": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues"),
    "f63831ef": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues"),
    "eff13469": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues", "log"),
    "02fa604a": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues", "log"),
    "0c0fb45c": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues", "log"),
    "9d3ae770": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues", "log"),
    "e2cb4307d": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues", "log", "transactions"),
    "4810e0437": (*SECOND_RELEASE_WORKLOADS, "messages", "dialogues", "log"),
}
# These releases have a fault-free sample of every workload. Later ones write the same format.
FIRST_OF_A_FORMAT = ("d120ed1", "8f14c01")
# Runs on real servers that record the events which a release introduced.
REAL_RUNS = {
    "f63831ef": (
        ("--target", "redis", "--workload", "differential", "--time-limit", "2"),
        ("--target", "redis", "--workload", "blocking", "--time-limit", "3"),
        ("--target", "sentinel", "--workload", "set", "--nemesis", "kill", "--time-limit", "10"),
        ("--target", "etcd", "--nemesis", "kill", "--time-limit", "6"),
        ("--target", "postgres", "--workload", "list-append", "--time-limit", "3"),
    ),
    "eff13469": (
        ("--target", "sentinel", "--workload", "set", "--nemesis", "kill", "--time-limit", "10"),
        ("--target", "etcd", "--nemesis", "compact,kill", "--time-limit", "6"),
        ("--target", "paxos:Paxos", "--nemesis", "kill", "--time-limit", "4"),  # leaderless
    ),
    "02fa604a": (
        ("--target", "sentinel", "--workload", "set", "--nemesis", "kill", "--time-limit", "10"),
        ("--target", "etcd", "--nemesis", "compact,kill", "--time-limit", "6"),
        ("--target", "paxos:Paxos", "--nemesis", "kill", "--time-limit", "4"),
    ),
    "0c0fb45c": (
        ("--target", "etcd", "--nemesis", "compact,kill", "--time-limit", "6"),
        ("--target", "redis", "--workload", "register", "--time-limit", "2"),  # reads replicas
        # The model of another version makes the replies differ.
        ("--workload", "differential", "--answers-as", "redis-6.2", "--time-limit", "1"),
    ),
    "9d3ae770": (
        ("--target", "etcd", "--nemesis", "compact,kill", "--time-limit", "6"),
        ("--target", "redis", "--workload", "register", "--time-limit", "2"),
        ("--target", "redis", "--workload", "blocking", "--time-limit", "3"),
    ),
    "e2cb4307d": (
        ("--target", "etcd", "--nemesis", "compact,kill", "--time-limit", "6"),
        ("--target", "redis", "--workload", "register", "--time-limit", "2"),
        ("--target", "redis", "--workload", "blocking", "--time-limit", "3"),
    ),
    "4810e0437": (
        ("--target", "etcd", "--nemesis", "compact,kill", "--time-limit", "6"),
        ("--target", "redis", "--workload", "register", "--time-limit", "2"),
        ("--target", "redis", "--workload", "blocking", "--time-limit", "3"),
    ),
}
# Simulated runs that record the events which a release introduced.
SIMULATED_RUNS = {
    "0c0fb45c": (
        ("--target", "redis", "--workload", "set", "--nemesis", "partition,failover"),
        ("--target", "memorydb", "--nemesis", "buggify", "--bug", "one-az-is-enough"),
    ),
    "9d3ae770": (
        ("--target", "redis", "--workload", "set", "--nemesis", "partition,failover"),
        ("--target", "memorydb", "--nemesis", "buggify", "--bug", "one-az-is-enough"),
        (  # records votes, epochs, and a promotion among replicas at different offsets
            *("--target", "sentinel", "--workload", "set"),
            *("--nemesis", "server-failover:background=true"),
            *("--env-option", "replication-delay=300ms", "--env-option", "stagger=100ms"),
            *("--env-option", "backoff=yes"),
        ),
    ),
    "e2cb4307d": (
        ("--target", "redis", "--workload", "set", "--nemesis", "partition,failover"),
        ("--target", "memorydb", "--nemesis", "buggify", "--bug", "one-az-is-enough"),
        ("--target", "sentinel", "--workload", "set", "--nemesis", "server-failover"),
        (  # names built-in classes by paths that no longer exist
            *("--target", "targets.redis_model:RedisModel"),
            *("--workload", "harness.workloads.ttl:Ttl"),
            *("--nemesis", "harness.nemesis.kill:Kill"),
        ),
    ),
    "4810e0437": (
        ("--target", "redis", "--workload", "set", "--nemesis", "partition,failover"),
        ("--target", "memorydb", "--nemesis", "buggify", "--bug", "one-az-is-enough"),
        ("--target", "sentinel", "--workload", "set", "--nemesis", "server-failover"),
        ("--target", "redis", "--workload", "set", "--nemesis", "power"),  # has a postmortem
    ),
}
SMALL_RUN_OPTIONS = ("--rate", "60", "--concurrency", "4", "--seed", "1")
HUNT_OPTIONS = (
    "--target",
    "redis-model",
    "--bug",
    "commands-lost-by-replicas",
    "--workload",
    "set",
    "--nemesis",
    "none",
    "--time-limit",
    "2",
    "--runs",
    "2",
    "--at-once",
    "1",
)


def sample_run_arguments(commit: str) -> list[tuple[str, ...]]:
    """Return the arguments of each sample run of a release, except `SMALL_RUN_OPTIONS`."""
    runs: list[tuple[str, ...]] = []
    for workload in WORKLOADS[commit]:
        quiet = ("--target", "memorydb", "--workload", workload, "--time-limit", "2")
        faulty = (
            "--target",
            "redis-model",
            "--workload",
            workload,
            "--time-limit",
            "3",
            "--nemesis",
            "partition,failover",
        )
        if commit in FIRST_OF_A_FORMAT or workload in ("set", "messages", "dialogues"):
            runs.append((*quiet, "--env", "simulated"))
        if workload != "dialogues":  # redis-model lacks commands that `dialogues` needs
            runs.append((*faulty, "--env", "simulated"))
    for arguments in SIMULATED_RUNS.get(commit, ()):
        runs.append((*arguments, "--env", "simulated", "--time-limit", "4"))
    memorydb = ("--target", "memorydb", "--env", "simulated", "--time-limit", "6")
    return [
        *runs,
        *REAL_RUNS.get(commit, ()),
        (*memorydb, "--nemesis", "all"),
        (*memorydb, "--nemesis", "clock-jump,kill", "--workload", "ttl"),
        (*memorydb, "--workload", "commands"),
        (
            "--target",
            "redis",
            "--workload",
            "wait",
            "--nemesis",
            "partition,failover",
            "--time-limit",
            "6",
        ),
    ]


def execute(folder: Path, *command: str) -> int:
    """Run a command that can import the example extensions, and return its exit code."""
    env = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1] / "extensions")}
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
    print(done.returncode, *command[1:], (done.stdout or done.stderr).partition("\n")[0])
    return done.returncode


def remove_absolute_paths(root: Path, files: Iterable[Path]) -> None:
    """Make the paths that a hunt stores relative to `root` or to the temporary folder."""
    for file in files:
        text = file.read_text().replace(f"{root}/", "")
        file.write_text(text.replace(f"{tempfile.gettempdir()}/", ""))


def write_archive(archive: Path, root: Path, files: Iterable[Path]) -> None:
    with tarfile.open(archive, "w:xz", preset=9) as packed:
        for file in sorted(files):
            packed.add(file, file.relative_to(root), filter=strip_owner_and_mtime)


def make_runs(commit: str, harness: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        with tarfile.open(ARCHIVE) as archive:
            others = [each for each in archive if not each.name.startswith(commit)]
            archive.extractall(root, others)
        for run_arguments in sample_run_arguments(commit):
            execute(root, harness, "run", *SMALL_RUN_OPTIONS, *run_arguments, "--results", commit)
        files = [file for name in ARCHIVED_FILES for file in root.glob(f"*/*/*Z/{name}")]
        files += root.glob("*/*-power/*Z/logs/*/*.log")  # a postmortem quotes them
        write_archive(ARCHIVE, root, files)


def make_hunt(commit: str, harness: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        execute(root, harness, "hunt", *SMALL_RUN_OPTIONS, *HUNT_OPTIONS)
        files = [file for file in root.rglob("*.json*") if not file.name.startswith(".")]
        files += root.rglob("test_*.py")  # the regression test
        remove_absolute_paths(root, files)
        write_archive(ARCHIVE.with_name(f"hunt-{commit}.tar.xz"), root, files)


if __name__ == "__main__":
    release, program = sys.argv[1], str(Path(sys.argv[2]).absolute())
    if release not in ("d120ed1", "8f14c01"):  # these releases have no `harness hunt`
        make_hunt(release, program)
    make_runs(release, program)
