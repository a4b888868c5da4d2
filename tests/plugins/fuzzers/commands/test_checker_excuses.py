"""The replies that `linearizable` sets aside in the workload `commands`."""

from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import (
    RedisRun,
    assert_exit_code,
    set_aside,
    table,
)

NO_REPLY = object()
SETUP = ("SET a 1", "OK"), ("SET b 1", "OK"), ("GET a", "1")
UNEXPLAINED_WRITE = "SET a 2 NOSUCH", "OK"


def run_of(*steps, group=0, **options):
    """Run `SETUP` on the first group of keys, and then (command, reply[, start, end]) steps."""
    run = RedisRun("commands", **options)
    for key, first, commands in (0, 0, SETUP), (group, 100, steps):
        for number, (command, reply, *times) in enumerate(commands):
            at, until = times or (first + 10 * number, None)
            args = command.split()
            f = "read" if args[0] == "GET" else "write"
            outcome = {"type": "info"} if reply is NO_REPLY else {"reply": [key, [args, reply]]}
            run.operation(at, f, [key, [args, None]], until=until, **outcome)
    return run


@table(
    ("server", "group", "expected"),
    {
        "a group with expiring fields": ("redis 7.4.0", 3, VALID),
        "the next such group": ("redis 7.4.0", 7, VALID),
        "the group before": ("redis 7.4.0", 2, INVALID),
        "the group after": ("redis 7.4.0", 4, INVALID),
        "a server without field TTLs": ("redis 7.2.0", 3, INVALID),
    },
)
def test_only_groups_with_expiring_fields_are_left_out(server, group, expected):
    steps = ("SET c 1", "OK"), ("GET c", "2"), ("SET c 3", NO_REPLY)
    results = run_of(*steps, group=group, server=server).judge()
    assert_exit_code(results, "linearizable", expected)
    assert set_aside(results, "linearizable") == ({"field-ttl": 2} if expected == VALID else {})


WRONGTYPE = [["error", "WRONGTYPE"]]


@table(
    ("server", "reply", "expected", "exemptions"),
    {
        "the bug occurs": ("redis 6.2.6", [], VALID, {"known-bug": 1}),
        "another wrong reply": ("redis 6.2.6", ["m", "1"], INVALID, {}),
        "a release with the fix": ("redis 7.0.15", [], INVALID, {}),
        "the correct reply of that release": ("redis 7.0.15", WRONGTYPE, VALID, {}),
    },
)
def test_a_known_bug_excuses_only_its_reply_in_its_versions(server, reply, expected, exemptions):
    results = run_of(("ZPOPMIN a 0", reply), server=server).judge()
    assert_exit_code(results, "linearizable", expected)
    assert set_aside(results, "linearizable") == exemptions


@table(
    ("steps", "options", "expected"),
    {
        "an unexplained read": ([("GET a", 7)], {}, VALID),
        "in a compatibility test": ([("GET a", 7)], {"answers_as": "redis-7.0"}, UNKNOWN),
        "a write without consequences": ([UNEXPLAINED_WRITE, ("GET a", "1")], {}, VALID),
        "a later read of its key": ([UNEXPLAINED_WRITE, ("GET a", "9")], {}, UNKNOWN),
        "a read in flight": (
            [("GET a", "9", 90, 100.5), (*UNEXPLAINED_WRITE, 100, 101)],
            {},
            UNKNOWN,
        ),
        "a read of a copy": ([UNEXPLAINED_WRITE, ("COPY a c", 1), ("GET c", "9")], {}, UNKNOWN),
        "a copy of a copy that was in flight": (
            [
                ("COPY c d", 1, 90, 200),
                UNEXPLAINED_WRITE,
                ("COPY a c", 1),
                ("GET d", "9", 300, 301),
            ],
            {},
            UNKNOWN,
        ),
        "a read between two such writes": (
            [UNEXPLAINED_WRITE, ("GET a", "9"), UNEXPLAINED_WRITE],
            {},
            UNKNOWN,
        ),
    },
)
def test_an_unexplained_reply_is_unknown_if_others_depend_on_it(steps, options, expected):
    results = run_of(*steps, **options).judge()
    assert_exit_code(results, "unlike-the-model", expected, gated=UNKNOWN)
    assert_exit_code(results.with_gate(["linearizable"]), "linearizable", UNKNOWN)
    assert set_aside(results, "linearizable").keys() == {"unknown-effect"}


@table(
    "steps",
    {
        "an earlier read": [("GET a", "9"), UNEXPLAINED_WRITE],
        "another key": [UNEXPLAINED_WRITE, ("GET b", "9")],
        "an earlier copy": [("COPY a c", 1), UNEXPLAINED_WRITE, ("GET c", "9")],
        "a read before the copy": [UNEXPLAINED_WRITE, ("GET c", "9"), ("COPY a c", 1)],
        "after an unexplained read": [("GET a", 7), ("GET a", "9")],
        "after an error": [("SET a 2", [["error", "WEIRD"]]), ("GET a", "9")],
    },
)
def test_an_unexplained_reply_excuses_nothing_that_it_cannot_have_influenced(steps):
    assert_exit_code(run_of(*steps).judge(), "linearizable", INVALID)


def test_a_server_with_the_engine_of_the_model_has_no_unexplained_replies():
    assert_exit_code(run_of(("GET a", 7), server="memorydb_py").judge(), "linearizable", INVALID)


def test_explained_replies_pass_a_compatibility_test():
    results = run_of(answers_as="redis-7.0").judge()
    assert_exit_code(results, "unlike-the-model", VALID)
    assert_exit_code(results, "linearizable", VALID)


@table(
    ("options", "reply", "expected"),
    {
        "a modelled version": ({"server": "redis 8.8.3"}, "2", INVALID),
        "a newer version": ({"server": "redis 9.0.0"}, "2", UNKNOWN),
        "a newer version that agrees": ({"server": "valkey 10.0.0"}, "1", VALID),
    },
)
def test_a_newer_server_may_have_changed_a_reply(options, reply, expected):
    assert_exit_code(run_of(("GET a", reply), **options).judge(), "linearizable", expected)
