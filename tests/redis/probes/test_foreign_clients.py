"""Writes by foreign clients must not be reported as data loss.

A foreign client connects to a server directly, bypassing the proxy that records the application's
commands.
"""

import contextlib
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from harness import pipeline
from harness.environments.ports import PortReservations
from harness.history.files import read_history
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.plugins.applications.history.application import TrafficSeen, UnrecordedTrafficSeen
from harness.plugins.applications.running.bypass import BypassProbe
from harness.results import plan_run
from harness.spec import Spec
from tests.support.conditions import wait_until
from tests.support.daemon import redis_process
from tests.support.exploration import soak
from tests.support.live_redis import redis_server

pytestmark = pytest.mark.real
# An application that sends many kinds of writes: failing, blocking, transactional and scripted.
BUSY_APPLICATION = """
import os, threading, time, redis
r = redis.Redis.from_url(os.environ["REDIS_URL"])
def counted(i):
    try:
        return r.lpush("word", i)
    except redis.ResponseError:
        return None
r.set("word", 1)
r.set("short", 1, px=30)
later = threading.Timer(0.2, lambda: redis.Redis.from_url(os.environ["REDIS_URL"]).rpush("l", 1))
later.start()
assert r.blpop("l", 5)
assert r.blpop("l", 0.1) is None
for i in range(100):
    r.set(f"k{i % 9}", i)
    counted(i)
    with r.pipeline() as p:
        if i % 7 == 0:
            p.watch("k1")
            p.multi()
        p.incr("n").hset("h", i, 1).execute()
    r.eval("redis.call('set', KEYS[1], ARGV[1]) return redis.call('sadd', KEYS[2], 1)", 2,
           "{s}1", "{s}2", i)
    time.sleep(0.005)
r.get("short")
"""
# The application and the foreign client synchronize through files, because startup time varies on a
# busy machine.
WAITING_APPLICATION = """
import os, pathlib, time, redis
here = pathlib.Path(__file__).parent
r = redis.Redis.from_url(os.environ["REDIS_URL"])
r.set("order", "paid")
(here / "written").touch()
while not (here / "go on").exists():
    time.sleep(0.05)
r.get("order")
"""
FOREIGN_CLIENT = """
import os, time, redis
r = redis.Redis("127.0.0.1", {port})
r.ping()
print("connected")
while not os.path.exists({written!r}):
    time.sleep(0.05)
r.{method_call}
print("said")
time.sleep(300)
"""


@pytest.fixture
def port(tmp_path: Path, any_server: Path) -> Iterator[int]:
    """Start a primary with a replica and one existing key, and yield the primary's port.

    The replica matters because replicated commands also appear in its command statistics.
    """
    with contextlib.ExitStack() as stack:
        reserved = PortReservations()
        stack.callback(reserved.close)
        first, second = reserved.take(), reserved.take()
        primary = redis_process(any_server, tmp_path / "a", first)
        stack.callback(primary.stop)
        follow = "--replicaof", "127.0.0.1", str(first)
        stack.callback(redis_process(any_server, tmp_path / "b", second, *follow).stop)
        client = stack.enter_context(redis.Redis("127.0.0.1", first))
        primary.until(lambda: client.info("replication")["connected_slaves"] == 1, "no replica")
        client.set("old", 1)
        yield first


def run_application(
    folder: Path, port: int, application: str, kind=UnrecordedTrafficSeen, **options
) -> tuple[Results, Any]:
    """Run an application against the server on `port`.

    Return the results and the run's only event of type `kind`. By default that is the event about
    foreign clients.
    """
    (folder / "app.py").write_text(application)
    spec = Spec(
        addresses=f"127.0.0.1:{port}",
        time_limit_s=60,
        seed=1,
        application=f"{sys.executable} {folder / 'app.py'}",
        **options,
    )
    planned_run = plan_run(folder / "results", "others")
    results = pipeline.run(spec, planned_run)
    (seen,) = Recorded(read_history(planned_run.history)[0]).events.of(kind)
    return results, seen.what


@pytest.mark.parametrize(
    "any_server", [soak("redis-6.2"), "redis-7.0", soak("valkey-9.1")], indirect=True
)
def test_application_commands_are_not_counted_as_foreign(tmp_path: Path, port: int) -> None:
    results, seen = run_application(tmp_path, port, BUSY_APPLICATION)
    assert seen == UnrecordedTrafficSeen()
    assert results.claims["kept-writes"].valid is True, results.why


def test_only_preexisting_keys_have_unknown_initial_values(tmp_path: Path) -> None:
    application = """
import os, redis
for database in 0, 1:
    r = redis.Redis.from_url(os.environ["REDIS_URL"], db=database)
    for key in range(8):
        r.rpush(f"list {key}", "new")
        r.lrange(f"list {key}", 0, -1)
"""
    with redis_server(tmp_path / "data") as port:
        with redis.Redis("127.0.0.1", port, db=1) as client:
            client.mset({f"unused {i}": i for i in range(5000)})
            client.rpush("list 3", "old")
        results, seen = run_application(tmp_path, port, application, TrafficSeen)
    assert (seen.empty, seen.before) == (False, {"1": ["list 3"]})
    assert results.valid is True, results.why
    assert results.claims["judged-keys"].why.startswith(
        "15 of 16 acknowledged writes were checked or later overwritten; only their positions show "
        "that the servers retained the other 1: RPUSH (1) on the key list 3, because of existing "
        "data"
    )


@contextlib.contextmanager
def foreign_client(
    folder: Path, port: int, method_call: str, then: Callable[[], object] = bool
) -> Iterator[None]:
    """Run a client that bypasses the harness and sends one command.

    The client sends the command after `WAITING_APPLICATION` has written, and stays connected until
    the context exits.

    Args:
        method_call: The redis-py method call to make, such as `get('order')`.
        then: Called after the command, and before the application continues.
    """
    text = FOREIGN_CLIENT.format(
        port=port, method_call=method_call, written=str(folder / "written")
    )
    with subprocess.Popen([sys.executable, "-uc", text], stdout=subprocess.PIPE) as program:

        def resume_application() -> None:
            if program.stdout.readline():
                then()
                (folder / "go on").touch()

        assert program.stdout.readline() == b"connected\n"
        thread = threading.Thread(target=resume_application)
        thread.start()
        try:
            yield
        finally:
            program.kill()
            thread.join()


@pytest.mark.parametrize(
    "any_server", ["valkey-9.1", soak("redis-7.0"), soak("redis-6.2")], indirect=True
)
def test_foreign_write_is_reported_and_is_not_data_loss(tmp_path: Path, port: int) -> None:
    with foreign_client(tmp_path, port, "delete('order')"):
        results, seen = run_application(tmp_path, port, WAITING_APPLICATION)
    assert seen.written == {"n1": {"del": 1}}
    (writer,) = seen.writers
    assert re.fullmatch(r"127\.0\.0\.1:\d+ \((client, )?(ping, )?del\)", writer)
    durability = results.claims["kept-writes"]
    assert durability.valid == "unknown"
    assert durability.reasons == (Reason.UNRECORDED_WRITES,)
    assert durability.why.startswith(
        f"programs that bypassed the recording proxy also wrote to n1: 1 DEL from {writer}, "
        "which may explain "
    )
    assert results.valid == "unknown"


@pytest.mark.parametrize(
    ("denied", "why"),
    [
        ("command", "no server reports which commands are writes"),
        ("info", "n1 does not report command statistics"),
        ("client|list", None),
    ],
)
def test_foreign_activity_is_unknown_without_permission_to_query_it(
    tmp_path: Path, denied: str, why: str | None
) -> None:
    acl_rules = "on", "nopass", "~*", "&*", "+@all", f"-{denied}"
    (tmp_path / "go on").touch()
    with redis_server(tmp_path / "data", "--user", "ann", *acl_rules) as port:
        results, seen = run_application(tmp_path, port, WAITING_APPLICATION, username="ann")
    assert (seen.untold or "").startswith(why or "")
    assert seen.written == {}
    expected = (
        "programs that bypassed the recording proxy may have written to the servers, because "
        f"{seen.untold}"
        if why
        else "no other program bypassed"
    )
    assert results.claims["others"].why.startswith(expected)
    assert results.valid == ("unknown" if why else True), results.why
    assert ("the ACL rules +info +command" in results.why) == bool(why)


@pytest.mark.parametrize(
    "any_server", ["redis-7.0", soak("valkey-9.1"), soak("redis-6.2")], indirect=True
)
def test_data_loss_is_reported_if_foreign_clients_only_read(
    tmp_path: Path, any_server: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server restarts without persistence, which also resets its command statistics."""
    reserved = PortReservations()
    port = reserved.take()
    processes = [redis_process(any_server, tmp_path / "data", port)]
    original, client_lists = BypassProbe._record_foreign_clients, []

    async def record_client_list(probe: BypassProbe, node: str, listed: str) -> None:
        await original(probe, node, listed)
        client_lists.append(listed)

    monkeypatch.setattr(BypassProbe, "_record_foreign_clients", record_client_list)

    def restart() -> None:
        # The restart disconnects the reader, so the run must have polled CLIENT LIST before it.
        wait_until(lambda: any("cmd=get" in listed.split() for listed in client_lists))
        processes[0].stop()
        processes.append(redis_process(any_server, tmp_path / "data", port))

    try:
        with foreign_client(tmp_path, port, "get('order')", then=restart):
            results, seen = run_application(tmp_path, port, WAITING_APPLICATION)
    finally:
        processes[-1].stop()
        reserved.close()
    assert (seen.written, seen.writers) == ({}, [])
    (reader,) = seen.readers
    assert reader.endswith("(ping, get)")
    assert (
        results.claims["others"].why
        == f"other programs bypassed the recording proxy, but did not write: {reader}"
    )
    assert results.claims["kept-writes"].valid is False, results.why


@pytest.mark.parametrize(
    ("bypassing", "unrelated", "valid"),
    [
        (50, False, "unknown"),
        (0, True, True),
        pytest.param(50, True, "unknown", marks=pytest.mark.soak),
    ],
)
def test_only_unrelated_clients_may_write_around_the_recorder(
    tmp_path: Path, bypassing: int, unrelated: bool, valid: object
) -> None:
    with redis_server(tmp_path / "data") as port, contextlib.ExitStack() as stack:
        if unrelated:
            loop = "incr('other'); print()\nwhile r.incr('other'): time.sleep(0.02)"
            stack.enter_context(foreign_client(tmp_path, port, loop))
        else:
            (tmp_path / "go on").touch()
        direct = f"for i in range({bypassing}): redis.Redis('127.0.0.1', {port}).set(i, 1)"
        results, seen = run_application(tmp_path, port, WAITING_APPLICATION + direct)
    assert seen.written
    assert results.valid == valid, results.why
