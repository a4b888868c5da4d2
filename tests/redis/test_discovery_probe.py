"""Discovery keeps the password from other servers, and still accepts Docker containers."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.environments.members import Identified, Listener, Member
from harness.inputs.credentials import Credentials
from harness.redis import discovery


@pytest.mark.slow
def test_a_sidecar_never_receives_the_password():
    member = Member(kind="pod", name="a", addresses=["127.0.0.1"])
    with socket.create_server(("127.0.0.1", 0)) as sidecar, ThreadPoolExecutor() as pool:
        route = sidecar.getsockname()
        found = pool.submit(
            discovery._probe, member, route[1], route, Credentials(password="sesame")
        )
        with sidecar.accept()[0] as connection:
            assert b"sesame" not in connection.recv(1000)
            connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            assert found.result() is None
        sidecar.setblocking(False)
        with pytest.raises(BlockingIOError):
            sidecar.accept()


def test_find_sorts_containers_into_nodes_monitors_and_others(monkeypatch):
    def identify(members, port, credentials):
        return Identified([Listener(members[0], port)], {"sentinel1": Listener(members[1], 26379)})

    monkeypatch.setattr(discovery, "identify", identify)
    monkeypatch.setattr(
        discovery, "as_member", lambda c: Member(kind="container", name=c, addresses=[], native=c)
    )
    found = discovery.find(["redis", "sentinel", "app"], 6379, Credentials())
    assert found == ([("redis", 6379)], {"sentinel1": ("sentinel", 26379)}, ["app"])


@pytest.mark.slow
def test_a_probe_that_times_out_is_repeated(monkeypatch):
    monkeypatch.setattr(discovery, "PROBE_TIMEOUT_S", 1.0)
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        server.settimeout(10)
        found = pool.submit(discovery._speaks_resp, server.getsockname(), Credentials())
        with server.accept()[0], server.accept()[0] as second:
            second.recv(1000)
            second.sendall(b"-NOAUTH Authentication required.\r\n")
            assert found.result()
