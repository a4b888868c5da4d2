"""Tests the calls that `full-disk` fails when a resource other than space is exhausted."""

import asyncio
import errno
import json
import sys
from pathlib import Path

import pytest

from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.protocol import EnvironmentOptions, ResourceCall
from harness.errors import UsageError
from harness.running.building.assembly import assemble
from harness.spec import Spec
from tests.environments.preload.conftest import PreloadedDisk, SupervisedDisk

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the library is for Linux")

TRIES = 40
PROGRAM = f"""
import json
def patiently(name, flags):
    while True:
        try: return os.open(name, flags)
        except OSError: pass
f, d = patiently('f', os.O_RDWR | os.O_CREAT), patiently('.', 0)
outside = os.open(os.path.dirname(os.getcwd()), 0)
calls = {{
    'open': lambda: os.close(os.open('f', os.O_RDWR)),
    'directory-sync': lambda: os.fsync(d),
    'fork': lambda: os.waitpid(os.fork() or os._exit(0), 0),
    'pipe': lambda: list(map(os.close, os.pipe())),
    'open outside': lambda: os.close(os.open('../outside', os.O_RDWR | os.O_CREAT)),
    'write': lambda: os.write(f, bytes(5000)),
}}
errors = {{}}
for name, call in calls.items():
    for attempt in range({TRIES}):
        try: call()
        except OSError as e: errors.setdefault(name, []).append([attempt, e.errno])
for _ in range(8):
    os.fsync(f), os.fsync(outside)
print(json.dumps(errors))
"""


def set_shortage(disk: PreloadedDisk, call: ResourceCall, part: float | None) -> int:
    env = Preloading()
    env.given = EnvironmentOptions(nodes=1, run_dir=disk.data)
    env.preload()
    env.machine = lambda process: disk.machine
    return asyncio.run(env.fail_disk("n1", call, part))


@pytest.mark.parametrize(
    ("kind", "call", "error"),
    [
        (PreloadedDisk, "open", errno.EMFILE),
        (PreloadedDisk, "directory-sync", errno.EIO),
        (PreloadedDisk, "fork", errno.ENOMEM),
        (PreloadedDisk, "pipe", errno.EMFILE),
        (SupervisedDisk, "open", errno.EMFILE),
        (SupervisedDisk, "directory-sync", errno.EIO),
    ],
)
def test_some_calls_of_one_kind_fail(
    kind: type[PreloadedDisk], call: ResourceCall, error: int, tmp_path: Path
) -> None:
    disk = kind(tmp_path / "data")
    set_shortage(disk, call, 0.0)
    errors = json.loads(disk.python(PROGRAM))
    assert errors.keys() == {call}
    assert {number for _, number in errors[call]} == {error}
    assert TRIES / 4 < len(errors[call]) < 3 * TRIES / 4
    assert set_shortage(disk, call, None) >= len(errors[call])
    assert disk.python(PROGRAM) == "{}\n"


def test_a_failed_directory_sync_makes_no_name_durable(tmp_path: Path) -> None:
    disk = PreloadedDisk(tmp_path / "data")
    set_shortage(disk, "directory-sync", 0.0)
    last = disk.python(f"""
for n in range({TRIES}):
    open(str(n), 'w').close()
    try: os.fsync(os.open('.', 0))
    except OSError: break
print(n)
""")
    assert str(int(last)) in disk.files()
    assert disk.cut().keys() == set(map(str, range(int(last))))


def planned(folder: Path, lacks: str | None, **fields) -> list[str | None]:
    """Return what each injection of a generated plan lacks."""
    parameters = {"full-disk": {"lacks": lacks}} if lacks else {}
    fields = {"target": "redis", "environment": "local", "workload": "set", "seed": 1, **fields}
    spec = Spec(
        nemesis="full-disk", fault_parameters=parameters, time_limit_s=120, interval_s=1, **fields
    )
    return [each.arguments.get("lacks") for each in assemble(spec, folder).plan.faults]


def test_a_plan_stores_the_kind_of_each_injection(tmp_path: Path) -> None:
    assert set(planned(tmp_path, "resources")) == {"opens", "directory-syncs", "forks", "pipes"}
    assert set(planned(tmp_path, None)) == {None}


def test_the_supervisor_fails_neither_forks_nor_pipes(tmp_path: Path) -> None:
    supervised = {"env_options": {"intercept": "seccomp"}}
    assert set(planned(tmp_path, "resources", **supervised)) == {"opens", "directory-syncs"}
    with pytest.raises(UsageError, match="only under the LD_PRELOAD library"):
        planned(tmp_path, "forks", **supervised)


def test_a_simulated_model_can_lack_only_space(tmp_path: Path) -> None:
    model = {"target": "memorydb", "environment": "simulated"}
    assert set(planned(tmp_path, "space", **model)) == {"space"}
    with pytest.raises(UsageError, match="system calls of real servers"):
        planned(tmp_path, "resources", **model)
