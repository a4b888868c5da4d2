"""Conversion of recorded requests and replies to the operations of a history."""

import hashlib

import pytest

from harness.history.events import NodeRole
from harness.history.operations import History
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.recording import frames
from tests.plugins.applications.recording.recording_builder import MS, Tape, bulk


@pytest.fixture
def tape(tmp_path):
    result = Tape(tmp_path / "traffic.bin")
    result.open()
    return result


def test_plain_commands_are_reads_and_writes_of_their_keys(tape):
    tape.exchange("SET a 1")
    tape.exchange("GET a", bulk(b"1"))
    tape.exchange("LRANGE b 0 -1", b"*2\r\n$1\r\nx\r\n:5\r\n")
    tape.exchange("PING", b"+PONG\r\n")
    assert tape.pairs() == [
        ("ok", "write", "a", ("SET", "a", "1"), "OK"),
        ("ok", "read", "a", ("GET", "a"), "1"),
        ("ok", "read", "b", ("LRANGE", "b", "0", "-1"), ("x", 5)),
    ]


def test_an_operation_has_the_times_of_the_request_and_of_the_reply(tmp_path):
    from harness.plugins.applications.models.recorded import RecordedCommands
    from harness.plugins.applications.recording.operations import operations

    tape = Tape(tmp_path / "traffic.bin")
    tape.open(node="n2")
    tape.exchange("SET a 1")
    recording = operations(
        tape.path, since=lambda t: t - MS, ahead_ms=1000, server=RecordedCommands()
    )
    invoke, done = recording.operations
    assert (invoke.time, done.time, done.node, done.how) == (MS, 2 * MS, "n2", None)
    assert invoke.value == ["a", [("SET", "a", "1"), None, 1002, None]]
    assert done.value == ["a", [("SET", "a", "1"), "OK", 1002, 1004]]


def test_keys_that_were_used_together_are_one_group(tape):
    tape.exchange("SET c 1")
    tape.exchange("MSET a 1 b 2")
    tape.exchange("RENAME b c")
    tape.exchange("SET d 1")
    assert [group for _, _, group, *_ in tape.pairs()] == ["c", "c", "c", "d"]


def test_commands_of_a_pipeline_overlap(tape):
    for n in range(3):
        tape.request(f"INCR k{n}")
    for n in range(3):
        tape.reply(b":%d\r\n" % n)
    tape.exchange("INCR k0", b":9\r\n")
    ops = list(tape.recording().operations)
    # Concurrent commands of connection 1 each get their own process number.
    processes = 1, 1_000_001, 2_000_001
    assert [(op.type, op.process) for op in ops] == [
        *(("invoke", n) for n in processes),
        *(("ok", n) for n in processes),
        ("invoke", 1),
        ("ok", 1),
    ]
    assert [op.value[1][1] for op in ops[3:6]] == [0, 1, 2]


def test_commands_with_equal_timestamps_keep_their_order(tmp_path):
    tape = Tape(tmp_path / "traffic.bin", 0)
    tape.open()
    for command in ("SET a 1", "FLUSHALL", "SET a 2", "GET a"):
        tape.request(command)
    for reply in (b"+OK\r\n", b"+OK\r\n", b"+OK\r\n", bulk(b"2")):
        tape.reply(reply)
    invoked = [op.value[1][0][0] for op in tape.recording().operations if op.type == "invoke"]
    assert invoked == ["SET", "FLUSHALL", "SET", "GET"]


def test_writes_in_flight_when_the_connection_closes_are_indeterminate(tape):
    tape.request("SET a 1")
    tape.request("GET a")
    tape.request("BLPOP q 0")
    tape.close(by=frames.BY_SERVER)
    tape.open(2)
    tape.exchange("GET a", b"$-1\r\n", 2)
    assert [(type, arguments[0]) for type, _, _, arguments, _ in tape.pairs()] == [
        ("info", "SET"),
        ("fail", "GET"),
        ("info", "BLPOP"),
        ("ok", "GET"),
    ]


def test_a_write_in_flight_at_the_end_of_the_recording_is_indeterminate(tape):
    tape.request("SET a 1")
    assert [type for type, *_ in tape.pairs()] == ["info"]


def test_a_command_with_an_undelivered_reply_is_ok_and_marked_unheard(tape):
    tape.exchange("SET a 1")
    tape.request("SET a 2")
    tape.reply(b"+OK\r\n", delivered=False)
    tape.close()
    done = [op for op in tape.recording().operations if op.type != "invoke"]
    assert [(op.type, op.how) for op in done] == [("ok", None), ("ok", "unheard")]


def test_keys_with_the_same_name_in_different_databases_are_distinct(tape):
    tape.exchange("SET a 1")
    tape.exchange("SELECT 1")
    tape.exchange("SET a 2")
    tape.exchange("SELECT 99", b"-ERR DB index is out of range\r\n")
    tape.exchange("GET a", bulk(b"2"))
    tape.exchange("MOVE a 0", b":1\r\n")
    one, other = "a", (1, "a")
    assert [(f, group) for _, f, group, *_ in tape.pairs()] == [
        ("write", one),
        ("write", other),
        ("read", other),
        ("write", other),
        ("other", one),
    ]


@pytest.mark.parametrize(
    ("reply", "type"),
    [
        (b"-MOVED 5 127.0.0.1:1\r\n", "fail"),
        (b"-ASK 5 127.0.0.1:1\r\n", "fail"),
        (b"-READONLY You can't write\r\n", "fail"),
        (b"-ERR unknown command 'SET'\r\n", "fail"),
        (b"-ERR Can't execute 'incr': only PING and so on\r\n", "fail"),
        (b"-WRONGTYPE Operation\r\n", "ok"),
        (b"-ERR value is not an integer\r\n", "ok"),
        (b"-STRANGE it is\r\n", "info"),
    ],
)
def test_an_error_reply_determines_the_operation_type(tape, reply, type):
    tape.exchange("INCR a", reply)
    ((found, _, _, _, seen),) = tape.pairs()
    assert found == type
    assert (seen is None) == (type != "ok")


SCRIPT_ERROR_TEMPLATE = b"-ERR Error running script (call to f_fd758d15): @user_script:1: %s\r\n"


@pytest.mark.parametrize(
    ("reply", "type", "code"),
    [
        (b"-out of stock\r\n", "ok", "out"),
        (b"!12\r\nout of stock\r\n", "ok", "out"),
        (SCRIPT_ERROR_TEMPLATE % b"WRONGTYPE Operation against a key", "ok", "WRONGTYPE"),
        (SCRIPT_ERROR_TEMPLATE % b"@user_script: 1: -WRONGTYPE Operation", "ok", "WRONGTYPE"),
        (SCRIPT_ERROR_TEMPLATE % b"attempt to index a nil value", "ok", "ERR"),
        (
            SCRIPT_ERROR_TEMPLATE % b"-READONLY You can't write against a read only replica.",
            "info",
            None,
        ),
        (b"-LOADING the cart is being filled\r\n", "info", None),
    ],
)
def test_script_errors_keep_the_error_code_of_the_script(tape, reply, type, code):
    tape.exchange("EVAL x 1 a", reply)
    ((found, _, _, _, recorded_reply),) = tape.pairs()
    assert (found, recorded_reply) == (type, code and (("error", code),))


def test_a_transaction_is_one_operation_bound_to_its_watches(tape):
    tape.exchange("WATCH a b")
    tape.exchange("GET a", bulk(b"1"))
    tape.exchange("MULTI")
    for line in ("SET c 2", "PING", "GET a"):
        tape.exchange(line, b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*3\r\n+OK\r\n+PONG\r\n$1\r\n1\r\n")
    commands = (("SET", "c", "2"), ("GET", "a"))
    assert tape.pairs() == [
        ("ok", "read", "a", ("WATCH", "1", "a", "b"), "OK"),
        ("ok", "read", "a", ("GET", "a"), "1"),
        ("ok", "exec", "a", ("EXEC", ("1",), commands), ("OK", "1")),
    ]


def test_aborted_discarded_and_unanswered_transactions_get_the_right_type(tape):
    tape.exchange("WATCH a")
    tape.exchange("UNWATCH")
    tape.exchange("WATCH a")
    tape.exchange("MULTI")
    tape.exchange("SET a 1", b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*-1\r\n")
    tape.exchange("MULTI")
    tape.exchange("SET a 2", b"+QUEUED\r\n")
    tape.exchange("DISCARD")
    tape.exchange("MULTI")
    tape.exchange("SET a 3", b"-MOVED 1 x:1\r\n")
    tape.exchange("GET a", b"+QUEUED\r\n")
    tape.exchange("EXEC", b"-EXECABORT Transaction discarded\r\n")
    tape.exchange("MULTI")
    tape.exchange("SET a 4", b"+QUEUED\r\n")
    tape.request("EXEC")
    found = [
        (type, arguments[1], arguments[2], reply)
        for type, f, _, arguments, reply in tape.pairs()
        if f == "exec"
    ]
    assert found == [
        ("ok", ("2",), (("SET", "a", "1"),), None),
        ("fail", (), (("GET", "a"),), None),
        ("info", (), (("SET", "a", "4"),), None),
    ]


def test_a_transaction_may_change_databases(tape):
    """Databases are checked separately, so a transaction is one operation per database."""
    tape.exchange("MULTI")
    for line in ("SELECT 1", "SET a 1"):
        tape.exchange(line, b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*2\r\n+OK\r\n+OK\r\n")
    tape.exchange("MULTI")
    for line in ("SET a 1", "SELECT 0", "SET a 2"):
        tape.exchange(line, b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*3\r\n+OK\r\n+OK\r\n+OK\r\n")
    tape.exchange("GET a", bulk(b"2"))
    assert [(f, group, reply) for _, f, group, _, reply in tape.pairs()] == [
        ("exec", (1, "a"), ("OK",)),
        ("exec", (1, "a"), ("OK",)),
        ("exec", "a", ("OK",)),
        ("read", "a", "2"),
    ]


def test_an_exec_reply_with_too_few_results_is_not_matched_to_commands(tape):
    tape.exchange("MULTI")
    tape.exchange("SET a 1", b"+QUEUED\r\n")
    tape.exchange("GET a", b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*1\r\n+OK\r\n")
    assert [(f, reply) for _, f, _, _, reply in tape.pairs()] == [("other", ("a",))]


def test_script_source_is_resolved_from_anywhere_in_the_recording(tape):
    text = "return redis.call('GET', KEYS[1])"
    sha = hashlib.sha1(text.encode()).hexdigest()
    tape.exchange(["EVALSHA", sha.upper(), "1", "a"], b"$-1\r\n")
    tape.exchange(["EVALSHA", "f" * 40, "1", "a"], b"$-1\r\n")
    tape.open(2)
    tape.exchange(["SCRIPT", "LOAD", text], bulk(sha.encode()), 2)
    tape.exchange(["EVAL", text, "1", "a"], b"$-1\r\n")
    tape.exchange("MULTI")
    tape.exchange(["EVAL_RO", text, "1", "a"], b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*1\r\n$-1\r\n")
    script = ("EVALSHA", sha, "1", "a")
    assert tape.pairs() == [
        ("ok", "script", "a", script, None),
        # A script of unknown source is recorded once in each key group of its database.
        ("ok", "other", "a", ("EVALSHA", "f" * 40, "1", "a"), ("a",)),
        ("ok", "script", "a", script, None),
        ("ok", "exec", "a", ("EXEC", (), (("EVALSHA_RO", sha, "1", "a"),)), (None,)),
    ]
    assert tape.recording().seen.scripts == {sha: text}


def test_unknown_commands_change_the_keys_that_they_name(tape):
    tape.exchange("SET a 1")
    tape.exchange("SET b 1")
    tape.exchange("JSON.MERGE new x a")
    tape.exchange("MIGRATE host 6379 b 0 1000")
    tape.exchange("JSON.SET b x", b"-ERR unknown command\r\n")
    others = [(type, reply) for type, f, _, _, reply in tape.pairs() if f == "other"]
    assert others == [("ok", ("new", "a")), ("ok", ("b",)), ("fail", ("(no key)",))]


def test_consecutive_flushes_appear_once_in_each_key_group(tape):
    tape.exchange("SET a 1")
    tape.exchange("SELECT 1")
    tape.exchange("SET c 1")
    for _ in range(5):
        tape.exchange("FLUSHDB")
    tape.exchange("SELECT 0")
    tape.exchange("SET b 1")
    tape.exchange("FLUSHALL")
    tape.exchange("GET a", b"$-1\r\n")
    found = [
        (arguments[0], group)
        for _, _, group, arguments, _ in tape.pairs()
        if "FLUSH" in arguments[0]
    ]
    assert found == [("FLUSHDB", (1, "c")), ("FLUSHALL", "a"), ("FLUSHALL", "b")]


@pytest.mark.parametrize(
    "reply", [b"*-1\r\n", b"_\r\n", b"-EXECABORT\r\n", b"*2\r\n+OK\r\n-ERR syntax error\r\n"]
)
def test_a_flush_that_the_server_did_not_execute_is_omitted(tape, reply):
    tape.exchange("SET a 1")
    tape.exchange("FLUSHDB now", b"-ERR syntax error\r\n")
    tape.exchange("MULTI")
    tape.exchange("SET a 2", b"+QUEUED\r\n")
    tape.exchange("FLUSHDB", b"+QUEUED\r\n")
    tape.exchange("EXEC", reply)
    tape.exchange("GET a", bulk(b"1"))
    assert [arguments[0] for *_, arguments, _ in tape.pairs()] == ["SET", "EXEC", "GET"]


def test_a_flush_in_the_middle_of_a_transaction_splits_the_transaction(tape):
    for lines in (["SET a 1", "FLUSHDB", "SET b 1"], ["FLUSHDB", "SET a 1", "SET b 1"]):
        tape.exchange("MULTI")
        for line in lines:
            tape.exchange(line, b"+QUEUED\r\n")
        tape.exchange("EXEC", b"*3\r\n+OK\r\n+OK\r\n+OK\r\n")
    found = [f for _, f, _, arguments, _ in tape.pairs() if arguments[0] == "EXEC"]
    assert found == ["exec", "exec", "exec"]


def test_swapdb_is_an_unmodeled_write_to_the_keys_of_its_databases(tape):
    tape.exchange("SET a 1")
    tape.exchange("SWAPDB 0 1")
    tape.exchange("GET a", b"$-1\r\n")
    assert [(f, reply) for _, f, _, _, reply in tape.pairs()] == [
        ("write", "OK"),
        ("other", ("a",)),
        ("read", None),
    ]


def test_resp3_replies_are_normalized_to_resp2(tape):
    tape.exchange("HELLO 3", b"%1\r\n$5\r\nproto\r\n:3\r\n")
    tape.exchange("HGETALL h", b"%1\r\n$1\r\nf\r\n$1\r\nv\r\n")
    tape.reply(b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nh\r\n")
    tape.exchange("ZSCORE z m", b",1.5\r\n")
    tape.exchange("ZRANGE z 0 -1 WITHSCORES", b"*1\r\n*2\r\n$1\r\nm\r\n,1.5\r\n")
    tape.exchange("SMEMBERS s", b"~2\r\n$1\r\nb\r\n$1\r\na\r\n")
    tape.exchange("GET a", b"_\r\n")
    tape.exchange(
        "XREAD STREAMS x 0", b"%1\r\n$1\r\nx\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n+a\r\n+b\r\n"
    )
    assert [reply for *_, reply in tape.pairs()] == [
        ("f", "v"),
        "1.5",
        ("m", "1.5"),
        ("a", "b"),
        None,
        (("x", (("1-1", ("a", "b")),)),),
    ]


def test_push_messages_and_suppressed_replies_do_not_shift_replies(tape):
    tape.exchange("SUBSCRIBE c d", b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n")
    tape.reply(b"*3\r\n$9\r\nsubscribe\r\n$1\r\nd\r\n:2\r\n")
    tape.reply(b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n")
    tape.exchange("UNSUBSCRIBE", b"*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:1\r\n")
    tape.reply(b"*3\r\n$11\r\nunsubscribe\r\n$1\r\nd\r\n:0\r\n")
    tape.exchange("GET a", bulk(b"1"))
    tape.request("CLIENT REPLY SKIP")
    tape.request("SET a 2")
    tape.exchange("GET a", bulk(b"2"))
    tape.request("CLIENT REPLY OFF")
    tape.request("SET a 3")
    tape.exchange("CLIENT REPLY ON")
    tape.exchange("MONITOR")
    tape.reply(b'+1339518083.1 [0 127.0.0.1:6] "GET" "a"\r\n')
    tape.exchange("GET a", bulk(b"3"))
    assert [(type, reply) for type, _, _, _, reply in tape.pairs()] == [
        ("ok", "1"),
        ("info", None),
        ("ok", "2"),
        ("info", None),
        ("ok", "3"),
    ]


def test_inline_commands_are_parsed(tape):
    tape.add(frames.REQUEST, 1, b'set a "x\\x41\\n" \r\n')
    tape.reply(b"+OK\r\n")
    tape.add(frames.REQUEST, 1, b"\r\n")
    tape.add(frames.REQUEST, 1, b"GET 'a'\r\n")
    tape.reply(b"$3\r\nxA\n\r\n")
    assert [(arguments, reply) for _, _, _, arguments, reply in tape.pairs()] == [
        (("set", "a", "xA\n"), "OK"),
        (("GET", "a"), "xA\n"),
    ]


def test_arguments_may_contain_arbitrary_bytes(tape):
    tape.exchange([b"SET", b"\xff", "ü"])
    assert [arguments for _, _, _, arguments, _ in tape.pairs()] == [("SET", ("ÿ",), "ü")]
    assert History(tape.recording().operations)[0].value[0] == "\\xff"


def test_the_traffic_summary_counts_connections_commands_and_losses(tape):
    tape.exchange("SET a 1")
    tape.exchange("JSON.SET b x")
    tape.exchange("PING", b"+PONG\r\n")
    tape.open(2)
    tape.exchange("GET a", bulk(b"1"), 2)
    tape.open(3)
    tape.add(frames.LOST, 3, b"what is said is no RESP")
    tape.request("SET c 1", 3)
    tape.open(4)
    tape.reply(b"+OK\r\n", 4)
    assert tape.recording().seen == TrafficSeen(
        connections=4,
        commands=4,
        idle=3,
        asked={"PING": 1},
        written=2,
        unknown={"JSON.SET": 1},
        lost={"what is said is no RESP": 1, "the server sent an unsolicited reply": 1},
        whole=False,
        epochs=[],
    )


def read_roles(tape, *primaries, reported_roles=()):
    """Return the (node, role) of each read operation.

    Args:
        primaries: The changes of primary, as (time, shard, node).
        reported_roles: The roles that the nodes reported.
    """
    recording = tape.recording(primaries=primaries, said=reported_roles)
    pairs = [p for p in History(recording.operations).pairs() if p.invoke.f == "read"]
    assert all((p.invoke.node is None) == (p.done.role is None) for p in pairs)
    return [(p.done.node, p.done.role) for p in pairs]


def test_reads_are_marked_as_replica_reads_if_the_application_chose_a_replica(tape):
    """An application chooses a replica by sending READONLY or by connecting to a non-primary."""
    tape.exchange("SET a 1")
    for connection, node in ((2, "n1"), (3, "n2"), (4, "n2")):
        tape.open(connection, node)
        if connection < 4:
            tape.exchange("READONLY", connection=connection)
        tape.exchange("GET a", bulk(b"1"), connection)
    assert read_roles(tape) == [("n1", "replica"), ("n2", "replica"), ("n2", None)]
    changes = (0, "s1", "n1"), (0, "s2", "n3"), (5000 * MS, "s1", "n2")
    assert read_roles(tape, *changes) == [("n1", None), ("n2", "replica"), ("n2", "replica")]
    tape.time = 4900 * MS  # the new primary may not be known yet
    tape.exchange("GET a", bulk(b"1"), 2)
    tape.time = 7000 * MS
    tape.open(5, "n2")
    tape.exchange("GET a", bulk(b"1"), 5)
    tape.exchange("GET a", bulk(b"1"))
    assert read_roles(tape, *changes)[3:] == [("n1", "replica"), ("n2", None), ("n1", None)]


@pytest.mark.parametrize("readonly", [True, False])
@pytest.mark.parametrize(
    "lines",
    [
        ["MULTI", "GET a", "EXEC"],
        ["EVAL_RO x 1 a"],
        ["EVAL x 1 a"],
        ["PFCOUNT a"],
        ["PFCOUNT b", "GET a"],
        ["EVAL x 1 b", "GET a"],
    ],
)
def test_transactions_scripts_and_pfcount_may_be_replica_reads(tape, lines, readonly):
    tape.exchange("SET a 1")
    tape.open(2, "n2")
    if readonly:
        tape.exchange("READONLY", connection=2)
    for line in lines:
        tape.exchange(line, b"*1\r\n:1\r\n" if line == "EXEC" else b":1\r\n", 2)
    pairs = History(list(tape.recording(primaries=[(0, "s1", "n1")]).operations)).pairs()
    assert pairs[0].done.role is None
    assert {p.done.role for p in pairs[1:]} == {"replica"}


def test_a_connection_opened_during_a_failover_reads_from_the_primary_afterwards(tape):
    changes = (0, "s1", "n1"), (2000 * MS, "s1", "n2")
    tape.time = 1500 * MS
    tape.open(2, "n2")
    tape.exchange("GET a", bulk(b"1"), 2)
    tape.exchange("EVAL x 1 a", bulk(b"1"), 2)  # the script may have written
    tape.time = 2000 * MS
    tape.exchange("GET a", bulk(b"1"), 2)
    tape.exchange("EVAL x 1 a", bulk(b"1"), 2)
    pairs = History(list(tape.recording(primaries=changes).operations)).pairs()
    assert [(p.invoke.f, p.done.role) for p in pairs] == [
        ("read", "replica"),
        ("other", None),
        ("read", None),
        ("script", None),
    ]


@pytest.mark.parametrize(
    ("opened_ms", "then", "role"),
    [
        (1500, "primary", None),
        (1500, "replica", "replica"),
        (1500, None, "replica"),
        (2100, "primary", "replica"),
    ],
)
def test_a_connection_opened_just_before_a_primary_is_replaced_makes_primary_reads(
    tape, opened_ms, then, role
):
    """A partitioned primary keeps serving. Once replaced, Sentinels list it as a replica."""
    reported_roles = [
        NodeRole(since=0, node="n2", role="primary"),
        NodeRole(since=1700 * MS, node="n2", role=then),
    ]
    tape.time = opened_ms * MS
    tape.open(2, "n2")
    tape.exchange("GET a", bulk(b"1"), 2)
    assert read_roles(
        tape, (0, "s1", "n2"), (2000 * MS, "s1", "n1"), reported_roles=reported_roles
    ) == [("n2", role)]


def test_the_history_ends_at_an_unparsable_connection_because_it_may_have_written(tape):
    tape.open(2)
    tape.open(3)
    tape.exchange("PSYNC ? -1", b"+FULLRESYNC\r\n", 3)
    tape.add(frames.LOST, 3, b"it follows the server as a replica")
    tape.exchange("SET a 1")
    tape.request("GET a")
    tape.request("INCR b")
    tape.add(frames.LOST, 2, b"what is said is encrypted")
    tape.reply(bulk(b"5"))
    tape.reply(b":5\r\n")
    tape.exchange("GET a", bulk(b"6"))
    assert [(type, arguments[0]) for type, _, _, arguments, _ in tape.pairs()] == [
        ("ok", "SET"),
        ("fail", "GET"),
        ("info", "INCR"),
    ]
    assert tape.recording().seen.lost == {"what is said is encrypted": 1}


def test_a_refused_connection_does_not_count_as_unparsable(tape):
    tape.open(2)
    tape.reply(b"-ERR max number of clients reached\r\n", 2)
    tape.close(2, frames.BY_SERVER)
    tape.exchange("SET a 1")
    assert [type for type, *_ in tape.pairs()] == ["ok"]
    assert tape.recording().seen.lost == {}


@pytest.mark.parametrize(
    ("script", "f"),
    [
        ("return redis.call('INCR', KEYS[1])", "script"),
        ("return redis.call('GET', KEYS[1])", "other"),
        # With pcall, the script continues if a replica refuses the write.
        ("return redis.pcall('INCR', KEYS[1])", "other"),
    ],
)
def test_a_script_that_begins_with_a_write_was_executed_by_a_primary(tape, script, f):
    """Otherwise, every such script right after a failover would go unchecked."""
    tape.time = 1500 * MS
    tape.open(2, "n2")
    tape.exchange(["EVAL", script, "1", "a"], b":1\r\n", 2)
    changes = (0, "s1", "n1"), (2000 * MS, "s1", "n2")
    pairs = History(list(tape.recording(primaries=changes).operations)).pairs()
    assert [(p.invoke.f, p.done.role) for p in pairs] == [(f, None)]
