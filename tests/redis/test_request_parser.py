"""Split requests are parsed natively, with the same result as in Python alone."""

import random
from unittest import mock

import pytest

from harness.redis import resp
from harness.redis.resp import Command, RequestParser, pack
from tests.support.exploration import random_for

SET = pack([b"SET", b"key", b"value"])


def parse(data: bytes, read_bytes: int) -> list[tuple[list[Command], str | None, int, bool]]:
    """Return the commands and the parser's state after each read, up to the first error."""
    parser, states = RequestParser(), []
    for start in range(0, len(data), read_bytes):
        commands = parser.feed(data[start : start + read_bytes])
        states.append((commands, parser.error, parser.buffered, parser.begun))
        if parser.error is not None:
            break
    return states


def parse_nothing(data: bytes) -> tuple[list[Command], int]:
    return [], 0


def random_request(rng: random.Random) -> bytes:
    if rng.random() < 0.2:
        return rng.choice((b"PING\r\n", b"\r\n", b"*0\r\n", b"*-1\r\n", b"GET 'a b'\n"))
    arguments = rng.choices((b"", b"a", b"\r\n", b"x" * 70, SET), k=rng.choice((1, 3, 5, 20)))
    request = pack(arguments)
    if rng.random() < 0.1:  # the header announces one argument too many
        return pack([*arguments, b""]).removesuffix(b"$0\r\n\r\n")
    if rng.random() < 0.1:
        at = rng.randrange(len(request))
        return request[:at] + rng.choice((b"", b"0", b"*", b"$")) + request[at + 1 :]
    return request


def test_native_parsing_equals_python_parsing_at_any_split() -> None:
    rng = random_for("split requests")
    for _ in range(100):
        data = b"".join(random_request(rng) for _ in range(6))
        read_bytes = rng.randint(1, len(data))
        with mock.patch.object(resp, "whole_commands", parse_nothing):
            expected = parse(data, read_bytes)
        with mock.patch.object(resp, "_NATIVE_WINDOW_BYTES", rng.choice((40, 300, 65536))):
            assert parse(data, read_bytes) == expected, (data, read_bytes)


@pytest.mark.parametrize(
    ("data", "count"),
    [
        (SET * 10_000, 10_000),
        (b"PING\r\n" + SET * 10_000, 10_001),
        (pack([b"SET", b"key", bytes(150_000)]) + SET * 5000, 5001),
        (pack([b"SADD", *[b"member"] * 30_000]), 1),
    ],
    ids=["pipeline", "after an inline command", "after a large value", "many arguments"],
)
def test_python_parses_only_the_ends_of_each_read(data: bytes, count: int) -> None:
    with mock.patch.object(
        RequestParser, "_parse_next", autospec=True, side_effect=RequestParser._parse_next
    ) as python_step:
        reads = parse(data, 100_001)
    assert sum(len(commands) for commands, *_ in reads) == count
    assert python_step.call_count <= 20 * len(reads)
