"""The node of an embedded database: shared processes, output, faults and crashes."""

import asyncio
import contextlib
import signal
import sys
import time

import pytest

from harness import ClientOptions, EnvironmentFailed, ProcessSpec, Spec, UsageError
from harness.environments import embedded
from harness.environments.ports import LOOPBACK, PortReservations
from harness.environments.process_tree import status
from harness.environments.processes import ProcessManager
from harness.inputs.description import EMBEDDED_DRIVER
from harness.running.execution.driver_protocol import DriverReply, parse_replies
from harness.running.execution.driver_worker import DriverProcess
from harness.running.resolution.resolving import resolved
from tests.support.conditions import wait_until
from tests.support.environments.custom_targets import describe

DRIVER = """
import json, os, sys
for request in map(json.loads, sys.stdin):
    if request["f"] == "open":
        workload = request["value"]["workload"]
        print('{"id": 22943, "msg": "opened"}')
    if request["f"] == "crash":
        os.abort()
    print(json.dumps({"id": request["id"], "type": "ok", "value": [workload, os.getpid()]}))
"""


@pytest.mark.parametrize("value", ["0", "true", '"2"', '1\nprotocol = "redis"'])
def test_mistakes_name_the_key(tmp_path, value):
    with pytest.raises(UsageError, match=r"database\.embedded-processes: "):
        describe(tmp_path, f"embedded-processes = {value}")


@pytest.mark.real
@pytest.mark.parametrize("crashes", [False, True])
def test_the_driver_shares_the_fate_of_its_node(tmp_path, crashes):
    ports = PortReservations()
    address = LOOPBACK, ports.take()
    argv = [*embedded.COMMAND, *map(str, address), "1", sys.executable, "-uSc", DRIVER]
    exits = []
    processes = ProcessManager(tmp_path, exits, time.monotonic_ns)
    clients = {name: DriverProcess(EMBEDDED_DRIVER, tmp_path, None, None) for name in "ab"}

    async def call(name, f="read"):
        options = ClientOptions(node="n1", workload=name, timeout_s=20)
        return await clients[name].request(address, options, f, [])

    async def main():
        try:
            await processes.start(ProcessSpec(name="n1", node="n1", argv=argv))
            await asyncio.to_thread(wait_until, lambda: len(processes.trees()["n1"].members()) == 2)
            _, pid = await call("a")
            assert [await call(name) for name in "bab"] == [[name, pid] for name in "bab"]
            assert "opened" in processes.log("n1")
            await processes.pause("n1")
            assert status(pid).state == "T"
            processes.resume("n1")
            if not crashes:
                await processes.kill("n1")
            with pytest.raises(EnvironmentFailed):
                await call("a", "crash")
            await asyncio.to_thread(wait_until, lambda: exits and status(pid) is None)
        finally:
            await asyncio.gather(processes.stop_all(), *(each.stop() for each in clients.values()))

    with contextlib.closing(ports):
        asyncio.run(main())
    assert exits[0].code == -(signal.SIGABRT if crashes else signal.SIGKILL)


@pytest.mark.parametrize(
    ("line", "kind"),
    [
        (b'{"level":"info","id":22943,"msg":"x"}', bytes),
        (b'{"level":"info","id":1,"msg":"x"}', bytes),
        (b'{"level":"warn","id":[1],"error":"x"}', bytes),
        (b'{"id":1,"value":2,"elapsed":3}', DriverReply),
    ],
)
def test_a_log_record_may_have_an_id(line, kind):
    assert [type(each) for each in parse_replies(line, {1})] == [kind]


@pytest.mark.parametrize(("nodes", "count"), [(None, 1), (3, 3)])
def test_one_node_is_the_default_and_the_relay_is_internal(tmp_path, nodes, count):
    database = describe(tmp_path, 'start = "driver"\nembedded-processes = 1')
    spec = Spec(
        target=database.target, database=database, nodes=nodes, client_program=database.driver
    )
    assert resolved(spec).node_count == count
    assert "--driver" not in spec.command()
