"""Applications stay on the links of the harness, wherever servers that run already send them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from harness.application.recording import frames
from harness.environments.naming import Names
from harness.environments.protocol import ServesApplications
from harness.spec import Spec
from tests.conftest import server
from tests.environments.test_recorded import ClientOf, encoded, of_cluster, of_sentinel, recorded
from tests.support import external_servers
from tests.support.external_servers import addresses

PUBLIC = ("127.0.0.1", 7)


def text(said: bytes) -> bytes:
    return b"$%d\r\n%s\r\n" % (len(said), said)


def message(channel: bytes, said: bytes) -> bytes:
    return b">3\r\n" + text(b"message") + text(channel) + text(said)


@pytest.fixture
def names() -> Names:
    made = Names()
    made.add("n1", ["10.0.0.1", "db1"], 6379, PUBLIC)
    made.add("n2", ["10.0.0.2", "::2"], 6380, ("127.0.0.1", 8))
    return made


@pytest.mark.parametrize(
    ("reply", "becomes"),
    [
        (b"-MOVED 12 10.0.0.2:6380\r\n", b"-MOVED 12 127.0.0.1:8\r\n"),
        (b"-ASK 12 ::2:6380\r\n", b"-ASK 12 127.0.0.1:8\r\n"),
        (b"-MOVED 12 :6379\r\n", b"-MOVED 12 127.0.0.1:7\r\n"),
        (b"-MOVED 12 10.0.0.2:63801\r\n", b"-MOVED 12 10.0.0.2:63801\r\n"),
        (b"-ERR no 10.0.0.2:6380\r\n", b"-ERR no 10.0.0.2:6380\r\n"),
        (  # CLUSTER SLOTS, also of a node that does not know its own host
            b"*1\r\n*4\r\n:0\r\n:9\r\n*3\r\n$-1\r\n:6379\r\n$1\r\na\r\n*3\r\n$3\r\ndb1\r\n:6379\r\n$1\r\nb\r\n",
            b"*1\r\n*4\r\n:0\r\n:9\r\n*3\r\n$9\r\n127.0.0.1\r\n:7\r\n$1\r\na\r\n"
            b"*3\r\n$9\r\n127.0.0.1\r\n:7\r\n$1\r\nb\r\n",
        ),
        (  # of CLUSTER SHARDS
            b"%3\r\n$4\r\nport\r\n:6380\r\n$2\r\nip\r\n$8\r\n10.0.0.2\r\n$8\r\nendpoint\r\n$8\r\n10.0.0.2\r\n",
            b"%3\r\n$4\r\nport\r\n:8\r\n$2\r\nip\r\n$9\r\n127.0.0.1\r\n$8\r\nendpoint\r\n$9\r\n127.0.0.1\r\n",
        ),
        (  # of CLUSTER NODES and INFO
            text(b"a 10.0.0.2:6380@16380 master\nb :6379@16379 myself\n"),
            text(b"a 127.0.0.1:8@16380 master\nb 127.0.0.1:7@16379 myself\n"),
        ),
        (
            text(b"master_host:db1\r\nmaster_port:6379\r\nslave0:ip=10.0.0.2,port=6380,lag=0\r\n"),
            text(b"master_host:127.0.0.1\r\nmaster_port:7\r\nslave0:ip=127.0.0.1,port=8,lag=0\r\n"),
        ),
        (  # of ROLE and SENTINEL
            b"*3\r\n$5\r\nslave\r\n$8\r\n10.0.0.1\r\n:6379\r\n",
            b"*3\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:7\r\n",
        ),
        (
            b"*4\r\n$2\r\nip\r\n$8\r\n10.0.0.1\r\n$4\r\nport\r\n$4\r\n6379\r\n",
            b"*4\r\n$2\r\nip\r\n$9\r\n127.0.0.1\r\n$4\r\nport\r\n$1\r\n7\r\n",
        ),
        (
            message(b"+switch-master", b"m 10.0.0.1 6379 10.0.0.2 6380"),
            message(b"+switch-master", b"m 127.0.0.1 7 127.0.0.1 8"),
        ),
        (  # a message of an application
            message(b"news", b"10.0.0.1 6379"), message(b"news", b"10.0.0.1 6379"),
        ),
    ],
)  # fmt: skip
def test_addresses_in_replies_become_public(names: Names, reply: bytes, becomes: bytes) -> None:
    assert names.renamed("n1", reply) == becomes


@pytest.mark.real
@pytest.mark.parametrize(
    ("servers", "target", "client_of"),
    [
        (external_servers.cluster, "cluster", of_cluster),
        (external_servers.sentinels, "sentinel", of_sentinel),
    ],
    ids=["cluster", "sentinel"],
)
@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_servers_that_run_already_send_applications_to_recorded_links(
    tmp_path: Path,
    servers: Callable,
    target: str,
    client_of: ClientOf,
    tls: bool,
) -> None:
    names = "abcdefgh"

    async def application(env: ServesApplications) -> None:
        async with client_of(env) as client:
            for name in names:
                await client.set(name, "1")
            assert await client.get("a") == b"1"

    files = {"tls_ca": str(tmp_path / "cert.pem"), "tls_cert": str(tmp_path / "client.pem")}
    with servers(tmp_path, server("redis-7.0"), tls=tls) as ports:
        spec = Spec(target=target, addresses=addresses(ports), tls=tls, **(files if tls else {}))
        got = recorded(tmp_path, spec, application)
    requests = dict.fromkeys(frame.data for frame in got if frame.kind == frames.REQUEST)
    assert [each for each in requests if b"SET\r\n" in each] == [
        encoded("SET", name, "1") for name in names
    ]
