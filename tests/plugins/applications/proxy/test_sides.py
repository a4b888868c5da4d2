"""A partition between servers puts an application's real processes on its two sides."""

import contextlib
import os
import socket
import subprocess
import sys

import pytest

from harness.plugins.applications.background.database import Database
from harness.plugins.applications.proxy.sides import Sides
from harness.spec import Spec
from tests.support.exploration import soak

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]
SERVERS = [["n1"], ["n2", "n3"]]
# For each line `connect PORT`, `fork PORT`, `ping INDEX` or `await INDEX`, prints the outcome.
# A fork connects, and lives until standard input ends. `await` is a ping with a long timeout.
WORKER = """
import os, select, socket, sys
connections = []
for line in sys.stdin:
    action, number = line.split()
    if action in ("ping", "await"):
        sock = connections[int(number)]
        sock.sendall(b"PING\\r\\n")
        sock.settimeout(0.3 if action == "ping" else 30)
        try:
            print("reply" if sock.recv(99) else "closed", flush=True)
        except TimeoutError:
            print("silence", flush=True)
    elif action == "connect" or os.fork() == 0:
        connections.append(socket.create_connection(("127.0.0.1", int(number))))
        print(os.getpid(), flush=True)
        if action == "fork":
            hangup = select.poll()
            hangup.register(0, 0)
            hangup.poll()
            os._exit(0)
"""


@pytest.fixture
def start(tmp_path):
    """A function that starts a worker under the name of a script, and returns its `send`."""
    with contextlib.ExitStack() as stack:

        def start(name="worker.py", *arguments):
            (tmp_path / name).write_text(WORKER)
            argv, pipe = [sys.executable, "-S", name, *arguments], subprocess.PIPE
            worker = stack.enter_context(
                subprocess.Popen(argv, cwd=tmp_path, stdin=pipe, stdout=pipe, text=True)
            )

            def send(action, number):
                print(action, number, file=worker.stdin, flush=True)
                return worker.stdout.readline().strip()

            send.process = worker
            return send

        yield start


class Listener:
    """Passes the connections of this test's subprocesses to `Sides`."""

    def __init__(self, server):
        self.server, self.blocked = server, []
        self.sides = Sides({}, lambda pairs: setattr(self, "blocked", pairs))
        self.sides.is_enabled, self.sides.tester = True, os.getpid()

    def accept(self, worker, action="connect"):
        pid = int(worker(action, self.server.getsockname()[1]))
        with self.server.accept()[0] as sock:
            assert self.sides.owner_of(sock).pid == pid
        return pid

    def with_n1(self):
        return {pid for pid, server in self.blocked if server == "n2"}

    def without_n1(self):
        return {pid for pid, server in self.blocked if server == "n1"}


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield Listener(server)


def test_the_copies_of_each_command_alternate(listener, start):
    names = ("worker.py", "producer.py", "worker.py", "producer.py")
    a, b, c, d = (listener.accept(start(name, "--password=secret")) for name in names)
    smaller, larger = listener.sides.split(1, SERVERS)
    assert (listener.with_n1(), listener.without_n1()) == ({a, d}, {b, c})
    assert smaller["processes"] == [f"worker.py (pid {a})", f"producer.py (pid {d})"]
    assert (larger["servers"], larger["count"]) == (["n2", "n3"], 2)
    listener.sides.heal(1)
    assert listener.blocked == []


def test_workers_with_different_arguments_alternate_too(listener, start):
    commands = (("worker.py", "--id=1"), ("beat.py",), ("worker.py", "--id=2"))
    first, beat, second = (listener.accept(start(*each)) for each in commands)
    listener.sides.split(1, SERVERS)
    assert (listener.with_n1(), listener.without_n1()) == ({first}, {beat, second})


def test_a_fork_stays_with_its_parent_unless_it_is_one_of_a_pool(listener, start):
    parent = start()
    first, fork = listener.accept(parent), listener.accept(parent, "fork")
    assert listener.sides.split(1, SERVERS) == "one-process"
    sibling = listener.accept(parent, "fork")
    listener.sides.split(1, SERVERS)
    assert (listener.with_n1(), listener.without_n1()) == ({first, sibling}, {fork})
    listener.sides.heal(1)
    other = listener.accept(start())
    listener.sides.split(1, SERVERS)
    assert (listener.with_n1(), listener.without_n1()) == ({first, fork, sibling}, {other})


def test_a_process_that_exits_stays_blocked_and_its_successor_takes_its_side(listener, start):
    leaving = start()
    old, _ = listener.accept(leaving), listener.accept(start())
    listener.sides.split(1, SERVERS)
    leaving.process.communicate()
    new = listener.accept(start())
    assert listener.with_n1() == {old, new}


def test_the_tests_own_connections_are_on_no_side(listener):
    with socket.create_connection(listener.server.getsockname()), listener.server.accept()[0] as s:
        assert listener.sides.owner_of(s) is None
    assert listener.sides.split(1, SERVERS) == "unidentified"


@pytest.mark.parametrize("target", ["sentinel", soak("cluster"), soak("memorydb")])
def test_the_subprocesses_of_a_test_reach_only_their_side(tmp_path, start, target):
    with Database(Spec(target=target), tmp_path / "database") as database:
        workers, nodes = [start(), start()], list(database.nodes)
        for worker in workers:
            for index, node in enumerate(nodes):
                worker("connect", database.address(node)[1])
                assert worker("await", index) == "reply"
        with database.fault("partition-primary") as fault:
            (isolated,) = set(fault["sides"][0]["servers"]) & set(nodes)
            other = next(node for node in nodes if node != isolated)
            for worker, unreachable in zip(workers, (other, isolated), strict=True):
                worker("connect", database.address(unreachable)[1])
                assert worker("ping", nodes.index(unreachable)) == "silence"
                assert worker("ping", -1) == "silence"
            for worker, reachable in zip(workers, (isolated, other), strict=True):
                assert worker("await", nodes.index(reachable)) == "reply"
        for worker in workers:
            assert worker("await", -1) == "reply"
