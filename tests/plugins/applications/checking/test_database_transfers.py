"""Tests MOVE, COPY with DB, and SWAPDB.

The model does not follow a value into another database, so it reports these writes as unchecked.
Positions decide whether they were lost.
"""

import copy
import random

import pytest

from harness.redis.checksum import crc64
from tests.plugins.applications.recording.recording_builder import Tape, bulk
from tests.support.application.probed_tape import ProbedTape
from tests.support.application.recordings import QUEUED, check_recording
from tests.support.exploration import seeds

OK, NIL = b"+OK\r\n", b"$-1\r\n"
KEYS = ("a", "b", "c")


class MultiDatabaseServer:
    """A correct server with three databases of strings."""

    def __init__(self):
        self.data, self.selected = [{}, {}, {}], 0

    def reply(self, line):
        name, *rest = line.split()
        current = self.data[self.selected]
        if name == "GET":
            return bulk(current[rest[0]].encode()) if rest[0] in current else NIL
        if name == "APPEND":
            current[rest[0]] = current.get(rest[0], "") + rest[1]
            return b":%d\r\n" % len(current[rest[0]])
        if name in ("MOVE", "COPY"):
            key, number = (rest[0], rest[1]) if name == "MOVE" else (rest[1], rest[3])
            destination = self.data[int(number)]
            if destination is current and key == rest[0]:
                return b"-ERR source and destination objects are the same\r\n"
            if rest[0] not in current or (key in destination and "REPLACE" not in rest):
                return b":0\r\n"
            destination[key] = current.pop(key) if name == "MOVE" else current[rest[0]]
            return b":1\r\n"
        if name == "SWAPDB":
            one, other = map(int, rest)
            self.data[one], self.data[other] = self.data[other], self.data[one]
        elif name == "SELECT":
            self.selected = int(rest[0])
        elif name == "FLUSHDB":
            current.clear()
        return OK


def random_command(rng):
    (key, other), (one, two) = rng.choices(KEYS, k=2), rng.choices("012", k=2)
    return rng.choices(
        [
            f"APPEND {key} {rng.randrange(10)}",
            f"GET {key}",
            f"SELECT {one}",
            f"MOVE {key} {one}",
            f"COPY {key} {other} DB {one}{rng.choice(['', ' REPLACE'])}",
            f"SWAPDB {one} {two}",
            "FLUSHDB",
        ],
        (8, 3, 2, 2, 2, 1, 0.3),
    )[0]


def record_steps(path, server, steps):
    """Return a recording of the steps, followed by a read of all keys in all databases.

    A step is a command, a list of commands to run as a transaction, or a function to call.
    """
    (path / "traffic.bin").unlink(missing_ok=True)
    tape = Tape(path / "traffic.bin")
    tape.open()
    for step in steps:
        if isinstance(step, str):
            tape.exchange(step, server.reply(step))
        elif callable(step):
            step()
        else:
            tape.exchange("MULTI")
            for line in step:
                tape.exchange(line, QUEUED)
            tape.exchange("EXEC", b"*%d\r\n" % len(step) + b"".join(map(server.reply, step)))
    for number in "012":
        for line in (f"SELECT {number}", *(f"GET {key}" for key in KEYS)):
            tape.exchange(line, server.reply(line))
    return tape


@pytest.mark.slow
def test_a_correct_server_is_not_invalid(tmp_path):
    for seed in seeds(15, 1000):
        rng = random.Random(seed)
        steps = [
            random_command(rng)
            if rng.random() < 0.8
            else [*dict.fromkeys(random_command(rng) for _ in "123")]
            for _ in range(15)
        ]
        verdicts = check_recording(
            record_steps(tmp_path, MultiDatabaseServer(), ["APPEND a 0", *steps])
        )
        assert all(each.valid is not False for each in verdicts.values()), (seed, steps)


@pytest.mark.parametrize("transfer", ["MOVE a 1", "COPY a a DB 1", "SWAPDB 0 1"])
def test_a_wrong_value_in_the_destination_is_not_counted_as_checked(tmp_path, transfer):
    server = MultiDatabaseServer()
    steps = ["APPEND a 1", transfer, lambda: server.data[1].update(a="wrong")]
    verdicts = check_recording(record_steps(tmp_path, server, steps))
    unchecked = verdicts["judged-keys"].evidence["unchecked"]
    assert transfer.split()[0] in {each["command"] for each in unchecked}
    assert verdicts["linearizable"].valid is not False


@pytest.mark.parametrize("transfer", ["MOVE a 1", "COPY a a DB 1", "SWAPDB 0 1"])
@pytest.mark.parametrize("lost", [False, True])
def test_positions_decide_whether_a_transfer_was_lost(tmp_path, transfer, lost):
    server, tape = MultiDatabaseServer(), ProbedTape(tmp_path / "traffic.bin", measured=True)
    tape.open()
    for line in [*["APPEND b 1"] * 9, "APPEND a 1", transfer]:
        if line == transfer:
            replica = copy.deepcopy(server.data), tape.offset("n1")
        tape.request(line)
        tape.advance("n1")
        tape.reply(server.reply(line))
    server.data, fork = replica if lost else (server.data, tape.offset("n1"))
    tape.promote("n2", fork)
    tape.open(2, "n2")
    for line in ["GET a", "GET b", "SELECT 1", "GET a", "GET b"]:
        tape.exchange(line, server.reply(line), 2)
    verdicts = check_recording(tape)
    assert verdicts["kept-writes"].valid is (not lost)
    assert verdicts["linearizable"].valid is True


@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("is_source_damaged", [False, True])
def test_a_transaction_may_use_its_own_copy(tmp_path, database, is_source_damaged):
    server = MultiDatabaseServer()
    steps = ["APPEND a 1", [f"COPY a b DB {database}", "GET b", "APPEND b 2"]]
    if is_source_damaged:
        steps.append(lambda: server.data[0].update(a="wrong"))
    verdicts = check_recording(record_steps(tmp_path, server, steps))
    assert any(each.valid is False for each in verdicts.values()) == is_source_damaged


def test_a_move_in_a_transaction_that_watches_another_key_is_no_violation(tmp_path):
    steps = ["APPEND a 1", "WATCH b", ["MOVE a 1"]]
    verdicts = check_recording(record_steps(tmp_path, MultiDatabaseServer(), steps))
    assert all(each.valid is not False for each in verdicts.values())


@pytest.mark.parametrize("restored", [b"1", b"wrong"])
def test_restoring_an_unparsable_payload_is_unchecked(tmp_path, restored):
    body = b"\xc8a format of the future\x0a\x00"
    payload = body + crc64(body).to_bytes(8, "little")
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET a 1")
    tape.exchange("DUMP a", bulk(payload))
    tape.exchange("SET a 2")
    tape.exchange(["RESTORE", "b", "0", payload])
    tape.exchange("MGET a b", b"*2\r\n" + bulk(b"2") + bulk(restored))
    verdicts = check_recording(tape)
    assert verdicts["linearizable"].valid is True
    assert [each["command"] for each in verdicts["judged-keys"].evidence["unchecked"]] == [
        "RESTORE"
    ]


def test_a_key_that_is_still_there_after_a_move_is_a_violation(tmp_path):
    server = MultiDatabaseServer()
    steps = ["APPEND a 1", "MOVE a 1", lambda: server.data[0].update(a="1")]
    assert False in {
        each.valid for each in check_recording(record_steps(tmp_path, server, steps)).values()
    }


def test_a_flush_in_a_transaction_does_not_abort_it(tmp_path):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    for line in ("SET a 1", "WATCH a", "MULTI"):
        tape.exchange(line)
    for line in ("FLUSHDB", "SET a 2"):
        tape.exchange(line, QUEUED)
    tape.exchange("EXEC", b"*2\r\n" + OK * 2)
    tape.exchange("GET a", bulk(b"2"))
    assert all(each.valid is True for each in check_recording(tape).values())
