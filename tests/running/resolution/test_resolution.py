"""Resolving a spec validates it without side effects."""

import subprocess
import sys
from dataclasses import dataclass

import pytest

from harness.errors import UsageError
from harness.running.resolution.resolving import resolve
from harness.spec import Spec, default_server_port

# An audit hook cannot be removed, so it needs its own process. It exits before the effect occurs.
RESOLVE_UNDER_AUDIT = """
import contextlib, itertools, os, sys
from harness.errors import UsageError
from harness.registry import usable_names
from harness.running.resolution.resolving import resolve
from harness.spec import Spec

EFFECTS = ("socket.", "subprocess.", "os.fork", "os.posix_spawn", "os.system", "os.mkdir")

def audit(event, args):
    if event.startswith(EFFECTS) or (event == "open" and args[2] & (os.O_WRONLY | os.O_RDWR)):
        print(event, args, flush=True)
        os._exit(1)

groups = [usable_names(f"harness.{each}") for each in ("targets", "environments", "workloads")]
sys.addaudithook(audit)
for target, env, workload in itertools.product(*groups):
    addresses = "127.0.0.1:1" if env == "external" else None
    with contextlib.suppress(UsageError):
        resolve(Spec(target=target, environment=env, workload=workload, addresses=addresses,
                     nemesis="all" if workload == "register" else "kill"))
        print(env)
"""


@pytest.mark.system
def test_resolving_creates_no_file_process_or_connection() -> None:
    command = [sys.executable, "-B", "-c", RESOLVE_UNDER_AUDIT]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-500:] + done.stderr
    assert {"local", "external", "simulated"} <= set(done.stdout.split())


def test_client_processes_in_a_simulation_are_rejected_before_any_part_exists() -> None:
    with pytest.raises(UsageError, match="--client-processes"):
        resolve(Spec(target="memorydb", environment="simulated", client_processes=2))


def test_a_part_receives_only_the_options_that_it_declares() -> None:
    @dataclass
    class Options:
        seed: int
        nodes: int
        other: int

    assert Spec(seed=7).options_for(Options, derived=("nodes",)) == {"seed": 7}


def test_a_plugin_declares_the_default_port_of_its_target() -> None:
    assert [default_server_port(name) for name in ("sentinel", "redis")] == [26379, 6379]
