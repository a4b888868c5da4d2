"""The trace shows the commands of a segment, but no part of a password."""

import random

import pytest

from harness.simulation.segment_text import readable_start
from tests.support.exploration import seeds


def command(*words):
    return f"*{len(words)}\r\n{''.join(f'${len(w)}{CRLF}{w}{CRLF}' for w in words)}".encode()


CRLF = "\r\n"


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (command("SET", "k", "5"), "SET k 5"),
        (command("SET", "k", "long")[:-3], "SET k ..."),
        (b"+OK\r\n:2\r\n$-1\r\n", "OK 2 nil"),
        (b"\x00\x01binary", ""),
    ],
)
def test_a_segment_shows_its_whole_words(data, text):
    assert readable_start(data) == text


@pytest.mark.parametrize("seed", seeds(3, 50))
def test_no_segment_that_begins_a_command_shows_its_password(seed):
    password = f"Zq{random.Random(seed).getrandbits(60):x}"
    for words in (
        ["AUTH", password],
        ["HELLO", "3", "AUTH", "app", password],
        ["CONFIG", "SET", "masterauth", password],
        ["ACL", "SETUSER", "app", f">{password}"],
        ["MIGRATE", "h", "1", "k", "0", "9", "AUTH2", "app", password],
    ):
        data = command("PING") + command(*words)
        assert not any("Zq" in readable_start(data[:end]) for end in range(len(data) + 1))
