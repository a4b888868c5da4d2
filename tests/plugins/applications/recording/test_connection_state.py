"""Connection state follows the server's replies, also where the server refuses a command."""

import socket

import pytest

from harness.plugins.applications.recording.reply_matching import ReplyMatcher
from harness.plugins.applications.recording.sessions import Session, Watch
from harness.redis.resp import decode, pack
from harness.topology import slot_of
from tests.plugins.applications.recording.recording_builder import bulk
from tests.plugins.applications.recording.relay import _find_reply_end
from tests.support.exploration import amount, random_for
from tests.support.live_redis import redis_server

OK, QUEUED, ONE = b"+OK\r\n", b"+QUEUED\r\n", b":1\r\n"
NO_DATABASE = b"-ERR DB index is out of range\r\n"
MESSAGE = pack([b"message", b"c", b"m"])
MOVED = b"-MOVED %d 127.0.0.1:1\r\n" % slot_of("c")


def subscription_confirmation(kind, channel=b"c", count=1, type=b"*"):
    """Return the RESP message that confirms a subscription or an unsubscription."""
    name = b"$-1\r\n" if channel is None else bulk(channel)
    return type + b"3\r\n" + bulk(kind) + name + b":%d\r\n" % count


class MatchedPipeline:
    """The result of matching a pipeline ("GET a; GET b") to the replies of the server.

    Attributes:
        commands: (database, command, reply) of each command, including those in transactions.
        lost: The reason why replies could no longer be matched to commands, or None.
    """

    def __init__(self, pipeline, replies):
        self.commands = []
        self.session = Session(1, "n1", self)
        matcher = ReplyMatcher(self.session.process_exchange)
        for line in pipeline.split("; "):
            matcher.on_request(tuple(line.encode().split()), 0, 0)
        for reply in replies:
            matcher.on_reply(reply, 1)
        matcher.on_close()
        self.lost = matcher.lost

    def command(self, session, exchange):
        self.commands.append((session.database, b" ".join(exchange.words).decode(), exchange.reply))

    def watch(self, session, exchange):
        return Watch("1", ())

    def transaction(self, session, exchange, commands, watches):
        self.commands += [
            (each.database, b" ".join(each.words).decode(), None) for each in commands
        ]


@pytest.mark.parametrize(
    ("result", "databases"),
    [
        (b"*4\r\n" + OK + ONE + OK + ONE, [1, 99, 99]),
        (b"*4\r\n" + OK + ONE + NO_DATABASE + ONE, [1, 1, 1]),
        (b"*4\r\n" + NO_DATABASE + ONE + NO_DATABASE + ONE, [0, 0, 0]),
        (b"*-1\r\n", [0, 0, 0]),
        (b"_\r\n", [0, 0, 0]),
        (b"-EXECABORT no\r\n", [0, 0, 0]),
    ],
)
def test_select_in_a_transaction_counts_only_if_it_succeeded(result, databases):
    pipeline = "MULTI; SELECT 1; INCR a; SELECT 99; INCR a; EXEC; INCR a"
    matched = MatchedPipeline(pipeline, [OK, *[QUEUED] * 4, result, ONE])
    assert [db for db, command, _ in matched.commands if command == "INCR a"] == databases


def test_readonly_takes_effect_in_a_transaction():
    assert MatchedPipeline("MULTI; READONLY; EXEC", [OK, QUEUED, b"*1\r\n" + OK]).session.readonly


SUBSCRIBED, PUSHED = (
    subscription_confirmation(b"subscribe"),
    subscription_confirmation(b"subscribe", type=b">"),
)
SHARDED, UNSHARDED = (
    subscription_confirmation(b"ssubscribe"),
    subscription_confirmation(b"sunsubscribe", count=0),
)
HELLO_3, PONG = b"%0\r\n", pack([b"pong", b""])


@pytest.mark.parametrize(
    ("pipeline", "replies"),
    [
        ("CLIENT REPLY OFF; LAST", [b"-NOPERM no\r\n", ONE]),
        ("CLIENT REPLY SKIP; GET a; LAST", [b"-NOPERM to run 'client|reply'\r\n", OK, ONE]),
        ("CLIENT REPLY SKIP; GET a; LAST", [b"-WRONGTYPE no\r\n"]),
        ("CLIENT REPLY NEVER; LAST", [b"-ERR syntax error\r\n", ONE]),
        ("CLIENT REPLY SKIP; RESET; LAST", [ONE]),
        ("CLIENT REPLY OFF; CLIENT REPLY SKIP; GET a; GET a; RESET; LAST", [b"+RESET\r\n", ONE]),
        ("MULTI; CLIENT REPLY OFF; EXEC; LAST", [OK, b"-ERR no\r\n", b"-EXECABORT\r\n", ONE]),
        ("MONITOR; MONITOR; LAST", [OK, b'+1.5 [0 lua] "get"\r\n', ONE]),
        ("MONITOR; LAST", [b"-NOPERM no\r\n", b"+1.5 [\r\n"]),
        # Ordinary replies that look like push messages.
        ("LAST", [MESSAGE]),
        ("LAST", [SUBSCRIBED]),
        ("HELLO 3; SUBSCRIBE c; LAST", [HELLO_3, PUSHED, MESSAGE]),
        ("SUBSCRIBE c; RESET; LAST", [SUBSCRIBED, MESSAGE, b"+RESET\r\n", MESSAGE]),
        # Push messages that look like ordinary replies.
        ("HELLO 3; SUBSCRIBE c; LAST", [b"-NOPROTO no\r\n", SUBSCRIBED, MESSAGE, PONG]),
        ("HELLO 3; SUBSCRIBE c; HELLO 2; LAST", [HELLO_3, PUSHED, b"*0\r\n", MESSAGE, PONG]),
        ("SUBSCRIBE c; RESET x; LAST", [SUBSCRIBED, b"-ERR arity\r\n", MESSAGE, PONG]),
        ("MULTI; GET a; SUBSCRIBE c; EXEC; LAST",
         [OK, QUEUED, b">1\r\n+x\r\n", QUEUED, b"*2\r\n" + ONE + SUBSCRIBED, MESSAGE, PONG]),
        # The channel's slot migrates, so the server sends an unsolicited `sunsubscribe`.
        ("SSUBSCRIBE c; LAST", [SHARDED, UNSHARDED, ONE]),
        ("SSUBSCRIBE c; SSUBSCRIBE d; LAST",
         [SHARDED, UNSHARDED, subscription_confirmation(b"ssubscribe", b"d"), PONG]),
        ("SSUBSCRIBE c; SUNSUBSCRIBE c; LAST", [SHARDED, UNSHARDED, MOVED, ONE]),
        ("SSUBSCRIBE c; SUNSUBSCRIBE c; GET c; LAST", [SHARDED, UNSHARDED, MOVED, MOVED, ONE]),
        ("SSUBSCRIBE c; SUNSUBSCRIBE c; GET c; LAST", [SHARDED, UNSHARDED, MOVED, ONE]),
        ("SSUBSCRIBE c; SUNSUBSCRIBE; LAST",
         [SHARDED, UNSHARDED, subscription_confirmation(b"sunsubscribe", None, 0), ONE]),
    ],
)  # fmt: skip
def test_the_last_command_gets_the_last_reply(pipeline, replies):
    matched = MatchedPipeline(pipeline, replies)
    assert (matched.lost, matched.commands[-1]) == (None, (0, "LAST", replies[-1]))


@pytest.mark.parametrize(
    ("pipeline", "replies"),
    [
        ("CLIENT REPLY SKIP; SELECT 99; GET a", [ONE]),
        ("CLIENT REPLY SKIP; GET a; GET a", [b"-BUSY script\r\n"]),
        ("MULTI; CLIENT REPLY OFF", [OK, QUEUED]),
        ("MULTI; SUBSCRIBE c d", [OK, QUEUED]),
    ],
)
def test_an_ambiguous_state_is_reported_and_not_guessed(pipeline, replies):
    assert MatchedPipeline(pipeline, replies).lost is not None


STEPS = (
    "CLIENT REPLY OFF", "CLIENT REPLY ON", "CLIENT REPLY ON", "CLIENT REPLY SKIP", "CLIENT REPLY X",
    "RESET", "RESET x", "HELLO 2", "HELLO 3", "HELLO 4", "SELECT 0", "SELECT 1", "SELECT 99",
    "MULTI", "EXEC", "EXEC", "DISCARD", "SUBSCRIBE c", "SUBSCRIBE c d", "UNSUBSCRIBE",
    "UNSUBSCRIBE c", "SSUBSCRIBE c", "SUNSUBSCRIBE", "SUNSUBSCRIBE c", "NOSUCH", "PING",
    *["CLIENT INFO", "ECHO"] * 5,
)  # fmt: skip


@pytest.mark.real
def test_tracked_state_matches_a_real_server_on_random_pipelines(tmp_path):
    """ECHO shows which command a reply belongs to, and CLIENT INFO the selected database."""
    rng, fully_matched, rounds = random_for("connection state"), 0, amount(500)
    with redis_server(tmp_path) as port:
        for _ in range(rounds):
            steps = rng.choices(STEPS, k=12)
            lines = [f"ECHO {n}" if step == "ECHO" else step for n, step in enumerate(steps)]
            lines += ["RESET", "RESET", "ECHO end", "QUIT"]
            with socket.create_connection(("127.0.0.1", port), 10) as client:
                client.sendall(b"".join(pack(line.encode().split()) for line in lines))
                with client.makefile("rb") as file:
                    data = file.read()
            replies, at = [], 0
            while (end := _find_reply_end(data, at)) is not None:
                replies.append(data[at:end])
                at = end
            matched = MatchedPipeline("; ".join(lines), replies)
            if matched.lost is not None:
                assert "unsolicited" not in matched.lost or "MULTI" in lines, lines
                continue
            fully_matched += 1
            assert matched.commands[-2] == (0, "ECHO end", bulk(b"end")), "; ".join(lines)
            for database, command, reply in matched.commands:
                if reply is None or reply[:1] == b"-":
                    continue
                if command.startswith("ECHO"):
                    assert decode(reply).decode() == command.split()[1], lines
                elif command == "CLIENT INFO":
                    assert b" db=%d " % database in reply, lines
    assert fully_matched > rounds // 2
