"""A seed gives the same history and trace in another process, folder, account and load."""

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from itertools import product
from pathlib import Path

import msgspec
import pytest

from harness.history.record import Hashes
from harness.spec import Spec
from tests.conftest import ROOT, skip_unless_available
from tests.simulation.real_servers.binaries import BINARIES, REDIS_7, REDIS_8
from tests.simulation.real_servers.runs import TOPOLOGIES, effective_faults, run_on
from tests.support.exploration import SEED, soak

pytestmark = pytest.mark.simulated_servers
NOBODY = 65534
ADDR_NO_RANDOMIZE = 0x40000
# The user may still read every file, because the interpreter may be in root's home directory.
WITHOUT_ROOT = (
    "setpriv",
    f"--reuid={NOBODY}",
    f"--regid={NOBODY}",
    "--clear-groups",
    "--inh-caps=+dac_read_search",
    "--ambient-caps=+dac_read_search",
)
# The seeds take turns. Together these cover the network, processes, clocks, disks and failovers.
FAULTS = (
    "partition,kill,power",
    "partition-primary,clock-jump,rewrite",
    "pause,slow,server-failover",
    "terminate,lossy,resync",
    "cut-and-kill,reset,slow-disk",
)
WORKLOADS = ("set", "register", "list-append")
# CI runs each binary and each topology once, and the other cases run nightly.
SAMPLE = {(REDIS_7, "sentinel", 0), (REDIS_8, "redis", 0)}


@contextlib.contextmanager
def busy_cpu() -> Iterator[None]:
    """Keep a CPU busy. The process ends by itself if this one is killed."""
    spin = f"import os\nwhile os.getppid() == {os.getpid()}: pass"
    with subprocess.Popen([sys.executable, "-I", "-S", "-c", spin]) as spinner:
        try:
            yield
        finally:
            spinner.kill()


def hashes_of_run_elsewhere(spec: Spec) -> Hashes:
    randomization = Path("/proc/sys/kernel/randomize_va_space").read_text().strip()
    personality = int(Path("/proc/self/personality").read_text(), 16)
    is_randomized = randomization != "0" and not personality & ADDR_NO_RANDOMIZE
    skip_unless_available(is_randomized, "address randomization is off")
    # Only the owner may enter pytest's folders.
    with tempfile.TemporaryDirectory(prefix="harness test elsewhere ") as folder, busy_cpu():
        os.chmod(folder, 0o777)
        script = ROOT / "tests/support/simulated_run.py"
        argv = [sys.executable, script, Path(folder) / "run", msgspec.json.encode(spec)]
        result = subprocess.run(
            [*WITHOUT_ROOT, *argv] if os.getuid() == 0 else argv,
            cwd=folder,
            env={"PATH": os.environ["PATH"], "HOME": folder, "TZ": "Asia/Tokyo"},
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, result.stderr[-3000:]
        assert (Path(folder) / "run").stat().st_uid != 0
    return msgspec.json.decode(result.stdout, type=Hashes)


@pytest.mark.parametrize(
    ("binary", "target", "number"),
    [case if case in SAMPLE else soak(*case) for case in product(BINARIES, TOPOLOGIES, range(10))],
    indirect=["binary"],
)
def test_a_seed_repeats_elsewhere(target: str, number: int, binary: Path, tmp_path: Path) -> None:
    checked = run_on(
        binary,
        tmp_path,
        target=target,
        seed=(SEED or 0) + number,
        workload=WORKLOADS[number % len(WORKLOADS)],
        nemesis=FAULTS[number % len(FAULTS)],
        options={"appendonly": "yes"},
        time_limit_s=15 if number else 5,
        interval_s=1,
        hold_s=3,
    )
    hashes, faults = checked.run.read_hashes(), sorted(effective_faults(checked))
    print(f"\n{target}, seed {checked.record.spec.seed}: {hashes.events} events, faults {faults}")
    assert faults
    assert hashes_of_run_elsewhere(checked.record.spec) == hashes
