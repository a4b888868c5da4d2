"""Each command is matched to its own reply, despite push messages and suppressed replies."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.redis.resp import pack, unpack
from tests.plugins.applications.recording.recording_builder import Tape, bulk
from tests.support.exploration import amount

PUSH = b">2\r\n$10\r\ninvalidate\r\n*-1\r\n"
MESSAGE = b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"


def subscription_confirmation(kind, channel, count):
    return b"*3\r\n" + bulk(kind) + bulk(channel) + b":%d\r\n" % count


class Server:
    """Generates the commands of a connection and the replies of a correct server.

    Attributes:
        reads: The expected reply to each GET, or None if CLIENT REPLY suppresses it.
        exchanges: The commands in order, each with the messages that the server then sends.
    """

    def __init__(self):
        self.reads = []
        self.exchanges = []  # (command, replies); the command is None for a push message

    def get(self, suppressed=False):
        text = b"%d" % len(self.reads)
        self.reads.append(None if suppressed else text.decode())
        self.exchanges.append((f"GET {text.decode()}", [] if suppressed else [bulk(text)]))

    def add_step(self, step):
        """Append the commands and replies of a named exchange, such as "skip" or "channels"."""
        match step:
            case "skip":
                self.exchanges.append(("CLIENT REPLY SKIP", []))
                self.get(suppressed=True)
            case "off":
                self.exchanges.append(("CLIENT REPLY OFF", []))
                self.get(suppressed=True)
                self.get(suppressed=True)
                self.exchanges.append(("CLIENT REPLY ON", [b"+OK\r\n"]))
            case "channels":
                one, two = (
                    subscription_confirmation(b"subscribe", b"c", 1),
                    subscription_confirmation(b"subscribe", b"d", 2),
                )
                self.exchanges.append(("SUBSCRIBE c d", [one, two, MESSAGE]))
                unsubscribed = [
                    subscription_confirmation(b"unsubscribe", b"d", 1),
                    subscription_confirmation(b"unsubscribe", b"c", 0),
                ]
                self.exchanges.append(("UNSUBSCRIBE", [MESSAGE, *unsubscribed]))
            case "nothing left":
                self.exchanges.append(
                    ("PUNSUBSCRIBE", [subscription_confirmation(b"punsubscribe", b"", 0)])
                )
            case "refused":
                self.exchanges.append(("SUBSCRIBE c", [b"-NOPERM no\r\n"]))
            case "push":
                self.exchanges.append((None, [PUSH]))
            case _:
                self.get()


STEPS = st.sampled_from(
    ("read", "read", "skip", "off", "channels", "nothing left", "refused", "push")
)


@pytest.mark.slow
@settings(max_examples=amount(60))
@given(st.lists(STEPS, max_size=12), st.data())
def test_unsolicited_messages_do_not_shift_replies(tmp_path_factory, steps, data):
    tape, server = Tape(tmp_path_factory.mktemp("recording") / "traffic.bin"), Server()
    tape.open()
    for step in steps:
        server.add_step(step)
    ahead = data.draw(st.integers(0, 5))  # commands in a pipeline
    waiting = []
    for command, replies in server.exchanges:
        if command is not None:
            tape.request(command)
        waiting.append(replies)
        if len(waiting) > ahead:
            for reply in waiting.pop(0):
                tape.reply(reply)
    for reply in (each for replies in waiting for each in replies):
        tape.reply(reply)
    tape.close()
    recording = tape.recording()
    assert recording.seen.lost == {}
    assert [(arguments[1], reply) for _, _, _, arguments, reply in tape.pairs()] == [
        (str(number), reply) for number, reply in enumerate(server.reads)
    ]


def test_a_request_may_have_any_number_of_arguments():
    """If a large request were dropped, later replies would be matched to the wrong commands."""
    arguments = (b"RPUSH", b"l", *[b""] * 70_000)
    assert unpack(pack(arguments)) == arguments
