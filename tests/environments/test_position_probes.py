"""The recording proxy brackets writes with position probes, which the application cannot see."""

from __future__ import annotations

import contextlib
import random
import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.native._core import Traffic
from harness.redis.application.recording import frames
from harness.redis.application.recording.reply_matching import Exchange, ReplyMatcher
from harness.redis.resp import pack, unpack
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
