"""Tests that addresses in the replies of external servers are rewritten.

Redirections and topology replies must lead an application back to the harness' proxies, so that all
of its traffic is recorded.
"""

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness import pipeline
from harness.environments.protocol import ServesApplications
from harness.plugins.applications.proxy.redirections import AddressRewriter
from harness.plugins.applications.recording import frames
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import require_server_binary
from tests.support import external_servers
from tests.support.application.live_traffic import (
    ClientFactory,
    cluster_client,
    encode_command,
    record_application,
    sentinel_client,
)
from tests.support.exploration import soak
from tests.support.external_servers import addresses, send_command

PUBLIC = ("127.0.0.1", 7)


def bulk_string(payload: bytes) -> bytes:
    return b"$%d\r\n%s\r\n" % (len(payload), payload)


def pubsub_message(channel: bytes, payload: bytes) -> bytes:
    return b">3\r\n" + bulk_string(b"message") + bulk_string(channel) + bulk_string(payload)


@pytest.fixture
def names() -> AddressRewriter:
    rewriter = AddressRewriter()
    rewriter.add("n1", ["10.0.0.1", "db1"], 6379, PUBLIC)
    rewriter.add("n2", ["10.0.0.2", "::2"], 6380, ("127.0.0.1", 8))
    return rewriter


@pytest.mark.parametrize(
    ("reply", "becomes"),
    [
        (b"-MOVED 12 10.0.0.2:6380\r\n", b"-MOVED 12 127.0.0.1:8\r\n"),
        (b"-ASK 12 ::2:6380\r\n", b"-ASK 12 127.0.0.1:8\r\n"),
        (b"-MOVED 12 :6379\r\n", b"-MOVED 12 127.0.0.1:7\r\n"),
        (b"-MOVED 12 10.0.0.2:63801\r\n", b"-MOVED 12 10.0.0.2:63801\r\n"),
        (b"-REDIRECT db1:6379\r\n", b"-REDIRECT 127.0.0.1:7\r\n"),
        (  # host names in CLUSTER NODES
            bulk_string(b"a 10.0.0.1:6379@16379,db1 master\nb 10.0.0.2:6380@16380,,x=y slave\n"),
            bulk_string(b"a 127.0.0.1:7@16379,127.0.0.1 master\nb 127.0.0.1:8@16380,,x=y slave\n"),
        ),
        (  # a node's metadata in CLUSTER SLOTS
            b"*4\r\n$8\r\n10.0.0.1\r\n:6379\r\n$1\r\na\r\n%1\r\n$8\r\nhostname\r\n$3\r\ndb1\r\n",
            b"*4\r\n$9\r\n127.0.0.1\r\n:7\r\n$1\r\na\r\n%1\r\n$8\r\nhostname\r\n$9\r\n127.0.0.1\r\n",
        ),
        (b"-ERR no 10.0.0.2:6380\r\n", b"-ERR no 10.0.0.2:6380\r\n"),
        (  # CLUSTER SLOTS, including a node that does not know its own host
            b"*1\r\n*4\r\n:0\r\n:9\r\n*3\r\n$-1\r\n:6379\r\n$1\r\na\r\n*3\r\n$3\r\ndb1\r\n:6379\r\n$1\r\nb\r\n",
            b"*1\r\n*4\r\n:0\r\n:9\r\n*3\r\n$9\r\n127.0.0.1\r\n:7\r\n$1\r\na\r\n"
            b"*3\r\n$9\r\n127.0.0.1\r\n:7\r\n$1\r\nb\r\n",
        ),
        (  # CLUSTER SHARDS
            b"%3\r\n$4\r\nport\r\n:6380\r\n$2\r\nip\r\n$8\r\n10.0.0.2\r\n$8\r\nendpoint\r\n$8\r\n10.0.0.2\r\n",
            b"%3\r\n$4\r\nport\r\n:8\r\n$2\r\nip\r\n$9\r\n127.0.0.1\r\n$8\r\nendpoint\r\n$9\r\n127.0.0.1\r\n",
        ),
        (  # CLUSTER NODES and INFO
            bulk_string(b"a 10.0.0.2:6380@16380 master\nb :6379@16379 myself\n"),
            bulk_string(b"a 127.0.0.1:8@16380 master\nb 127.0.0.1:7@16379 myself\n"),
        ),
        (
            bulk_string(b"master_host:db1\r\nmaster_port:6379\r\nslave0:ip=10.0.0.2,port=6380,lag=0\r\n"),
            bulk_string(b"master_host:127.0.0.1\r\nmaster_port:7\r\nslave0:ip=127.0.0.1,port=8,lag=0\r\n"),
        ),
        (  # ROLE and SENTINEL
            b"*3\r\n$5\r\nslave\r\n$8\r\n10.0.0.1\r\n:6379\r\n",
            b"*3\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:7\r\n",
        ),
        (
            b"*4\r\n$2\r\nip\r\n$8\r\n10.0.0.1\r\n$4\r\nport\r\n$4\r\n6379\r\n",
            b"*4\r\n$2\r\nip\r\n$9\r\n127.0.0.1\r\n$4\r\nport\r\n$1\r\n7\r\n",
        ),
        (
            pubsub_message(b"+switch-master", b"m 10.0.0.1 6379 10.0.0.2 6380"),
            pubsub_message(b"+switch-master", b"m 127.0.0.1 7 127.0.0.1 8"),
        ),
        (  # an application's own message is not rewritten
            pubsub_message(b"news", b"10.0.0.1 6379"), pubsub_message(b"news", b"10.0.0.1 6379"),
        ),
    ],
)  # fmt: skip
def test_server_addresses_in_replies_are_rewritten_to_proxy_addresses(
    names: AddressRewriter, reply: bytes, becomes: bytes
) -> None:
    assert names.renamed("n1", reply) == becomes


@pytest.mark.real
@pytest.mark.parametrize(
    ("servers", "target", "client_of"),
    [
        (external_servers.cluster, "cluster", cluster_client),
        (external_servers.sentinels, "sentinel", sentinel_client),
    ],
    ids=["cluster", "sentinel"],
)
@pytest.mark.parametrize("tls", [soak(False), True], ids=["plain", "tls"])
def test_external_servers_redirect_applications_to_the_recording_proxies(
    tmp_path: Path,
    servers: Callable,
    target: str,
    client_of: ClientFactory,
    tls: bool,
) -> None:
    names = "abcdefgh"

    async def application(env: ServesApplications) -> None:
        async with client_of(env) as client:
            for name in names:
                await client.set(name, "1")
            assert await client.get("a") == b"1"

    files = {"tls_ca": str(tmp_path / "cert.pem"), "tls_cert": str(tmp_path / "client.pem")}
    with servers(tmp_path, require_server_binary("redis-7.0"), tls=tls) as ports:
        spec = Spec(target=target, addresses=addresses(ports), tls=tls, **(files if tls else {}))
        recorded_frames = record_application(tmp_path, spec, application)
    requests = dict.fromkeys(
        frame.data for frame in recorded_frames if frame.kind == frames.REQUEST
    )
    assert [each for each in requests if b"SET\r\n" in each] == [
        encode_command("SET", name, "1") for name in names
    ]


FOLLOWS_MOVED = """
import os, redis
first = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=10)
for port in {renamed_late}:
    redis.Redis("127.0.0.1", port).config_set("cluster-announce-hostname", "LOCALHOST")
first.set("b", 1)  # in the first shard
while True:
    try:
        first.set("a", 1)
    except redis.exceptions.MovedError as moved:
        if moved.host != "localhost" and (moved.host == "LOCALHOST" or not {renamed_late}):
            redis.Redis(moved.host, moved.port).set("a", 1)
            break
        assert {renamed_late}, "an announced host name was not rewritten"
"""


@contextlib.contextmanager
def cluster_with_host_names(folder: Path) -> Iterator[list[int]]:
    """Start two primaries that announce themselves as localhost; yield their ports."""
    with contextlib.closing(
        external_servers.Servers(folder, require_server_binary("redis-7.0"))
    ) as servers:
        ports = [servers.ports.take(), servers.ports.take()]
        for half, port in enumerate(ports):
            servers.start(
                port,
                "--cluster-enabled",
                "yes",
                "--cluster-announce-hostname",
                "localhost",
                "--cluster-preferred-endpoint-type",
                "hostname",
            )
            send_command(port, "CLUSTER", "SET-CONFIG-EPOCH", half + 1)
            send_command(port, "CLUSTER", "ADDSLOTSRANGE", 8192 * half, 8192 * half + 8191)
        send_command(ports[0], "CLUSTER", "MEET", "127.0.0.1", ports[1])

        def is_ready(port: int) -> bool:
            names = str(send_command(port, "CLUSTER", "SLOTS")).count("localhost")
            return names == 2 and "cluster_state:ok" in str(send_command(port, "CLUSTER", "INFO"))

        for port in ports:
            servers.wait(is_ready, port, "the cluster is not ready")
        yield ports


@pytest.mark.real
@pytest.mark.parametrize("late", [False, soak(True)], ids=["rewritten", "bypass-detected"])
def test_announced_host_names_are_rewritten_or_the_bypass_is_detected(
    tmp_path: Path, late: bool
) -> None:
    """A name that is announced only after the start is not rewritten, but its use is detected."""
    with cluster_with_host_names(tmp_path) as ports:
        program = tmp_path / "app.py"
        program.write_text(FOLLOWS_MOVED.format(renamed_late=ports if late else []))
        spec = Spec(
            target="cluster",
            addresses=addresses(ports[:1]),
            time_limit_s=60,
            application=f"{sys.executable} {program}",
            seed=1,
        )
        pipeline.execute(spec, folder := plan_run(tmp_path / "results", "names"))
        assert send_command(ports[1], "GET", "a") == "1"
    results = pipeline.judge(folder).results
    assert results.valid == ("unknown" if late else True)
    assert ("to LOCALHOST:" in str(results.claims)) is late
