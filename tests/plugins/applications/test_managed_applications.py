"""Tests an application through the endpoints of an imitated managed service."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.exploration import soak
from tests.support.managed.service import Failover, managed_service
from tests.support.runs.command_line import HARNESS

pytestmark = pytest.mark.real

# It knows only the endpoint, and has no timeout, so that it receives every acknowledgement.
APPLICATION = """
import itertools, os, pathlib, socket, ssl, time
context = ssl.create_default_context(cafile=os.environ["REDIS_TLS_CA"])
address, numbers = (os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])), itertools.count()
def call(*args):
    parts = "".join(f"${len(str(arg))}\\r\\n{arg}\\r\\n" for arg in args)
    server.sendall(f"*{len(args)}\\r\\n{parts}".encode())
    if replies.readline()[:1] not in (b"+", b":"):
        raise OSError
while True:
    try:
        server = context.wrap_socket(socket.create_connection(address), server_hostname=address[0])
        with server, server.makefile("rb") as replies, open("acknowledged", "a") as log:
            call("AUTH", "harness", pathlib.Path("service/token").read_text().strip())
            for number in numbers:
                call("SADD", f"harness:{number % 5}", number)
                print(number, file=log, flush=True)
                call("SCARD", f"harness:{number % 5}")
                time.sleep(0.05)
    except OSError:
        time.sleep(0.2)
"""
REQUEST = "aws memorydb failover-shard --cluster-name my-cluster --shard-name 0001"
FAILOVERS = {"crash": Failover(), "planned": Failover("planned"), "lossy": Failover(loss_s=2)}
MISSING = {
    "nothing": (),
    "offsets": ("master_repl_offset", "second_repl", "slave_repl"),
    "run-id": ("run_id",),
    "replication": ("ROLE", "role", "master_", "slave", "second_repl", "connected_slaves"),
}
NIGHTLY_CASES = [
    *((kind, failover, "nothing") for kind in ("primary", "cluster") for failover in FAILOVERS),
    *((kind, how, "nothing") for kind in ("reader", "memorydb") for how in ("crash", "planned")),
    *(("reader", how, missing) for how in ("crash", "lossy") for missing in [*MISSING][1:]),
]


@pytest.mark.soak
@pytest.mark.parametrize(
    ("kind", "failover", "missing"),
    [("reader", "lossy", "nothing"), *(soak(*case) for case in NIGHTLY_CASES)],
)
def test_the_failover_and_its_lost_writes_are_counted(tmp_path, kind, failover, missing):
    (tmp_path / "app.py").write_text(APPLICATION)
    target = "cluster" if kind in ("cluster", "memorydb") else "redis"
    folder = tmp_path / "service"
    with managed_service(folder, kind, FAILOVERS[failover], MISSING[missing]) as service:
        code = subprocess.call(
            [
                *HARNESS,
                "run",
                "--target",
                target,
                "--nodes",
                ",".join(service.addresses),
                "--tls",
                "--user",
                "harness",
                "--password-command",
                "cat service/token",
                "--for",
                "11",
                "--rest",
                "1",
                "--fault-command",
                "provider",
                f"request={REQUEST}",
                "--nemesis",
                "provider",
                "--timeout",
                "5",
                "--application",
                f"{sys.executable} app.py",
            ],
            cwd=tmp_path,
            env=os.environ | service.variables,
            stdin=subprocess.DEVNULL,
        )
    results = json.loads((tmp_path / "results/latest/results.json").read_text())
    lost = service.lost.intersection(map(int, (tmp_path / "acknowledged").read_text().split()))
    assert (code, service.requests) == (int(failover == "lossy"), 1)
    assert len(results["tested"]["failovers"]) == 1
    terms = results["claims"]["kept-writes"]["evidence"].get("terms", ())
    assert sum(term["writes"] for term in terms) == len(lost)
    assert results["claims"]["linearizable"]["valid"] is True
