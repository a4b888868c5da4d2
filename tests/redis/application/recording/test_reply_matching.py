"""Each command is matched to its own reply, despite push messages and suppressed replies."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from harness.redis.resp import pack, unpack
from tests.redis.application.recording.recording_builder import Tape, bulk
from tests.support.exploration import amount

PUSH = b">2\r\n$10\r\ninvalidate\r\n*-1\r\n"
MESSAGE = b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"


def subscription_confirmation(kind, channel, count):
    return b"*3\r\n" + bulk(kind) + bulk(channel) + b":%d\r\n" % count


class Server:
    """Generates the commands of a connection and the replies of a correct server.

    Attributes:
        reads: The expected reply to each GET, or None if CLIENT REPLY suppresses it.
        said: The commands in order, each with the messages that the server then sends.
    """

    def __init__(self):
        self.reads = []
        self.said = []  # (command, replies); the command is None for a push message

    def get(self, quiet=False):
        text = b"%d" % len(self.reads)
        self.reads.append(None if quiet else text.decode())
        self.said.append((f"GET {text.decode()}", [] if quiet else [bulk(text)]))

    def say(self, step):
        """Append the commands and replies of a named exchange, such as "skip" or "channels"."""
        match step:
            case "skip":
                self.said.append(("CLIENT REPLY SKIP", []))
                self.get(quiet=True)
            case "off":
                self.said.append(("CLIENT REPLY OFF", []))
                self.get(quiet=True)
                self.get(quiet=True)
                self.said.append(("CLIENT REPLY ON", [b"+OK\r\n"]))
            case "channels":
                one, two = (
                    subscription_confirmation(b"subscribe", b"c", 1),
                    subscription_confirmation(b"subscribe", b"d", 2),
                )
                self.said.append(("SUBSCRIBE c d", [one, two, MESSAGE]))
                unsubscribed = [
                    subscription_confirmation(b"unsubscribe", b"d", 1),
                    subscription_confirmation(b"unsubscribe", b"c", 0),
                ]
                self.said.append(("UNSUBSCRIBE", [MESSAGE, *unsubscribed]))
            case "nothing left":
                self.said.append(
                    ("PUNSUBSCRIBE", [subscription_confirmation(b"punsubscribe", b"", 0)])
                )
            case "refused":
                self.said.append(("SUBSCRIBE c", [b"-NOPERM no\r\n"]))
            case "push":
                self.said.append((None, [PUSH]))
            case _:
                self.get()


STEPS = st.sampled_from(
    ("read", "read", "skip", "off", "channels", "nothing left", "refused", "push")
)


@settings(max_examples=amount(60))
@given(st.lists(STEPS, max_size=12), st.data())
def test_replies_are_not_shifted_by_what_is_said_unasked(tmp_path_factory, steps, data):
    tape, server = Tape(tmp_path_factory.mktemp("said") / "traffic.bin"), Server()
    tape.open()
    for step in steps:
        server.say(step)
    ahead = data.draw(st.integers(0, 5))  # commands in a pipeline
    waiting = []
    for command, replies in server.said:
        if command is not None:
            tape.ask(command)
        waiting.append(replies)
        if len(waiting) > ahead:
            for reply in waiting.pop(0):
                tape.tell(reply)
    for reply in (each for replies in waiting for each in replies):
        tape.tell(reply)
    tape.close()
    recording = tape.recording()
    assert recording.seen.lost == {}
    assert [(words[1], reply) for _, _, _, words, reply in tape.pairs()] == [
        (str(number), reply) for number, reply in enumerate(server.reads)
    ]


def test_a_request_may_have_any_number_of_arguments():
    """If a large request were dropped, later replies would be matched to the wrong commands."""
    arguments = (b"RPUSH", b"l", *[b""] * 70_000)
    assert unpack(pack(arguments)) == arguments
