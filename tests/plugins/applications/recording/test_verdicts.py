"""From recorded traffic to verdicts: a correct server causes no false positives."""

import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.plugins.applications.recording.recording_builder import MS, Tape, bulk
from tests.support.application.recordings import QUEUED, check_recording, verdicts
from tests.support.exploration import amount

COMMAND_LINES = st.sampled_from(
    ["SET a 1", "SET a 2", "SET b 1", "GET a", "GET b", "FLUSHDB", "FLUSHALL"]
)


class Database:
    """A minimal correct server (GET, SET, flushes) whose traffic is recorded in a file."""

    def __init__(self, tape):
        self.tape = tape
        self.data = {}

    def reply(self, line):
        name, *rest = line.split(" ")
        if name == "GET":
            value = self.data.get(rest[0])
            return b"$-1\r\n" if value is None else bulk(value.encode())
        if name == "SET":
            self.data[rest[0]] = rest[1]
        else:
            self.data.clear()
        return b"+OK\r\n"

    def transaction(self, lines, *, aborted):
        """Record MULTI ... EXEC. If `aborted`, connection 2 first modifies a watched key."""
        if aborted:
            self.tape.exchange("WATCH a")
            self.tape.exchange("SET a 3", self.reply("SET a 3"), 2)
        self.tape.exchange("MULTI")
        for line in lines:
            self.tape.exchange(line, QUEUED)
        replies = [] if aborted else [self.reply(line) for line in lines]
        self.tape.exchange(
            "EXEC", b"*-1\r\n" if aborted else b"*%d\r\n" % len(lines) + b"".join(replies)
        )


@pytest.mark.slow
@settings(max_examples=amount(60))
@given(
    st.lists(
        COMMAND_LINES | st.tuples(st.lists(COMMAND_LINES, min_size=1, max_size=3), st.booleans()),
        max_size=12,
    ),
    st.sampled_from([MS, MS // 100]),
)
def test_flushes_are_distinguished_and_apply_only_if_acknowledged(steps, step):
    with tempfile.TemporaryDirectory() as folder:
        tape = Tape(Path(folder) / "traffic.bin", step)
        tape.open(1)
        tape.open(2)
        database = Database(tape)
        for each in steps:
            if isinstance(each, str):
                tape.exchange(each, database.reply(each))
            else:
                database.transaction(each[0], aborted=each[1])
        for key in "ab":
            tape.exchange(f"GET {key}", database.reply(f"GET {key}"))
        assert False not in verdicts(tape).values()


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("newer", ["INCR a BY 5", "GETSET a 6 KEEPTTL", "RENAME b a FORCE"])
def test_a_known_command_with_more_arguments_may_have_written(tmp_path, newer, in_transaction):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("MSET a 1 b 6")
    tape.exchange("GET a", bulk(b"1"))
    if in_transaction:
        tape.exchange("MULTI")
        tape.exchange(newer, QUEUED)
        tape.exchange("EXEC", b"*1\r\n+OK\r\n")
    else:
        tape.exchange(newer)
    tape.exchange("GET a", bulk(b"6"))
    assert False not in verdicts(tape).values()


def test_a_command_with_rejected_arguments_writes_nothing(tmp_path):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET a 1")
    tape.exchange("INCR a BY 5", b"-ERR wrong number of arguments for 'incr' command\r\n")
    tape.exchange("GET a", bulk(b"6"))
    assert False in verdicts(tape).values()


DELETE = "for _, k in ipairs(redis.call('keys', ARGV[1])) do redis.call('del', k) end"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "reply", "a", "valid"),
    [
        (["EVAL", DELETE, "0", "a*"], b"$-1\r\n", None, True),
        (["EVAL", DELETE, "0", "b*"], b"$-1\r\n", b"1", True),
        (["EVAL", "return redis.call('incr', 'a')", "0"], b":2\r\n", b"2", True),
        (["EVAL", "return redis.call('incr', 'a')", "0"], b":2\r\n", b"1", False),
        (["EVAL", "return redis.call('flushdb')", "0"], b"+OK\r\n", None, True),
        (["EVAL", "return 1", "0"], b":1\r\n", None, False),
        (["EVALSHA", "0" * 40, "0"], b":1\r\n", None, True),  # unknown script source
        (["FCALL", "f", "0"], b":1\r\n", None, True),
    ],
)
@pytest.mark.parametrize("in_transaction", [False, True])
def test_scripts_may_use_keys_that_they_do_not_declare(
    tmp_path, script, reply, a, valid, in_transaction
):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET a 1")
    tape.exchange("GET a", bulk(b"1"))
    if in_transaction:
        tape.exchange("MULTI")
        tape.exchange(script, QUEUED)
        tape.exchange("EXEC", b"*1\r\n" + reply)
    else:
        tape.exchange(script, reply)
    tape.exchange("GET a", b"$-1\r\n" if a is None else bulk(a))
    assert (False not in verdicts(tape).values()) is valid
    assert tape.recording().seen.written == 1


def keys_reply(*keys):
    return b"*%d\r\n" % len(keys) + b"".join(bulk(key) for key in keys)


def scan_reply(cursor, *keys):
    return b"*2\r\n" + bulk(cursor) + keys_reply(*keys)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "valid"),
    [
        ([("KEYS *", keys_reply(b"a1", b"a2", b"b"))], True),
        ([("KEYS a*", keys_reply(b"a2", b"a1"))], True),
        ([("KEYS [ab]?", keys_reply(b"a2", b"a1"))], True),
        ([("KEYS *", keys_reply(b"a1", b"b"))], False),
        ([("KEYS *", keys_reply(b"a1", b"a2", b"b", b"gone"))], False),
        ([("KEYS *", keys_reply(b"a1", b"a2", b"b", b"nobody"))], False),
        ([("RANDOMKEY", bulk(b"b"))], True),
        ([("RANDOMKEY", bulk(b"gone"))], False),
        ([("RANDOMKEY", b"$-1\r\n")], False),
        ([("SCAN 0", scan_reply(b"5", b"b", b"a1")), ("SCAN 5", scan_reply(b"0", b"a1", b"a2"))],
         True),
        ([("SCAN 0", scan_reply(b"5", b"b")), ("SCAN 5", scan_reply(b"0", b"a2"))], False),
        ([("DBSIZE", b":3\r\n")], True),
        ([("DBSIZE", b":2\r\n")], False),
        ([("DBSIZE", b":4\r\n")], False),
        ([("SCAN 0", scan_reply(b"5", b"b"))], True),  # an unfinished scan may omit keys
        ([("SCAN 0 MATCH a*", scan_reply(b"0", b"a1", b"a2"))], True),
        ([("SCAN 0 MATCH a*", scan_reply(b"0", b"a1"))], False),
        ([("SCAN 0 TYPE list", scan_reply(b"0"))], True),
        ([("SCAN 0", scan_reply(b"5")), ("DEL b", b":1\r\n"),
          ("SCAN 5", scan_reply(b"0", b"a1", b"a2"))], True),
        ([("SCAN 0", scan_reply(b"5", b"late")),
          ("SCAN 5", scan_reply(b"0", b"b", b"a1", b"a2"))], False),
    ],
)  # fmt: skip
def test_a_key_listing_must_contain_exactly_the_existing_keys(tmp_path, commands, valid):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    for key in ("a1", "a2", "b", "gone"):
        tape.exchange(f"SET {key} 1")
    tape.exchange("DEL gone", b":1\r\n")
    for line, reply in commands:
        tape.exchange(line, reply)
    tape.exchange("SET late 1")
    tape.exchange("GET a1", bulk(b"1"))
    assert (False not in verdicts(tape).values()) is valid


@pytest.mark.parametrize(
    ("line", "replies"),
    [("KEYS *", (keys_reply(b"a", b"z"), keys_reply(b"z"))), ("DBSIZE", (b":1\r\n", b":2\r\n"))],
)
def test_a_key_listing_may_include_or_omit_a_concurrently_written_key(tmp_path, line, replies):
    for number, reply in enumerate(replies):
        tape = Tape(tmp_path / f"{number}.bin")
        tape.open()
        tape.open(2)
        tape.exchange("SET z 1")
        tape.request(line)
        tape.request("SET a 1", 2)
        tape.reply(b"+OK\r\n", 2)
        tape.reply(reply)
        tape.exchange("GET a", bulk(b"1"))
        assert False not in verdicts(tape).values()


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("KEYS *", keys_reply(b"a", b"theirs")),
        ("RANDOMKEY", bulk(b"theirs")),
        ("DBSIZE", b":7\r\n"),
    ],
)
def test_a_key_listing_of_a_non_empty_server_may_include_unknown_keys(tmp_path, line, reply):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET a 1")
    tape.exchange(line, reply)
    tape.exchange("GET a", bulk(b"1"))
    assert False not in verdicts(tape, empty=False).values()
    assert False in verdicts(tape).values()


def test_a_key_missing_from_a_listing_is_not_reported_as_a_lost_write(tmp_path):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    for count in range(1, 9):
        tape.exchange("INCR a", b":%d\r\n" % count)
    tape.exchange("KEYS *", keys_reply())
    tape.exchange("INCR a", b":9\r\n")
    found = verdicts(tape)
    assert (found["kept-writes"], found["linearizable"]) == (True, False)


UNMODELED_COMMANDS = [
    ("SWAPDB 1 0", b"+OK\r\n"),
    ("FCALL f 0", b":1\r\n"),
    ("FCALL f 1 a", b":1\r\n"),
    (["EVALSHA", "0" * 40, "0"], b":1\r\n"),  # unknown script source
    (["EVAL", "return redis.call('set', 'k' .. math.random(9^6), 1)", "0"], b"+OK\r\n"),
    ("JSON.MSET j $ 1 k $ 1", b"+OK\r\n"),
    ("DEBUG POPULATE 1", b"+OK\r\n"),
]
KEY_LISTINGS = [
    ("DBSIZE", b":2\r\n"),
    ("KEYS *", keys_reply(b"a", b"k7")),
    ("SCAN 0", scan_reply(b"0", b"a", b"k7")),
    ("RANDOMKEY", bulk(b"k7")),
]


@pytest.mark.slow
@pytest.mark.parametrize("unmodeled", UNMODELED_COMMANDS, ids=str)
@pytest.mark.parametrize("listed", KEY_LISTINGS, ids=str)
@pytest.mark.parametrize("how", ["answered", "in flight", "unanswered"])
def test_an_unmodeled_command_explains_unknown_keys_until_a_flush(tmp_path, unmodeled, listed, how):
    """The reply that lists the keys shows a key that no recorded command has named."""
    for number, flushed in enumerate((False, True)):
        tape = Tape(tmp_path / f"{number}.bin")
        tape.open()
        tape.open(2)
        tape.exchange("SET a 1")
        tape.exchange("GET a", bulk(b"1"))
        tape.request(unmodeled[0], 2)
        if how == "answered" or flushed:
            tape.reply(unmodeled[1], 2)
        if flushed:
            tape.exchange("FLUSHALL")
        tape.exchange("SET a 1")
        tape.exchange(*listed)
        if how == "in flight" and not flushed:
            tape.reply(unmodeled[1], 2)
        tape.exchange("GET a", bulk(b"1"))
        assert (False in verdicts(tape).values()) is flushed


def test_a_script_may_see_keys_that_no_command_named(tmp_path):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET a 1")
    tape.exchange("GET a", bulk(b"1"))
    tape.exchange("FCALL f 0", b":1\r\n")
    tape.exchange("MSET a 1 n 0")
    count = "return redis.call('set', KEYS[1], #redis.call('keys', '*'))"
    tape.exchange(["EVAL", count, "1", "n"])
    tape.exchange("GET n", bulk(b"3"))
    assert False not in verdicts(tape).values()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "b", "valid"),
    [
        (["EVAL", "redis.call('flushall')", "0"], None, True),
        (["EVAL", 'redis.pcall("FLUSHALL", "ASYNC")', "1", "a"], None, True),
        (["EVAL", "redis.call('select', 1) redis.call('set', 'b', 2)", "0"], b"2", True),
        (["EVAL", "redis.call('swapdb', 0, 1)", "0"], None, True),
        (["EVAL", "redis.call('copy', KEYS[1], 'b', 'DB', 1, 'REPLACE')", "1", "a"], b"2", True),
        (["EVAL", "return redis.call(unpack(ARGV))", "0", "flushall"], None, True),
        (["FCALL", "f", "0"], None, True),
        (["EVALSHA", "0" * 40, "0"], None, True),
        (["EVAL", "-- select one\nreturn select('#', 'a')", "0"], None, False),
        (["EVAL", "return redis.call('get', ARGV[1])", "0", "move"], None, False),
        (["EVAL", "redis.call('flushdb')", "0"], None, False),
    ],
)
@pytest.mark.parametrize("how", ["alone", "in a transaction", "unanswered"])
def test_scripts_may_affect_other_databases(tmp_path, script, b, valid, how):
    """Key `b` is in database 1, and the script is called in database 0."""
    tape = Tape(tmp_path / "traffic.bin")
    tape.open(1)
    tape.open(2)
    tape.exchange("SELECT 1")
    tape.exchange("SET b 1")
    tape.exchange("GET b", bulk(b"1"))
    if how == "in a transaction":
        tape.exchange("MULTI", connection=2)
        tape.exchange(script, QUEUED, 2)
        tape.exchange("EXEC", b"*1\r\n$-1\r\n", 2)
    else:
        tape.request(script, 2)
    if how == "alone":
        tape.reply(b"$-1\r\n", 2)
    tape.exchange("GET b", b"$-1\r\n" if b is None else bulk(b))
    assert (False not in verdicts(tape).values()) is valid


@pytest.mark.parametrize(("a", "valid"), [(None, True), (b"1", False)])
def test_flushall_in_a_script_is_modeled_exactly_in_the_selected_database(tmp_path, a, valid):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET a 1")
    tape.exchange("GET a", bulk(b"1"))
    tape.exchange(["EVAL", "redis.call('flushall')", "0"], b"$-1\r\n")
    tape.exchange("GET a", b"$-1\r\n" if a is None else bulk(a))
    assert (False not in verdicts(tape).values()) is valid


@pytest.mark.parametrize("declared", [["0"], ["1", "a"]])
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(("k", "valid"), [(b"1", True), (b"2", True), (b"3", False)])
def test_a_script_without_a_reply_may_have_written_undeclared_keys(
    tmp_path, declared, in_transaction, k, valid
):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open(1)
    tape.open(2)
    tape.exchange("SET k 1")
    tape.exchange("GET k", bulk(b"1"))
    script = ["EVAL", "return redis.call('set', 'k', '2')", *declared]
    if in_transaction:
        tape.exchange("MULTI", connection=2)
        tape.exchange(script, QUEUED, 2)
        script = "EXEC"
    tape.request(script, 2)
    tape.close(2)
    tape.exchange("GET k", bulk(k))
    assert (False not in verdicts(tape).values()) is valid


@pytest.mark.parametrize("alone", [True, False])
@pytest.mark.parametrize(
    ("command", "key"), [("MOVE db 1", "db"), ("COPY db b DB 1", "b"), ("COPY db db db 1", "db")]
)
def test_move_and_copy_may_create_a_key_in_another_database(tmp_path, command, key, alone):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET db 7")
    if alone:
        tape.exchange(command, b":1\r\n")
    else:
        tape.exchange("MULTI")
        tape.exchange(command, QUEUED)
        tape.exchange("EXEC", b"*1\r\n:1\r\n")
    tape.exchange("SELECT 1")
    tape.exchange(f"GET {key}", bulk(b"7"))
    assert False not in verdicts(tape).values()


def test_the_verdict_counts_the_excluded_replica_reads(tmp_path):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("SET a 1")
    tape.exchange("GET a", bulk(b"1"))
    tape.open(2, "n2")
    tape.exchange("READONLY", connection=2)
    for _ in range(3):
        tape.exchange("GET a", b"$-1\r\n", 2)
    verdict = check_recording(tape)["linearizable"]
    assert verdict.valid is True
    assert "2 commands are linearizable; this excludes 3 replica reads" in verdict.why


@pytest.mark.parametrize("results", range(4))
@pytest.mark.parametrize("commands", [["SET k y"], ["SET k y", "SELECT 0"], ["SET k y", "SET j y"]])
def test_exec_must_return_one_result_for_each_command(tmp_path, commands, results):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    tape.exchange("MULTI")
    for command in commands:
        tape.exchange(command, QUEUED)
    tape.exchange("EXEC", b"*%d\r\n" % results + b"+OK\r\n" * results)
    assert check_recording(tape)["replies"].valid is (results == len(commands))
