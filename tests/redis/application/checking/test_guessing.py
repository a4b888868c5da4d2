"""Tests how the checker guesses what a script's random commands, such as SPOP, changed.

A guess makes more writes checkable, and must never hide a loss.
"""

from __future__ import annotations

import random

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.redis.application.checking import guessing
from harness.redis.application.recording import frames
from harness.redis.resp import encode
from tests.support.application.failover import (
    CONSUMER_GROUP_SETUP,
    check_failover,
    eval_command,
    overall_validity,
)
from tests.support.exploration import seeds

SET_SETUP = [("SADD", "k", 1, 2)]
PENDING_ENTRIES_SETUP = [
    *CONSUMER_GROUP_SETUP,
    ("XADD", "k", "2-1", "f", "v"),
    ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">"),
    ("XDEL", "k", "2-1"),
]
CLAIM = eval_command("$('XAUTOCLAIM', 'k', 'g', 'd', 1, 0)")
# Each case is (setup commands, writes that the failover may lose, commands after the failover).
CASES = {
    "pop": (SET_SETUP, [("SADD", "k", 3)], [eval_command("$('SPOP', 'k')")]),
    "returned pop": (SET_SETUP, [("SADD", "k", 3)], [eval_command("return $('SPOP', 'k')")]),
    "lost pop": (SET_SETUP, [eval_command("return $('SPOP', 'k')")], []),
    "cached count": (
        [("PFADD", "k", 1)], [("PFADD", "k", 2)], [eval_command("return $('PFCOUNT', 'k')")]
    ),
    "lexical range": (
        [("ZADD", "k", 2, "a", 1, "b")], [("ZADD", "k", 3, "z")],
        [eval_command("$('ZREMRANGEBYLEX', 'k', '-', '[c')")],
    ),
    "claim": (PENDING_ENTRIES_SETUP, [("XADD", "k", "3-1", "f", "v")], [CLAIM]),
    "lost claim": (PENDING_ENTRIES_SETUP, [CLAIM], []),
}  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_guessing_lets_a_surviving_write_be_verified(tmp_path, monkeypatch, case):
    assert overall_validity(check_failover(tmp_path / "guessed", *CASES[case], lost=False)) is True
    monkeypatch.setattr(guessing, "MAX_ATTEMPTS", 0)
    assert overall_validity(check_failover(tmp_path / "plain", *CASES[case], lost=False)) == UNKNOWN


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_a_guess_neither_hides_a_loss_nor_proves_it(tmp_path, case):
    assert overall_validity(check_failover(tmp_path, *CASES[case], lost=True)) == UNKNOWN


def test_a_guess_must_explain_the_reply_of_its_script(tmp_path):
    """Two SPOPs empty the set with or without the loss, but return 1 only if SREM was lost."""
    at_risk = [("SREM", "k", 1), ("SADD", "k", 3)]
    later = [eval_command("return {$('SPOP', 'k'), $('SPOP', 'k')}")]
    assert (
        overall_validity(check_failover(tmp_path, SET_SETUP, at_risk, later, lost=True)) == UNKNOWN
    )


def test_an_xclaim_with_an_unknown_result_is_not_guessed_to_be_a_no_op(tmp_path):
    claim = eval_command("$('XCLAIM', 'k', 'g', 'd', 1, '1-1', '1-1')")
    assert (
        overall_validity(check_failover(tmp_path, PENDING_ENTRIES_SETUP, [claim], [], lost=True))
        == UNKNOWN
    )


SCRIPT_STATEMENTS = ["$('SPOP', 'k')", "v = v .. tostring($('SPOP', 'k'))", "$('INCR', 'j')", "T;"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(10))
def test_a_loss_that_changes_the_size_of_a_set_is_never_valid(tmp_path, seed):
    rng = random.Random(seed)
    body = " ".join(rng.choices(SCRIPT_STATEMENTS, k=3))
    later = [eval_command(f"local v = '' {body} return v .. ' ' .. $('SCARD', 'k')"), ("DEL", "k")]
    setup = [("SADD", "k", 1, 2, 3, 4, 5)]
    at_risk = [rng.choice([("SADD", "k", 7), ("SREM", "k", 1), eval_command("$('SPOP', 'k')")])]
    assert (
        overall_validity(check_failover(tmp_path / "kept", setup, at_risk, later, lost=False))
        is not False
    )
    assert (
        overall_validity(check_failover(tmp_path / "lost", setup, at_risk, later, lost=True))
        is not True
    )


def send_commands_without_replies(server):
    """Send two commands that get no reply: a script that never runs, and an INCR that does.

    The model cannot predict the script's effect, because the script uses TIME.
    """
    server.tape.open(3)
    call = eval_command("$('SET', 'k', $('TIME')[1])")
    server.tape.request([str(argument).encode() for argument in call], 3)
    server.tape.add(frames.CLOSED, 3, frames.BY_SERVER)
    server.execute_without_reply(("INCR", "k"), durable=True)


@pytest.mark.parametrize("lost", [False, True])
def test_an_unanswered_script_is_left_out_if_other_commands_explain_the_replies(tmp_path, lost):
    found = check_failover(
        tmp_path,
        [("SET", "k", 1)],
        [("INCRBY", "k", 10)],
        [send_commands_without_replies],
        lost=lost,
    )
    assert overall_validity(found) == (UNKNOWN if lost else True)


def scripted_exchange(line, reply):
    """Return a function that records the command `line` and its reply on a fake server."""
    return lambda server: server.tape.exchange(line, reply)


@pytest.mark.parametrize(("counted", "expected"), [(2, True), (1, UNKNOWN), (0, UNKNOWN)])
def test_idempotency_records_are_checked_by_their_count(tmp_path, counted, expected):
    records = [scripted_exchange(f"XIDMPRECORD k producer {name} 1-1", b"+OK\r\n") for name in "ab"]
    info = scripted_exchange("XINFO STREAM k", encode([b"length", 1, b"iids-added", counted], 2))
    found = check_failover(
        tmp_path, CONSUMER_GROUP_SETUP, records, [info], lost=False, version="redis 8.8.0"
    )
    assert overall_validity(found) == expected


@pytest.mark.parametrize(("version", "expected"), [("memorydb", True), ("redis 7.0.15", UNKNOWN)])
def test_a_copy_to_another_database_needs_a_read_unless_the_server_has_only_one(
    tmp_path, version, expected
):
    copy = eval_command("redis.pcall('COPY', 'k', 'j', 'DB', 1)")
    setup = [("SET", "k", 1), ("SET", "j", 1)]
    found = check_failover(tmp_path, setup, [copy], [("SET", "j", 2)], lost=False, version=version)
    assert overall_validity(found) == expected
