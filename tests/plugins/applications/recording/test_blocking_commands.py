"""A command that blocks on several keys may be served from any of them.

If the command did not have to block, it must be served from the first non-empty key.
"""

import pytest

from tests.plugins.applications.recording.recording_builder import Tape, bulk
from tests.support.application.recordings import QUEUED, verdicts


def array(*each):
    return b"*%d\r\n" % len(each) + b"".join(each)


ENTRIES = array(array(bulk(b"1-1"), array(bulk(b"f"), bulk(b"v"))))
LISTS = "RPUSH {} x", "LLEN"
SETS = "ZADD {} 1 x", "ZCARD"
BLOCKING_COMMANDS = [
    ("BLPOP q r 0", LISTS, array(bulk(b"r"), bulk(b"x"))),
    ("BRPOP q p r 0", LISTS, array(bulk(b"r"), bulk(b"x"))),
    ("BLMPOP 0 2 q r LEFT", LISTS, array(bulk(b"r"), array(bulk(b"x")))),
    ("BZPOPMIN q r 0", SETS, array(bulk(b"r"), bulk(b"x"), bulk(b"1"))),
    ("BZPOPMAX q r 0", SETS, array(bulk(b"r"), bulk(b"x"), bulk(b"1"))),
    ("BZMPOP 0 2 q r MIN", SETS, array(bulk(b"r"), array(array(bulk(b"x"), bulk(b"1"))))),
    (
        "XREAD BLOCK 0 STREAMS q r 0 0",
        ("XADD {} 1-1 f v", "XLEN"),
        array(array(bulk(b"r"), ENTRIES)),
    ),
]


def write_both_keys(tape, write):
    """Record a transaction that writes key `r` and then key `q`."""
    tape.exchange("MULTI")
    tape.exchange(write.format("r"), QUEUED)
    tape.exchange(write.format("q"), QUEUED)
    done = bulk(b"1-1") if write.startswith("XADD") else b":1\r\n"
    tape.exchange("EXEC", array(done, done))


@pytest.mark.parametrize(
    ("line", "kind", "reply"), BLOCKING_COMMANDS, ids=lambda each: str(each)[:9]
)
@pytest.mark.parametrize("waited", [True, False])
def test_only_a_blocked_client_may_be_served_from_any_key(tmp_path, line, kind, reply, waited):
    write, count = kind
    tape = Tape(tmp_path / "traffic.bin")
    tape.open(1)
    tape.open(2)
    if waited:
        tape.request(line, 2)
    write_both_keys(tape, write)
    if not waited:
        tape.request(line, 2)
    tape.reply(reply, 2)
    tape.exchange(f"{count} q", b":1\r\n")
    tape.exchange(f"{count} r", b":1\r\n" if count == "XLEN" else b":0\r\n")
    assert (False not in verdicts(tape).values()) is waited


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "kind", "reply"), BLOCKING_COMMANDS[:-1], ids=lambda each: str(each)[:9]
)
@pytest.mark.parametrize(
    ("left", "valid"), [((1, 1), True), ((1, 0), True), ((0, 1), True), ((0, 0), False)]
)
def test_a_blocking_pop_without_a_reply_takes_at_most_one_element_from_any_key(
    tmp_path, line, kind, reply, left, valid
):
    write, count = kind
    tape = Tape(tmp_path / "traffic.bin")
    tape.open(1)
    tape.open(2)
    tape.request(line, 2)
    write_both_keys(tape, write)
    tape.close(2)
    for key, number in zip("qr", left, strict=True):
        tape.exchange(f"{count} {key}", b":%d\r\n" % number)
    assert (False not in verdicts(tape).values()) is valid


@pytest.mark.parametrize("ids", ["$ 2-0", "2-0 $", "0 2-0", "2-0 0", "0 1-0", "0 0"])
def test_a_blocked_xread_that_names_a_stream_twice_may_return_it_once(tmp_path, ids):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open(1)
    tape.open(2)
    tape.request(f"XREAD BLOCK 0 STREAMS r r {ids}", 2)
    tape.exchange("XADD r 1-1 f v", bulk(b"1-1"))
    tape.reply(array(array(bulk(b"r"), ENTRIES)), 2)
    tape.exchange("XLEN r", b":1\r\n")
    assert False not in verdicts(tape).values()
