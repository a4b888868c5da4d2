"""The recording proxy brackets writes with position probes, which the application cannot see."""

import contextlib
import os
import random
import re
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness.native._core import Traffic
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.reply_matching import Exchange, ReplyMatcher
from harness.redis.resp import pack, unpack
from tests.support.conditions import wait_until
from tests.support.environments.proxied_socket import (
    FULL_PROBE,
    SHORT_PROBE,
    proxied,
    receive_all,
    settle,
)
from tests.support.exploration import seeds
from tests.support.live_redis import Redis, redis_server

OK, QUEUED, POSITION = "+OK\r\n", "+QUEUED\r\n", "$1\r\np\r\n"
PROBE_NAMES = re.compile(r"<\w+>;")


class Wire:
    """Both ends of a connection with probes. Requests end in `;`; probes are in angle brackets."""

    def __init__(self, traffic: Traffic, client: socket.socket, server: socket.socket) -> None:
        self.traffic, self.client, self.server = traffic, client, server

    def request(self, requests: str) -> str:
        """Send one chunk from the client, and return what the server receives."""
        received = self._relay(self.client, requests.replace(";", "\r\n"), self.server)
        received = received.replace(FULL_PROBE.decode(), "<full>;")
        received = received.replace(SHORT_PROBE.decode(), "<p>;")
        return re.sub(r"\*1\r\n\$\d+\r\n", "", received).replace("\r\n", ";")

    def reply(self, *replies: str) -> str:
        """Send one chunk from the server, and return what the client receives."""
        return self._relay(self.server, "".join(replies), self.client)

    def _relay(self, sender: socket.socket, data: str, receiver: socket.socket) -> str:
        sender.sendall(data.encode())
        settle(self.traffic)
        receiver.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            return receiver.recv(1 << 16).decode()
        return ""


@pytest.fixture
def wire(tmp_path: Path) -> Iterator[Wire]:
    server, other = socket.socketpair()
    with server, proxied(tmp_path / "traffic", other, probes=True) as (traffic, client):
        yield Wire(traffic, client, server)


def recorded(wire: Wire, folder: Path) -> list[frames.Frame]:
    settle(wire.traffic)
    wire.traffic.end_recording()
    return list(frames.read(folder / "traffic"))


@pytest.mark.parametrize(
    "chunks",
    [
        "AUTH x;PING;<full>;GET a;GET b;|GET c;WAIT 1 0;",
        "<full>;SET a 1;GET a;DEL a;GET a;<p>;|GET a;<p>;SET a 1;<p>;WAIT 1 0;",
        "<full>;SET a 1;<p>;EVAL x 0;<p>;FCALL f 0;<p>;NEW.WRITE;<p>;BLPOP a 0;<p>;DEL a;<p>;",
        "<full>;SET a 1;<p>;XREAD BLOCK 0;<p>;SET a 1;<p>;EVAL_RO x 0;<p>;SET a 1;<p>;QUIT;",
        "<full>;WATCH a;|GET a;|<p>;MULTI;|SET a 1;|EXEC;<p>;MULTI;SET a 1;EXEC;<p>;GET a;",
        "<full>;MULTI;SET a 1;DISCARD;GET a;<p>;MULTI;SET a 1;RESET;<p>;SET a 1;<p>;",
        "<full>;ASKING;|SET a 1;<p>;SET b 1;<p>;ASKING;MULTI;SET a 1;EXEC;<p>;",
        "<full>;CLIENT CACHING yes;CLIENT ID;|GETDEL a;<p>;",
        "<full>;CLIENT REPLY SKIP;|SET a 1;<p>;",
    ],
)
def test_placement(wire: Wire, chunks: str) -> None:
    for expected in chunks.split("|"):
        assert wire.request(PROBE_NAMES.sub("", expected)) == expected


@pytest.mark.parametrize(
    "chunks",
    [
        "<full>;BLPOP a 0;WAIT 1 0;<p>;|<p>;BLPOP a 0;|WAITAOF 0 1 0;<p>;",
        "<full>;SET a 1;<p>;WAIT 1 0;|<p>;BLMOVE a b LEFT LEFT 0;|WAIT 1 0;<p>;",
        "<full>;BLPOP a 0;<p>;|<p>;BLPOP a 0;<p>;|WAIT 1 0;|<p>;BLPOP a 0;|<p>;GET a;",
    ],
)
def test_no_probe_separates_a_blocking_write_from_its_wait(wire: Wire, chunks: str) -> None:
    test_placement(wire, chunks)


@pytest.mark.parametrize(("reply", "probe"), [("*-1\r\n", ""), ("$1\r\nx\r\n", "<p>;")])
def test_a_consumer_that_does_not_wait_is_probed_at_once(
    wire: Wire, reply: str, probe: str
) -> None:
    assert wire.request("WAIT 1 0;BRPOPLPUSH a b 1;") == "WAIT 1 0;<full>;BRPOPLPUSH a b 1;"
    wire.reply(":1\r\n", POSITION, reply)
    assert wire.request("BRPOPLPUSH a b 1;") == f"<p>;BRPOPLPUSH a b 1;{probe}"


def test_large_messages_keep_their_place(wire: Wire, tmp_path: Path) -> None:
    value = random.Random(0).randbytes(3 << 20)
    requests = [pack([b"SET", b"a", value]), pack([b"GET", b"a"])]
    replies = [OK.encode(), b"$%d\r\n%b\r\n" % (len(value), value)]

    def relay(sender: socket.socket, data: bytes, receiver: socket.socket, expected: bytes) -> None:
        sender.settimeout(10)
        receiver.settimeout(10)
        with ThreadPoolExecutor(1) as pool, receiver.makefile("rb") as stream:
            pool.submit(sender.sendall, data)
            assert stream.read(len(expected)) == expected

    relay(wire.client, requests[0], wire.server, FULL_PROBE + requests[0] + SHORT_PROBE)
    wire.client.sendall(requests[1] + b"DEL a\r\n")
    settle(wire.traffic)
    position = POSITION.encode()
    sent = position + replies[0] + position + replies[1] + position
    relay(wire.server, sent, wire.client, b"".join(replies))
    stored = recorded(wire, tmp_path)
    assert [each.data for each in stored if each.kind == frames.REQUEST][:2] == requests
    assert [each.data for each in stored if each.kind == frames.REPLY] == replies


def test_a_stalled_disk_does_not_stall_the_proxy(tmp_path: Path) -> None:
    os.mkfifo(disk := tmp_path / "traffic")
    request, (server, other) = pack([b"SET", b"a", b"x" * (1 << 20)]), socket.socketpair()
    server.settimeout(10)
    reader = os.open(disk, os.O_RDONLY | os.O_NONBLOCK)
    with server, proxied(disk, other) as (_, client), ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(client.sendall, request * 2)
            with server.makefile("rb") as stream:
                assert stream.read(2 * len(request)) == request * 2
        finally:
            os.close(reader)


def test_a_probe_never_splits_a_request(wire: Wire) -> None:
    assert wire.request("SET a 1;SET b") == "<full>;SET a 1;<p>;"
    assert wire.request(" 2;\x00") == "<p>;SET b 2;<p>;\x00"


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        ("error", "<full>;SET a 1;<p>;harness-fault-1-;<p>;SET b 1;<p>;"),
        ("drop-request", "<full>;SET a 1;<p>;harness-fault-1-;"),
        ("drop-reply", "<full>;SET a 1;DEL a;<p>;harness-fault-1-;"),
        ("delay", "<full>;SET a 1;<p>;<p>;DEL a;SET b 1;<p>;"),
    ],
)
def test_an_interval_ends_before_a_fault(wire: Wire, action: str, expected: str) -> None:
    rule = wire.traffic.add_rule(action, "", ["DEL", "INFO"], "", "LOADING", 0, 0, 1)
    assert wire.request("SET a 1;DEL a;SET b 1;") == expected
    assert wire.traffic.remove_rule(rule) == (1, 1)


@pytest.mark.parametrize(
    ("reply", "expected"),
    [
        (POSITION, "<p>;SET a 1;<p>;"),
        ("-NOAUTH Authentication required.\r\n", "<full>;SET a 1;<p>;"),
        ("-BUSY Redis is busy\r\n", "<full>;SET a 1;<p>;"),
        ("-NOPERM this user cannot run 'info'\r\n", "SET a 1;"),
        ("-ERR unknown command 'INFO'\r\n", "SET a 1;"),
    ],
)
def test_the_first_reply_decides_the_next_probe(
    wire: Wire, tmp_path: Path, reply: str, expected: str
) -> None:
    wire.request("GET a;")
    assert wire.reply(reply, OK) == OK
    assert wire.request("SET a 1;") == expected
    assert wire.traffic.heard() == (1, 2, 1)
    assert [(each.kind, each.data) for each in recorded(wire, tmp_path)[1:-1]] == [
        (frames.REQUEST, b"GET a\r\n"),
        (frames.POSITION, reply.encode()),
        (frames.REPLY, OK.encode()),
        (frames.DELIVERED, b"\1\0\0\0"),
        (frames.REQUEST, b"SET a 1\r\n"),
    ]


def test_a_suppressed_full_probe_is_repeated(wire: Wire) -> None:
    wire.request("CLIENT REPLY OFF;GET a;CLIENT REPLY ON;")
    assert wire.reply(OK) == OK
    assert wire.request("GET a;") == "<full>;GET a;"


def test_a_suppressed_full_probe_is_repeated_in_a_pipeline(wire: Wire) -> None:
    wire.request("CLIENT REPLY OFF;GET a;CLIENT REPLY ON;SET a 1;")
    assert wire.reply(OK, POSITION) == OK
    assert wire.request("GET a;") == "<full>;GET a;"


def test_a_refused_connection_gets_its_error(wire: Wire) -> None:
    wire.request("GET a;")
    error = "-ERR max number of clients reached\r\n"
    assert wire.reply(error) == error


def test_probing_continues_after_a_refused_multi(wire: Wire) -> None:
    wire.request("MULTI;")
    wire.reply(POSITION, "-NOPERM\r\n")
    assert wire.request("SET a 1;") == "<p>;SET a 1;<p>;"


def test_queued_probes_are_hidden(wire: Wire) -> None:
    assert wire.request("MULTI;DISCARD;SET a 1;EXEC;").endswith("<p>;SET a 1;<p>;EXEC;<p>;")
    refused = OK + "-NOPERM\r\n"
    received = wire.reply(POSITION, refused, QUEUED * 3, "*3\r\n", POSITION, OK, POSITION * 2)
    assert received == f"{refused}{QUEUED}*1\r\n{OK}"


@pytest.mark.parametrize("closing", ["server", "client server", "client", ""])
def test_only_the_servers_own_close_is_recorded(wire: Wire, tmp_path: Path, closing: str) -> None:
    for side in closing.split():
        getattr(wire, side).close()
        settle(wire.traffic)
    kinds = [each.kind for each in recorded(wire, tmp_path)]
    assert kinds.count(frames.SERVER_CLOSED) == ("server" in closing)


# Each `#` becomes a unique value, which identifies the write in the replication stream.
LIVE_STEPS = (
    "SET a #|SET a #|RPUSH l #|GET a|LLEN l|BLMOVE l l LEFT RIGHT 0.001|WAIT 0 0|PING|NEW.WRITE|"
    "EVAL redis.call('set','a',ARGV[1]) 0 #|WATCH a|ASKING|HELLO 2|HELLO 3|RESET|SELECT 1|"
    "MULTI;SET a #;GET a;EXEC|MULTI;SET a #;DISCARD|MULTI;FAIL;SET a #;EXEC|EXEC|FAIL|"
    "MULTI;DISCARD x;SET a #;EXEC|CLIENT REPLY SKIP;SET a #|CLIENT REPLY SKIP;GET a|"
    "CLIENT REPLY OFF;SET a #;CLIENT REPLY ON|SUBSCRIBE c;SET a #;PUBLISH c x;UNSUBSCRIBE|"
    "HELLO 3;CLIENT TRACKING on OPTIN;CLIENT CACHING yes;GET a;SET a #"
)


def run_live(port: int, recording: Path, requests: list[str], seed: int, probes: bool) -> str:
    with contextlib.closing(Redis(port)) as admin:
        admin.call("FLUSHALL")
    rng, data = random.Random(seed), b"".join(pack(x.encode().split()) for x in requests)
    server = socket.create_connection(("127.0.0.1", port))
    with proxied(recording, server, probes) as (traffic, client):
        traffic.add_rule("error", "", ["FAIL"], "", "LOADING injected", 0, 0, 1)
        while data:
            data = data[client.send(data[: rng.randint(1, rng.choice((30, 1000)))]) :]
            settle(traffic)
        return re.sub(r"id\r\n:\d+", "id", receive_all(client))  # HELLO reports the client's id


def acknowledged_writes(recording: Path) -> Iterator[tuple[bytes, int, int]]:
    """Yield the unique value of each write that has a reply, and the offsets around that reply."""
    exchanges: list[Exchange] = []
    matcher, offset, pending = ReplyMatcher(exchanges.append), -1, []
    requests, matched = [], 0
    for frame in frames.read(recording):
        if frame.kind == frames.REQUEST:
            requests.append(unpack(frame.data))
            matcher.on_request(requests[-1], frame.time, 0)
        elif frame.kind == frames.REPLY:
            matcher.on_reply(frame.data, frame.time)
            for request, exchange in zip(requests[matched:], exchanges[matched:], strict=False):
                if exchange.reply and request[-1].startswith(b"value-"):
                    pending.append(request[-1])
            matched = len(exchanges)
        elif frame.kind == frames.POSITION and frame.data[:1] != b"-":
            found = re.search(rb"master_repl_offset:(\d+)", frame.data)
            after = int(found[1]) if found else offset  # an unchanged line is not stored
            yield from ((value, offset, after) for value in pending)
            offset, pending = after, []
    yield from ((value, offset, -1) for value in pending)


@pytest.mark.real
@pytest.mark.parametrize("version", ["redis-7.0", "valkey-9.1"])
def test_probes_bracket_writes_and_change_no_reply(tmp_path: Path, version: str) -> None:
    options = ("--repl-diskless-sync", "no", "--hz", "500")  # timeouts expire on a tick
    recording, checked = tmp_path / "traffic", 0
    with (
        redis_server(tmp_path, *options, version=version) as port,
        contextlib.closing(Redis(port)) as replica,
    ):
        # The replication stream shows the true offset of each write.
        replica.send("PSYNC", "?", "-1")
        lines = filter(bytes.strip, iter(replica.line, b""))
        offset = int(next(lines).split()[2])
        replica.skip(int(next(lines)[1:]))
        choices = LIVE_STEPS.split("|")
        for seed in seeds(40):
            steps = ";".join(random.Random(seed).choices(choices, k=15)).split(";")
            requests = [each.replace("#", f"value-{at}") for at, each in enumerate(steps)]
            requests += ["RESET", "SET a end", "QUIT"]
            replies = []
            for probes in False, True:
                replies.append(run_live(port, recording, requests, seed, probes))
                ends = {}
                while b"end" not in ends:
                    command = replica.read()
                    offset += len(command)
                    ends[unpack(command)[-1]] = offset
            assert replies[0] == replies[1], requests
            for value, before, after in acknowledged_writes(recording):
                if value in ends:
                    assert 0 <= before < ends[value] <= after, (value, requests)
                    checked += 1
    assert checked > 40


@pytest.mark.real
@pytest.mark.parametrize("blocks", [False, True])
def test_probes_do_not_hide_that_wait_ignores_a_blocked_write(tmp_path: Path, blocks: bool) -> None:
    """Redis counts a replica that lacks the pop, but only if BLPOP had to wait."""
    options = "--repl-diskless-sync", "no", "--repl-ping-replica-period", "3600"
    with (
        redis_server(tmp_path, *options, version="redis-7.0") as port,
        contextlib.closing(Redis(port)) as replica,
        contextlib.closing(Redis(port)) as admin,
        proxied(tmp_path / "traffic", socket.create_connection(("127.0.0.1", port)), True) as ends,
        ends[1].makefile("rb") as replies,
    ):
        client = ends[1]
        replica.send("PSYNC", "?", "-1")
        wait_until(lambda: b"state=online" in admin.call("INFO", "replication"))
        client.sendall(b"WAIT 0 0\r\n")
        replies.readline()
        if not blocks:
            admin.call("RPUSH", "q", "a")
        offset = re.findall(rb"master_repl_offset:(\d+)", admin.call("INFO", "replication"))[0]
        replica.send("REPLCONF", "ACK", offset.decode())
        client.sendall(b"BLPOP q 0\r\n")
        if blocks:
            wait_until(lambda: b"blocked_clients:1" in admin.call("INFO", "clients"))
            admin.call("RPUSH", "q", "a")
        assert [replies.readline() for _ in range(5)][-1] == b"a\r\n"
        client.sendall(b"WAIT 1 200\r\n")
        assert replies.readline() == b":%d\r\n" % blocks
