"""A moving host name and hanging connection attempts fail only clients that mishandle them."""

import json
import sys

import pytest

from harness import pipeline
from harness.errors import UsageError
from harness.plugins.applications.proxy import private_hosts
from harness.plugins.applications.proxy.hanging import can_hang
from harness.results import plan_run
from harness.spec import Spec
from tests.support.exploration import soak

# Writes for some seconds, and reconnects after every error.
APPLICATION = """
import os, socket, ssl, sys, time
defect, until = sys.argv[1], time.monotonic() + float(sys.argv[2])
name, port = os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])
host = socket.gethostbyname(name) if defect == "cached-address" else name
tls = "REDIS_TLS_CA" in os.environ and ssl.create_default_context(cafile=os.environ["REDIS_TLS_CA"])
while time.monotonic() < until:
    try:
        timeout = until - time.monotonic() + 1 if defect == "no-timeout" else 0.5
        sock = socket.create_connection((host, port), timeout)
        sock.settimeout(0.5)
        with tls.wrap_socket(sock, server_hostname=name) if tls else sock as sock:
            while time.monotonic() < until:
                sock.sendall(b"*3\\r\\n$3\\r\\nSET\\r\\n$1\\r\\nk\\r\\n$1\\r\\nv\\r\\n")
                if sock.recv(999) != b"+OK\\r\\n":
                    break
                time.sleep(0.1)
    except OSError:
        pass
    time.sleep(0.1)
"""
MOVE = {"at_s": 1, "fault": "endpoint-move", "until_s": 2}
HANG = {"at_s": 0.5, "fault": "partition-client", "arguments": {"connect": "hang"}, "until_s": 4}


def run(folder, defect, seconds, faults, **options):
    if not can_hang() or private_hosts.why_unavailable():
        pytest.skip("needs a Linux kernel with mount namespaces")
    (program := folder / "app.py").write_text(APPLICATION)
    (plan := folder / "plan.json").write_text(json.dumps(faults))
    command = f"{sys.executable} {program} {defect} {seconds}"
    spec = Spec(plan=str(plan), time_limit_s=60, seed=1, application=command, **options)
    return pipeline.run(spec, plan_run(folder / "results", "names"))


@pytest.mark.real
@pytest.mark.parametrize("defect", ["cached-address", soak("none")])
def test_a_cached_address_fails_the_application(tmp_path, defect):
    result = run(tmp_path, defect, 10, [MOVE], dns_ttl_s=1, tls=True).application
    assert result.valid is (defect == "none"), result.why
    assert ("cached the address of n1" in result.why) == (defect != "none")
    assert not list(tmp_path.rglob("hosts"))


@pytest.mark.real
@pytest.mark.parametrize(
    ("defect", "planned"),
    [("no-timeout", False), soak("none", True), soak("no-timeout", True), soak("none", False)],
)
def test_a_missing_connect_timeout_fails_the_application(tmp_path, defect, planned):
    grudge = {"n1": ["c1", "n2", "n3"], "c1": ["n1"], "n2": ["n1"], "n3": ["n1"]}
    arguments = {"kind": "primary", "grudge": grudge, "connect": "hang"}
    faults = [
        {"at_s": 0.5, "fault": "partition", "arguments": arguments, "until_s": 30},
        {"at_s": 3, "fault": "failover", "until_s": 31},
    ]
    if planned:
        faults = [{**HANG, "until_s": 30}, {**MOVE, "at_s": 3, "until_s": 31}]
    results = run(tmp_path, defect, 15, faults, dns_ttl_s=0, max_unavailable_s=8)
    assert results.application.valid is (defect == "none"), results.application.why
    assert results.claims["availability"].valid is (defect == "none")
    assert ("connect timeout is missing" in results.application.why) == (defect != "none")


@pytest.mark.real
def test_attempts_hang_until_the_partition_heals(tmp_path):
    results = run(tmp_path, "none", 7, [HANG], max_unavailable_s=1)
    assert results.claims["availability"].valid is False
    assert results.claims["time-to-recover"].evidence["outages"][0]["recovered"]
    (history,) = {path.resolve() for path in tmp_path.rglob("history.jsonl")}
    assert '"code":"connecting"' in history.read_text()


@pytest.mark.parametrize(
    ("faults", "options", "message"),
    [
        ([], {"dns_ttl_s": 1, "target": "sentinel"}, "discover the primaries"),
        ([], {"dns_ttl_s": 1, "target": "cluster"}, "discover the primaries"),
        ([], {"dns_ttl_s": -1}, "between 0 and"),
        ([{**HANG, "fault": "partition-halves"}], {}, "use partition-client"),
    ],
)
def test_an_unsuitable_run_is_refused(tmp_path, faults, options, message):
    with pytest.raises(UsageError, match=message):
        run(tmp_path, "none", 1, faults, **options)


def test_other_systems_are_refused(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    assert "needs Linux" in private_hosts.why_unavailable()
    assert not can_hang.__wrapped__()
