"""Each row is a lock that n1 grants to `a` at 1 s, and that n2 grants to `b` at 3 s."""

import pytest

from harness.history.events import Evicted, EvictionPeriod
from harness.inputs import known_secrets
from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.locks import tracker
from harness.spec import Spec
from tests.plugins.applications.checking.symptoms.scenario import (
    NOSCRIPT,
    NULL,
    OK,
    ONE,
    READONLY,
    ns,
    outcome,
)
from tests.plugins.applications.locks.scripted import ZERO, LockScenario

REQUIRED = Spec(application="worker", fail_on=("two-holders",))
A, B = "token-of-a", "token-of-b"
QUEUED = b"+QUEUED\r\n"


class Split(LockScenario):
    def __init__(self, folder, processes=("a.py (pid 1)", "b.py (pid 2)"), **options):
        super().__init__(folder, **options)
        self.a, self.b = self.worker("n1", processes[0]), self.worker("n2", processes[1])
        self.other = self.worker("n1", "admin (pid 3)")
        self.fault("partition-primary", 0.5, 9)
        self.promote(2, "n2")

    def both(self, options="NX PX 5000"):
        self.acquire(1, self.a, A, options)
        self.acquire(3, self.b, B, options)
        self.release(3.5, self.b, B)
        return self

    def verdict(self, spec=REQUIRED):
        return self.verdicts(20, spec)["two-holders"]

    def result(self):
        verdict = self.verdict()
        return "untested" if verdict.occasions == 0 else outcome(verdict)


def transaction(run, time, connection, command, reply):
    run.call(time, connection, "MULTI")
    run.call(time + 0.01, connection, command, QUEUED)
    run.call(time + 0.02, connection, "EXEC", reply)


def in_database_1(run, command):
    run.call(1.5, run.other, "SELECT 1")
    run.call(2, run.other, command, ONE)


def evicted(run, since, until):
    period = EvictionPeriod(ns(since), ns(until), 1, "allkeys-lru")
    run.note(10, Evicted(node="n1", keys=1, policy="allkeys-lru", periods=[period]))


ROWS = {
    "nothing": (lambda r: None, "possible"),
    "release before": (lambda r: r.release(2.9, r.a, A), "passed"),
    "release after": (lambda r: r.release(3.1, r.a, A), "possible"),
    "release in flight": (lambda r: r.release(2.9, r.a, A, takes=4), "passed"),
    "release without a reply": (lambda r: r.release(2.9, r.a, A, None), "passed"),
    "refused release": (lambda r: r.release(2.9, r.a, A, READONLY), "passed"),
    "release of a lost lock": (lambda r: r.release(2.9, r.a, A, ZERO), "passed"),
    "release of another token": (lambda r: r.release(2, r.other, "stale", ZERO), "possible"),
    "the same without a reply": (lambda r: r.release(2, r.other, "stale", None), "possible"),
    "shortened lease": (lambda r: r.extend(2, r.a, A, 900), "passed"),
    "less shortened lease": (lambda r: r.extend(2, r.a, A, 1100), "possible"),
    "shortening in flight": (lambda r: r.extend(2, r.a, A, 900, takes=4), "unknown"),
    "extension of a lost lock": (lambda r: r.extend(2, r.a, A, 5000, ZERO), "passed"),
    "extension without its script": (lambda r: r.extend(2, r.a, A, 5000, NOSCRIPT), "possible"),
    "DEL by anybody": (lambda r: r.call(2, r.other, "DEL x lock", ONE), "passed"),
    "DEL of another key": (lambda r: r.call(2, r.other, "DEL x", ONE), "possible"),
    "DEL in another database": (lambda r: in_database_1(r, "DEL lock"), "possible"),
    "DEL in flight": (lambda r: r.call(2.99, r.other, "UNLINK lock", ONE, takes=0.05), "passed"),
    "DEL before, unanswered": (lambda r: r.call(0.7, r.other, "DEL lock", None), "unknown"),
    "DEL before, answered": (lambda r: r.call(0.7, r.other, "DEL lock", ONE), "possible"),
    "refused DEL by anybody": (lambda r: r.call(2, r.other, "DEL lock", READONLY), "possible"),
    "refused DEL by the holder": (lambda r: r.call(2, r.a, "DEL lock", READONLY), "passed"),
    "DEL in a transaction": (
        lambda r: transaction(r, 2, r.a, "DEL lock", b"*1\r\n:1\r\n"),
        "passed",
    ),
    "GET of a lost lock": (lambda r: r.call(2, r.a, "GET lock", NULL), "passed"),
    "GET by anybody": (lambda r: r.call(2, r.other, "GET lock", NULL), "possible"),
    "overwrite": (lambda r: r.call(2, r.other, "SET lock x PX 1"), "passed"),
    "rename": (lambda r: r.call(2, r.other, "RENAME lock x"), "passed"),
    "foreign PEXPIRE": (lambda r: r.call(2, r.other, "PEXPIRE lock 1", ONE), "unknown"),
    "unknown command": (lambda r: r.call(2, r.other, "MODULE.DROP lock"), "unknown"),
    "FLUSHDB": (lambda r: r.call(2, r.other, "FLUSHDB"), "passed"),
    "FLUSHDB in another database": (lambda r: in_database_1(r, "FLUSHDB"), "possible"),
    "FLUSHALL in another database": (lambda r: in_database_1(r, "FLUSHALL"), "passed"),
    "WAIT falls short": (lambda r: r.call(1.1, r.a, "WAIT 1 500", ZERO, takes=2.5), "passed"),
    "WAIT confirms": (lambda r: r.call(1.1, r.a, "WAIT 1 500", ONE), "possible"),
    "clock fault before": (lambda r: r.fault("clock-jump", 2, 2.5), "unknown"),
    "clock fault after": (lambda r: r.fault("clock-jump", 4, 5), "possible"),
    "eviction during": (lambda r: evicted(r, 2, 2.5), "unknown"),
    "eviction after": (lambda r: evicted(r, 4, 5), "possible"),
    "unrecorded writer": (
        lambda r: r.note(10, UnrecordedTrafficSeen(written={"n1": {"del": 1}})),
        "unknown",
    ),
    "holder gave up": (
        lambda r: r.frame(1.0005, frames.CLOSING, r.a, frames.BY_APPLICATION),
        "passed",
    ),
}


@pytest.mark.parametrize("is_traced", [True, False])
@pytest.mark.parametrize("row", ROWS)
def test_what_ends_a_lease(tmp_path, row, is_traced):
    action, expected = ROWS[row]
    run = Split(tmp_path, is_traced=is_traced).both()
    action(run)
    if row == "shortened lease" and not is_traced:
        expected = "unknown"  # the script may have added its argument to the TTL
    assert run.result() == expected, run.verdict().why


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("px 2100 nx", "possible"),
        ("EX 3 NX", "possible"),
        ("NX", "possible"),
        ("NX EX 2", "passed"),
        ("NX PX 2010", "passed"),  # within the margin for clocks
    ],
)
def test_the_length_of_a_lease(tmp_path, options, expected):
    assert Split(tmp_path).both(options).result() == expected


def test_a_lease_begins_when_its_request_is_sent(tmp_path):
    run = Split(tmp_path)
    run.acquire(1, run.a, A, "NX PX 1900", takes=1.5)
    run.acquire(3, run.b, B)
    run.release(3.5, run.b, B)
    assert run.result() == "passed"


@pytest.mark.parametrize("is_traced", [True, False])
def test_an_extension_prolongs_a_lease(tmp_path, is_traced):
    run = Split(tmp_path, is_traced=is_traced).both("NX PX 1000")
    run.extend(1.5, run.a, A, 2000)
    assert run.result() == "possible"


def test_an_undelivered_acquisition_has_no_holder(tmp_path):
    run = Split(tmp_path)
    run.acquire(1, run.a, A, reply=None)
    run.frame(1.001, frames.REPLY, run.a, OK)
    run.acquire(3, run.b, B)
    run.release(3.5, run.b, B)
    assert run.result() == "passed"


def test_a_slow_delete_excuses_only_one_overlap(tmp_path):
    run = Split(tmp_path)
    run.call(0.7, run.other, "DEL lock", ONE, takes=8)
    for time in (3, 4, 5):
        run.acquire(time, run.a, f"a{time}")
        run.acquire(time + 0.1, run.b, f"b{time}")
        run.call(time + 0.2, run.a, "DEL lock", ONE)
        run.call(time + 0.3, run.b, "DEL lock", ONE)
    evidence = run.verdict().evidence
    assert (evidence["second_holders"], evidence["undecided"]) == (2, 1)


@pytest.mark.parametrize(
    ("processes", "second", "releases_first", "expected"),
    [
        (("p", "p"), B, False, "passed"),  # the process abandoned its first token
        (("p", "p"), B, True, "possible"),  # two threads
        (("p", "p"), A, True, "passed"),
        (("", ""), A, True, "passed"),
        (("p", "q"), A, True, "possible"),
        (("", ""), B, False, "possible"),
    ],
)
def test_the_same_holder_may_acquire_again(tmp_path, processes, second, releases_first, expected):
    run = Split(tmp_path, processes)
    run.acquire(1, run.a, A)
    run.acquire(3, run.b, second)
    run.release(3.5, run.b, second)
    if releases_first:
        run.release(4, run.a, A)
    assert run.result() == expected


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("", "", "untested"),
        ("", "DEL lock", "possible"),
        ("GET lock", "DEL lock", "possible"),
        ("GET lock", "", "untested"),
    ],
    ids=["marker", "lock", "polling lock", "cache"],
)
def test_only_a_key_that_its_holders_release_is_a_lock(tmp_path, before, after, expected):
    run = Split(tmp_path)
    for time, connection in (1, run.a), (3, run.b):
        if before:
            run.call(time - 0.1, connection, before, NULL)
        run.acquire(time, connection, "1")
        if after:
            run.call(time + 3, connection, after, ONE)
    assert run.result() == expected


def test_databases_and_independent_servers_have_their_own_locks(tmp_path):
    run = Split(tmp_path).both()
    run.call(0.1, run.a, "SELECT 1")
    run.acquire(3.2, run.worker("n4", "c.py (pid 4)"), "token-of-c")
    assert run.result() == "passed"


REDLOCK = """-- Return 0 if an entry already exists.
for i, key in ipairs(KEYS) do if redis.call("exists", key) == 1 then return 0 end end
for i, key in ipairs(KEYS) do redis.call("set", key, ARGV[1], "PX", ARGV[2]) end
return #KEYS"""
SET_NX = "redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])"
SETNX = """if redis.call('setnx', KEYS[1], ARGV[1]) == 1 then
redis.call('pexpire', KEYS[1], ARGV[2]) return 1 end return 0"""
TRACE = "set lock {} NX PX 5000"


@pytest.mark.parametrize("is_traced", [True, False])
@pytest.mark.parametrize(
    ("source", "trace", "reply", "expected"),
    [
        (REDLOCK, "exists lock; set lock {} PX 5000", ONE, "possible"),
        (REDLOCK, "exists lock", ZERO, "untested"),
        (f"return {SET_NX}", TRACE, OK, "possible"),
        (f"return {SET_NX}", TRACE, NULL, "untested"),
        (f"if {SET_NX} then return 1 else return 0 end", TRACE, ONE, "possible"),
        (f"local ok = {SET_NX} if ok then return 1 end return 0", TRACE, ONE, "possible"),
        (SETNX, "setnx lock {}; pexpire lock 5000", ONE, "possible"),
        (SETNX, "setnx lock {}; pexpire lock 1000", ONE, "passed"),
        (f"if {SET_NX} then return 0 else return 1 end", TRACE, ONE, "unknown"),
        (f"{SET_NX} return 1", TRACE, ONE, "unknown"),
    ],
    ids=range(10),
)
def test_acquisitions_in_scripts(tmp_path, source, trace, reply, expected, is_traced):
    run = Split(tmp_path, is_traced=is_traced)
    for time, connection, token in (1, run.a, A), (3, run.b, B):
        run.script(time, connection, source, f"{token} 5000", reply, trace.format(token))
        run.release(time + 3, connection, token)
    assert run.result() == (expected if is_traced else "unknown")


def test_an_acquisition_in_a_transaction(tmp_path):
    run = Split(tmp_path)
    transaction(run, 1, run.a, f"SET lock {A} NX PX 5000", b"*1\r\n+OK\r\n")
    run.acquire(3, run.b, B)
    run.release(3.5, run.b, B)
    assert run.result() == "possible"


@pytest.mark.parametrize(("fault", "expected"), [("kill", "possible"), ("slow", "unknown")])
def test_one_node_must_have_lost_data(tmp_path, fault, expected):
    run = LockScenario(tmp_path)
    run.acquire(1, run.worker("n1"), A)
    run.fault(fault, 2, 2.5, node="n1")
    run.acquire(3, second := run.worker("n1", time=2.9), B)
    run.release(3.5, second, B)
    verdict = run.verdicts(20, REQUIRED)["two-holders"]
    assert outcome(verdict) == expected
    assert fault != "kill" or "connection 1 on n1 and connection 2 on n1" in verdict.why
    assert fault != "kill" or "appendfsync=always" in verdict.why


def test_a_finding_names_both_holders_and_the_remedy(tmp_path):
    run = Split(tmp_path).both()
    assert "1 time (1 overlap in a lease that was never released): n1" in run.verdict().why
    run.release(4, run.a, A)
    assert run.verdict().why == (
        "possible: a.py (pid 1) on n1 and b.py (pid 2) on n2 both held the lock lock, which had "
        "two holders 1 time: n1 granted SET lock token-of… NX PX 5000 "
        "at 1.0 s, and before its release or expiry n2 granted SET lock token-of… "
        "NX PX 5000 at 3.0 s; to prevent this, follow each acquisition with WAIT "
        "and give the lock up if too few replicas confirm it, or use a database that loses no "
        "acknowledged write, such as memorydb"
    )


def test_no_part_of_a_secret_is_stored(tmp_path, monkeypatch):
    monkeypatch.setattr(known_secrets, "_learned", {"hunter2-Xq81-secret"})
    known_secrets.redactors.cache_clear()
    run = Split(tmp_path)
    run.acquire(1, run.a, "hunter2-Xq81-secret:1")
    run.acquire(3, run.b, B)
    run.release(3.5, run.b, B)
    try:
        stored = repr(run.activity().locks)
    finally:
        known_secrets.redactors.cache_clear()
    assert "(redacted)" in stored
    assert "hunter" not in stored


def test_an_undecided_overlap_counts_only_if_the_check_is_required(tmp_path):
    run = Split(tmp_path).both()
    run.fault("clock-jump", 2, 2.5)
    verdict = run.verdict(Spec(application="worker"))
    assert (verdict.valid, verdict.of_application) == ("unknown", False)


@pytest.mark.parametrize(("are_locks", "expected"), [(False, "possible"), (True, "unknown")])
def test_markers_cannot_displace_a_lock(tmp_path, monkeypatch, are_locks, expected):
    monkeypatch.setattr(tracker, "MAX_KEYS", 8)
    run = Split(tmp_path).both()
    run.acquire(0.1, run.a, "earlier")
    run.release(0.2, run.a, "earlier")
    run.call(0.1, run.other, "SET seen:0 1 NX EX 60")
    if are_locks:
        run.call(0.2, run.other, "DELIFEQ seen:0 1", ONE)
    for number in range(1, 50):
        run.call(1.5 + number / 100, run.other, f"SET seen:{number} 1 NX EX 60")
    assert run.result() == expected


def test_keys_beyond_the_limit_of_patterns_give_no_finding(tmp_path, monkeypatch):
    monkeypatch.setattr(tracker, "MAX_KEYS", 4)
    run = Split(tmp_path).both()
    for name in "wxyz":
        run.call(0.1, run.other, f"SET {name} 1 NX PX 1")
    assert run.result() == "unknown"
    assert "size limit" in run.verdict().why


@pytest.mark.parametrize("is_traced", [True, False])
@pytest.mark.parametrize(
    ("reply", "command", "sender", "released", "expected"),
    [
        (ZERO, "", "", 3.25, "passed"),
        (ZERO, "CLIENT MAINT_NOTIFICATIONS ON", "pool", 3.25, "passed"),  # a handshake
        (ZERO, "SENTINEL MASTERS", "pool", 3.25, "passed"),
        (ZERO, "GET balance", "holder", 3.25, "passed"),
        (ZERO, "INCR balance", "stranger", 3.25, "passed"),
        (ZERO, "INCR failures", "holder", 3.21, "passed"),  # after the release
        (ZERO, "INCR balance", "holder", 3.25, "possible"),
        (ZERO, "SET balance 5", "holder", 3.25, "possible"),
        (ZERO, "EVALSHA update 1 balance", "holder", 3.25, "possible"),
        (ZERO, "INCR balance", "pool", 3.25, "unknown"),
        (ZERO, "", "", 3.5, "possible"),
        (ZERO, "", "", None, "unknown"),
        (ZERO, "INCR balance", "holder", None, "unknown"),
        (b"-UNBLOCKED\r\n", "", "", 4, "passed"),
        (b"-UNBLOCKED\r\n", "", "", None, "passed"),
        (b"-UNBLOCKED\r\n", "", "", 6, "unknown"),
        (b"-UNBLOCKED\r\n", "INCR balance", "holder", 4, "possible"),
    ],
)
@pytest.mark.parametrize("rival_acquires", [3, 3.205])
def test_a_lease_counts_unless_its_holder_gives_up_after_wait(
    tmp_path, rival_acquires, reply, command, sender, released, expected, is_traced
):
    run = Split(tmp_path, is_traced=is_traced)
    senders = {"holder": run.a, "pool": run.worker("n1", "a.py (pid 1)"), "stranger": run.other}
    run.acquire(rival_acquires, run.b, B)
    run.release(7, run.b, B)
    run.acquire(3.1, run.a, A)
    run.call(3.11, run.a, "WAIT 1 90", reply, takes=0.09)
    if command:
        run.call(3.22, senders[sender], command, ONE)
    if released:
        run.release(released, run.a, A)
    assert run.result() == expected, run.verdict().why


def test_holders_that_give_up_do_not_exhaust_the_size_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(tracker, "MAX_SUSPECTS_PER_FAMILY", 2)
    run = Split(tmp_path)
    run.acquire(2.5, run.b, B)
    for time in (3, 4, 5, 6):
        run.acquire(time, run.a, f"a{time}")
        run.call(time + 0.01, run.a, "WAIT 1 90", ZERO, takes=0.09)
        run.release(time + 0.11, run.a, f"a{time}")
    assert run.result() == "passed"


MISS, HIT, FILL, TOUCH = "GET lock", "GET lock ", "SET lock # NX PX 5000", "PEXPIRE lock 5000"
RENEW = "SET lock # XX PX 5000"
JSON = '{"visits":1}', '{"visits":2}'
# The commands of each process, and the value that each sets. `!` marks an admin's command.
PATTERNS = {
    "leader with PEXPIRE": ([FILL, HIT, TOUCH], (A, B), "possible"),
    "leader with XX": ([FILL, RENEW], (A, B), "possible"),
    "leader with GET and SET": ([FILL, HIT, "SET lock # PX 5000"], (A, B), "possible"),
    "polling leader": ([MISS, FILL, HIT, TOUCH], (A, B), "possible"),
    "polling lock": ([MISS, FILL, "DEL lock"], (A, B), "possible"),
    "polling lock that verifies": ([MISS, FILL, HIT, "DEL lock"], (A, B), "possible"),
    "marker with a separate TTL": ([FILL, TOUCH], (A, B), "untested"),
    "marker with a result": ([FILL, "SET lock done XX PX 5000"], (A, B), "untested"),
    "refreshed marker": ([FILL, RENEW], ("seen", "seen"), "untested"),
    "sliding cache of data": ([MISS, FILL, HIT, TOUCH], JSON, "untested"),
    "sliding cache of numbers": ([MISS, FILL, HIT, TOUCH], ("1041", "1042"), "untested"),
    "sliding cache of one value": ([MISS, FILL, HIT, TOUCH], (A, A), "untested"),
    "sliding cache with readers": ([MISS, FILL, HIT, TOUCH, f"!{TOUCH}"], (A, B), "untested"),
    "cache of data that its filler invalidates": ([MISS, FILL, "DEL lock"], JSON, "untested"),
    "cache with hits": ([MISS, FILL, HIT, HIT, "DEL lock"], (A, B), "untested"),
    "cache that a writer invalidates": ([MISS, FILL, "!DEL lock"], (A, B), "untested"),
}


@pytest.mark.parametrize("pattern", PATTERNS)
def test_leaders_and_polling_locks_differ_from_caches_and_markers(tmp_path, pattern):
    commands, values, expected = PATTERNS[pattern]
    run = Split(tmp_path)
    for start, connection, value in (3, run.a, values[0]), (3.1, run.b, values[1]):
        replies = {MISS: NULL, HIT: f"${len(value)}\r\n{value}\r\n".encode()}
        for step, command in enumerate(commands):
            reply = replies.get(command, OK if command.startswith("SET") else ONE)
            sender = run.other if command.startswith("!") else connection
            run.call(start + step / 2, sender, command.strip("! ").replace("#", value), reply)
    assert run.result() == expected, run.verdict().why


@pytest.mark.parametrize(
    ("renewal", "reply"), [(TOUCH, ZERO), (RENEW.replace("#", A), NULL)], ids=["PEXPIRE", "XX"]
)
def test_a_leader_steps_down_when_its_renewal_finds_no_key(tmp_path, renewal, reply):
    run = Split(tmp_path).both()
    run.call(2.5, run.a, renewal, reply)
    assert run.result() == "passed"


def test_a_leader_that_was_elected_before_the_fault_is_tested(tmp_path):
    run = Split(tmp_path)
    run.acquire(0.1, run.a, A)
    run.call(3, run.a, RENEW.replace("#", A))
    assert run.result() == "passed"
