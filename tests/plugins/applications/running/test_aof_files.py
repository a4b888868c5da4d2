"""Measures the AOF that a restarted server loads, although it deletes expired keys at once."""

import asyncio
import sys
import time
from types import SimpleNamespace

import pytest

from harness import Plan, Run, Spec, run
from harness.environments.shell import LocalShell
from harness.history.record import PlannedFault
from harness.plugins.applications.recording.aof_lengths import AofLengths
from harness.plugins.applications.running.aof_files import AofFiles

MANIFEST = """\
file a.2.base.rdb seq 2 type b
file a.1.incr.aof seq 1 type h
file a.2.incr.aof seq 2 type i
"""
# Only positions can decide these writes: the script stores the time, and every key expires.
PROGRAM = """
import os, time, redis
client, end = redis.Redis.from_url(os.environ["REDIS_URL"]), time.time() + 4
script = "redis.call('PSETEX', KEYS[1], 300, redis.call('TIME')[2]) return redis.call('INCR', 'n')"
while time.time() < end:
    try:
        client.eval(script + " + redis.call('PTTL', 'n')", 1, f"window:{time.time()}")
    except redis.RedisError:
        pass
    time.sleep(0.05)
client.delete("n")
"""


def append(path):
    path.write_bytes(path.read_bytes() + b"DEL window")


def truncate_and_append(path):
    path.write_bytes(path.read_bytes()[:-1])
    append(path)


@pytest.fixture
def increment(tmp_path):
    folder = tmp_path / "it's data" / "appendonlydir"
    folder.mkdir(parents=True)
    (folder / "a.manifest").write_text(MANIFEST)
    for name, size in ("a.2.base.rdb", 100), ("a.1.incr.aof", 7), ("a.2.incr.aof", 20):
        (folder / name).write_bytes(b"x" * size)
    return folder / "a.2.incr.aof"


def loaded_lengths(increment, *lives):
    """Start a node once for each function in `lives`, which changes the file as the node would."""
    env = SimpleNamespace(
        nodes=("n1",), data_dir=lambda _: str(increment.parents[1]), shell_of=lambda _: LocalShell()
    )
    lengths = AofLengths()
    lengths.is_enabled = True

    async def restart():
        files = AofFiles(env, lengths)
        for life in lives:
            await files.before_start("sentinel1")
            await files.before_start("n1")
            await files.confirm("n1", running_at=0)  # a late reply of the previous process
            life(increment)
            await files.confirm("n1", time.monotonic_ns())

    asyncio.run(restart())
    return [start.loaded for start in lengths.starts]


@pytest.mark.slow
def test_a_length_counts_only_if_the_server_did_not_truncate_the_file(increment):
    assert loaded_lengths(increment, append, truncate_and_append, append) == [120, None, 139]


@pytest.mark.slow
def test_files_with_two_manifests_are_not_measured(increment):
    increment.with_name("temp-a.manifest").write_text(MANIFEST)
    assert loaded_lengths(increment, append) == [None]


@pytest.mark.real
@pytest.mark.parametrize(
    ("fault", "appendfsync", "is_kept"), [("kill", "always", True), ("power", "no", False)]
)
def test_keys_that_expire_during_a_restart_hide_neither_durability_nor_a_loss(
    nothing_left, redis_server, fault, appendfsync, is_kept
):
    (nothing_left / "app.py").write_text(PROGRAM)
    planned = PlannedFault(at_s=2, until_s=2.6, fault=fault, arguments={"victim": "n1"})
    spec = Spec(
        target="redis",
        nodes=1,
        options={"appendonly": "yes", "appendfsync": appendfsync},
        env_options={"unsynced": "lost"},
        application=f"{sys.executable} {nothing_left / 'app.py'}",
    )
    check = run(spec, Run(nothing_left / "run"), plan=Plan(faults=(planned,))).claims["kept-writes"]
    writes = check.evidence["writes"]
    assert (check.valid is True) == (writes["kept"] == writes["acknowledged"]) == is_kept, check.why
