"""Scripted multi-connection scenarios: the replies that one server can and cannot return."""

import msgspec
import pytest

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.environments.protocol import EnvironmentInfo
from harness.history import History, events
from harness.history.events import FaultBegan, FaultEnded
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.dialogues import search as scenario_search
from harness.plugins.fuzzers.dialogues.checker import (
    CONTRADICTION,
    REPLY_AFTER_CLUSTERDOWN,
    LinearizableScenarios,
)
from harness.plugins.fuzzers.dialogues.history import REFUSED
from harness.plugins.fuzzers.server_info import model_of
from harness.redis.checkers.commit_time import VISIBLE_BEFORE_DURABLE, SlowFsyncIntervals
from tests.support.history_builders import MS, make_run_record
from tests.support.redis_plugin.scenarios import (
    BEGIN,
    DURATION,
    scenario_operations,
)

SLOW_DISK = FaultBegan(fault="slow-disk", did={"fsync_ms": 50})
PARTITION = FaultBegan(fault="partition", did={})
SLOT_MIGRATION = FaultBegan(fault="move-slots", did={})


def check_scenarios(
    *texts: str,
    fault: FaultBegan | None = None,
    fault_at: int = 0,
    logged: bool = True,
    server: str = "memorydb_py",
    simulated: bool = False,
    closes: bool = False,
    **more,
) -> Verdict:
    ops = [
        op for number, text in enumerate(texts) for op in scenario_operations(number, text, **more)
    ]
    if fault is not None:
        ops += events.operations(fault, None, 0, fault_at)
        ops += events.operations(FaultEnded(fault=fault.fault), None, 0, 3 * DURATION)
    ops += events.operations(events.Ended(), None, 0, 4 * DURATION)
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    claim = LinearizableScenarios(model_of(server), logged=logged, closes=closes)
    run = make_run_record(clock_error_ms=1)
    if simulated:
        environment = EnvironmentInfo(environment="simulated", simulated=True)
        run = msgspec.structs.replace(run, environment=environment)
    return claim.check(Recorded(History(ops), run))


def violation_types(verdict: Verdict) -> list[str]:
    return list(verdict.evidence.get("violations", ()))


WATCHED = """
    a 0-1 SET k 1 PX 100 => OK
    b 2-3 WATCH k => OK
    {}
    b 20-21 MULTI => OK
    b 20-21 GET other => QUEUED
    b {}
"""
DONE, NIL = "20-21 EXEC => <nil>", "20-21 EXEC => nil"
# Each case: a scenario with a placeholder, its valid replacements and its invalid replacements.
CASES = {
    "a stale read": ("a 0-1 SET k 1 => OK\nb 2-3 GET k => {}", ["1"], ["nil", "2"]),
    "a read during a write": ("a 0-9 SET k 1 => OK\nb 2-3 GET k => {}", ["1", "nil"], ["2"]),
    "a pipeline keeps its order": ("a 0-9 SET k 1 => OK\na 0-9 GET k => {}", ["1"], ["nil"]),
    "a write without a reply": (
        "c 0-1 SET l 1 => OK\na 0- SET k 1\nb 2-3 GET k => 1\nb 4-5 GET k => {}", ["1"], ["nil"]),
    "a write without a reply may never execute": (
        "c 0-1 SET l 1 => OK\na 0- SET k 1\nb 2-3 GET k => {}", ["1", "nil"], ["2"]),
    "a rejected write has no effect": (
        f"a 0-1 SET l 1 => OK\nx 0-1 SET k 1 => !{REFUSED}\nb 2-3 GET k => {{}}", ["nil"], ["1"]),
    "another node rejects a read or is up to date": (
        "a 0-1 SET k 1 => OK\nx 2-3 EVAL GET k => <{}>", [f"!{REFUSED}", "1"], ["nil"]),
    "a replica is behind, but never goes back": (
        "a 0-1 SET k 1 => OK\na 2-3 SET k 2 => OK\nr 4-5 GET k => 1\nr 6-7 GET k => {}",
        ["1", "2"], ["nil"]),
    "a watched key changes": (WATCHED.format("a 4-5 APPEND k x => :2", "{}"), [NIL], [DONE]),
    "a watched key does not change": (WATCHED.format("a 4-5 GET k => 1", "{}"), [DONE], [NIL]),
    "a write that changes nothing": (
        WATCHED.format("a 4-5 SETNX k 2 => :0", "{}"), [DONE, NIL], []),
    "a watched key expires": (
        WATCHED.format("a 4-5 GET k => 1", "{}"), ["150-151 EXEC => nil"],
        ["150-151 EXEC => <nil>"]),
    "a command that was not queued": (
        "b 0-1 SET l 1 => OK\na 0-1 MULTI => OK\na 0-1 GET => !ERR\n"
        "a 0-1 GET k => QUEUED\na 0-1 EXEC => {}",
        ["!EXECABORT"], ["<nil>"]),
    "a transaction is atomic": (
        """a 0-9 MULTI => OK\na 0-9 SET k 1 => QUEUED\na 0-9 SET l 1 => QUEUED
        a 0-9 EXEC => <OK;OK>\nb 2-3 MGET k l => {}""", ["[1,1]", "[nil,nil]"], ["[1,nil]"]),
    "a push unblocks a client": (
        "b {}\na 10-11 RPUSH l w => :1", ["0-11 BLPOP k l 0.1 => [l,w]"],
        ["0-100 BLPOP k l 0.1 => nil"]),
    "a client blocks until its timeout": (
        "a 0-1 SET l 1 => OK\nb 0-{} BLPOP k 0.1 => nil", ["100"], ["30"]),
    "a blocked client receives a pushed element": (
        """b 0-11 BLPOP k l 0.1 => {}\na 9-11 MULTI => OK\na 9-11 RPUSH l w => QUEUED
        a 9-11 RPUSH k v => QUEUED\na 9-11 EXEC => <:1;:1>""", ["[l,w]", "[k,v]"], ["[l,v]"]),
    "a key exists until it expires": (
        "a 0-1 SET k 1 PX 100 => OK\nb {}",
        ["50-51 GET k => 1", "99-101 GET k => 1", "99-101 GET k => nil", "150-151 GET k => nil"],
        ["50-51 GET k => nil", "150-151 GET k => 1"]),
    "a transaction reads a key that it has set to expire in the past": (
        """c 0-1 SET l 1 => OK\na 2-3 MULTI => OK\na 2-3 SET k 1 PXAT 1 => QUEUED
        a 2-3 GET k => QUEUED\na 2-3 EXEC => <OK;{}>""", ["nil"], ["2"]),
    "Lua has doubles": (
        "a 0-1 SET k 9007199254740992 => OK\na 2-3 EVAL INCR k => <:9007199254740992>\n"
        "a 4-5 GET k => {}", ["9007199254740993"], ["9007199254740992"]),
    "Lua also rounds the integers in an array": (
        "a 0-1 EVAL BITFIELD k INCRBY u63 0 9007199254740993 => <[:{}]>",
        ["9007199254740992"], ["1"]),
}  # fmt: skip


@pytest.mark.parametrize(("text", "correct", "wrong"), CASES.values(), ids=CASES)
def test_possible_replies_are_accepted_and_impossible_replies_are_rejected(
    text: str, correct: list[str], wrong: list[str]
) -> None:
    for reply in correct:
        verdict = check_scenarios(text.format(reply))
        assert verdict.valid is True, verdict.why
    for reply in wrong:
        assert violation_types(check_scenarios(text.format(reply))) == [CONTRADICTION], reply


@pytest.mark.parametrize(
    "text",
    [
        "a 0-70 SET k 1 => OK\nb 2-{} GET k => 1",
        "a 0-70 SET k 1 => OK\nb 2-{} LLEN k => !WRONGTYPE",
        "a 0-{} SET k 1 => OK",
        "a 0-70 SET k 1 => OK\nr 2-{} GET k => 1",
        "b 0-0 WATCH k => OK\na 1-70 SET k 1 => OK\nb 2-3 MULTI => OK\nb 2-{} EXEC => nil",
        "b 0-{} BLPOP k 1 => [k,w]\na 1-70 RPUSH k w => :1",
    ],
)
def test_a_write_must_not_be_visible_before_it_can_be_durable(text: str) -> None:
    assert violation_types(check_scenarios(text.format(5), fault=SLOW_DISK)) == [
        VISIBLE_BEFORE_DURABLE
    ]
    assert check_scenarios(text.format(52), fault=SLOW_DISK).valid is True
    assert check_scenarios(text.format(5)).valid is True, (
        "without the fault, the fsync time is unknown"
    )
    assert check_scenarios(text.format(5), fault=SLOW_DISK, logged=False).valid is True


def test_each_fsync_delay_applies_until_the_next_slow_disk_event() -> None:
    def slow(number: int, ms: int) -> FaultBegan:
        return FaultBegan(fault="slow-disk", number=number, did={"fsync_ms": ms})

    def ended(number: int) -> FaultEnded:
        return FaultEnded(fault="slow-disk", number=number)

    fault_events = [
        (0, slow(0, 10)),
        (100, ended(0)),
        (100, slow(1, 20)),
        (200, slow(2, 5)),
        (300, ended(1)),
        (400, ended(2)),
    ]
    ops = [
        op
        for n, (ms, event) in enumerate(fault_events)
        for op in events.operations(event, None, 2 * n, ms * MS)
    ]
    syncs = SlowFsyncIntervals(Recorded(History(ops)))
    times = [syncs.earliest_durable_time(ms * MS) // MS for ms in (50, 95, 150, 250, 350)]
    assert times == [60, 100, 170, 255, 350]


@pytest.mark.parametrize(
    ("commands", "is_exposed"),
    [
        (["BLMOVE absent k LEFT RIGHT 0.01 => nil"], False),
        (["LMOVE absent k LEFT RIGHT => nil"], False),
        (["BLPOP s k 0.01 => !WRONGTYPE"], False),
        (["RENAME absent k => !ERR"], False),
        (["INCRBY k x => !ERR"], False),
        (["EVAL RPOPLPUSH absent k => <nil>"], False),
        (["MULTI => OK", "RPOPLPUSH absent k => QUEUED", "EXEC => <nil>"], False),
        (["GET k => nil"], True),
        (["BLMOVE k absent LEFT RIGHT 0.01 => nil"], True),
        (["RENAME k absent => !ERR"], True),
        (["MULTI => OK", "GET s => QUEUED", "GET k => QUEUED", "EXEC => <1;nil>"], True),
    ],
    ids=str,
)
def test_only_a_command_that_reads_an_expired_key_exposes_its_deletion(
    commands: list[str], is_exposed: bool
) -> None:
    """The key k expires at about 200 ms.

    From 100 ms on each fsync takes 50 ms, so the deletion of k is not durable when the commands
    return.
    """
    lines = ["a 0-1 SET s 1 => OK", "a 0-1 SET k 1 PX 200 => OK"]
    text = "\n".join([*lines, *(f"b 210-221 {command}" for command in commands)])
    slow = {"fault": SLOW_DISK, "fault_at": BEGIN + 100 * MS}
    assert violation_types(check_scenarios(text, **slow)) == (
        [VISIBLE_BEFORE_DURABLE] if is_exposed else []
    )
    if not is_exposed:
        assert violation_types(check_scenarios(f"{text}\nb 400-401 GET k => 1", **slow)) == [
            CONTRADICTION
        ]


def test_watch_may_treat_a_key_as_expired_before_its_deletion_is_durable() -> None:
    text = """a 0-60 SET k 1 PX 70 => OK\nb 80-81 WATCH k => OK\nb 82-130 GET k => nil
        b 131-132 MULTI => OK\nb 131-132 GET k => QUEUED\nb 131-132 EXEC => <nil>"""
    assert check_scenarios(text, fault=SLOW_DISK).valid is True


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("b 0-400 BLPOP k 0.4 => nil\na {0}-{0} RPUSH k w => :1", SLOT_MIGRATION),
        ("r 0-400 XREAD BLOCK 400 STREAMS k 0-0 => nil\na {0}-{0} XADD k 1-1 f w => 1-1", None),
    ],
    ids=["its slot moves", "at a replica"],
)
def test_a_blocked_client_must_be_woken_if_delays_are_bounded(
    text: str, fault: FaultBegan | None
) -> None:
    assert violation_types(check_scenarios(text.format(200), fault=fault, simulated=True)) == [
        CONTRADICTION
    ]
    assert check_scenarios(text.format(380), fault=fault, simulated=True).valid is True
    assert check_scenarios(text.format(200), fault=PARTITION, simulated=True).valid is True
    assert check_scenarios(text.format(200), fault=fault).valid is True


def test_a_disconnected_client_pops_nothing() -> None:
    text = "q 0- BLPOP k 0.4\nq 3- hang up\na {0}-{0} RPUSH k w => :1\na 90-91 LLEN k => :{1}"
    assert violation_types(check_scenarios(text.format(40, 0), simulated=True)) == [CONTRADICTION]
    assert check_scenarios(text.format(40, 1), simulated=True).valid is True
    assert check_scenarios(text.format(5, 0), simulated=True).valid is True, (
        "the close may be in flight"
    )
    assert check_scenarios(text.format(40, 0), simulated=True, fault=PARTITION).valid is True
    assert check_scenarios(text.format(40, 0)).valid is True


def test_no_reply_follows_clusterdown_if_the_target_guarantees_that() -> None:
    text = f"a 0-1 SET k 1 => OK\nb 2-3 GET k => !{REFUSED}\nb 2-3 MULTI => OK"
    assert violation_types(check_scenarios(text, outlived=2, closes=True)) == [
        REPLY_AFTER_CLUSTERDOWN
    ]
    assert check_scenarios(text, outlived=2).valid is True


def test_a_fault_may_make_a_transaction_fail() -> None:
    text = WATCHED.format("a 4-5 GET k => 1", NIL)
    assert check_scenarios(text, fault=PARTITION).valid is True
    assert check_scenarios(text, fault=SLOW_DISK, logged=False).valid is False


def test_flushall_in_another_scenario_explains_keys_missing_afterwards() -> None:
    gone = "a 0-1 SET k 1 => OK\na 20-21 GET k => nil"
    assert check_scenarios(gone, "a 10-11 FLUSHALL => OK").valid is True
    assert check_scenarios(gone, "a 10- FLUSHALL").valid is True
    assert check_scenarios(gone, "a 30-31 FLUSHALL => OK").valid is False
    queued = "a 0-1 MULTI => OK\na 0-1 FLUSHALL => QUEUED\na {} EXEC => <OK>"
    assert check_scenarios(gone, queued.format("10-11")).valid is True
    assert check_scenarios(gone, queued.format("30-31")).valid is False


def test_flushall_may_have_gone_to_another_shard() -> None:
    text = "a 0-1 SET k 1 => OK\nb 2-3 FLUSHALL => OK\na 4-5 GET k => 1"
    assert check_scenarios(text).valid is False
    assert check_scenarios(text, several=True).valid is True


def test_many_flushes_without_a_reply_do_not_exhaust_the_search() -> None:
    wrong = "a 0-1 SET k 1 => OK\na 20-21 GET k => 2"
    assert violation_types(check_scenarios(wrong, *["a 10- FLUSHALL"] * 30)) == [CONTRADICTION]


def test_the_verdict_is_unknown_without_a_successful_write() -> None:
    assert check_scenarios(f"a 0-1 SET k 1 => !{REFUSED}\na 2-3 GET k => nil").valid == UNKNOWN


@pytest.mark.parametrize(
    "text",
    [
        "a 0-1 SET k 1 => OK\na 2-3 EVAL SET k 2 => <!ERR>\na 4-5 GET k => 1",  # an ACL denied SET
        "a 0-1 SET k 1 PX 10 => OK\nb 30-31 WATCH k => OK\n"
        "b 32-33 MULTI => OK\nb 32-33 EXEC => nil",
        # the separate check `unlike-the-model` reports this impossible reply
        "a 0-1 SET k 1 => OK\na 2-3 GET k => :7",
    ],
)
def test_only_real_servers_may_deviate_from_the_model_in_known_ways(text: str) -> None:
    assert check_scenarios(text, server="redis 6.2").valid is True
    assert check_scenarios(text).valid is False


@pytest.mark.parametrize(("server", "is_valid"), [("redis 7.0", True), ("redis 7.2", False)])
def test_a_reader_that_a_deleted_entry_woke_is_excused_by_version(
    monkeypatch: pytest.MonkeyPatch, server: str, is_valid: bool
) -> None:
    replies = {"no-entries": [["k", []]], "1-1": "1-1", "2-1": "2-1"}
    monkeypatch.setattr("tests.support.redis_plugin.scenarios.parse_reply", replies.get)
    text = """a 0-1 XADD k 1-1 f v => 1-1
        b 2-11 XREAD BLOCK 400 STREAMS k 1-1 => no-entries
        a 10-11 XADD k MAXLEN 0 2-1 f v => 2-1"""
    assert check_scenarios(text, server=server).valid is is_valid


def test_a_stale_read_on_a_demoted_node_gives_an_unknown_verdict() -> None:
    assert check_scenarios("a 0-1 SET k 1 => OK\nb 2-3 GET k => nil", demoted=True).valid == UNKNOWN


def test_the_first_wrong_reply_is_reported_with_the_preceding_steps() -> None:
    verdict = check_scenarios("a 0-1 SET k 1 => OK\nb 2-3 GET k => 7\nb 4-5 GET k => 8")
    (finding,) = verdict.evidence["findings"]
    assert finding["sentence"] == (
        "n1 replied to GET k with 7 at 1.003 s, which contradicts the earlier commands and "
        "replies; expected 1"
    )
    assert [row["what"] for row in finding["rows"]] == ["dialogue 0", "SET k 1", "GET k"]


@pytest.mark.parametrize(
    ("server", "text", "faulty", "correct", "bug"),
    [
        (
            "Redis 6.2.6",
            """a 0-1 SET k 1 PX 1 => OK\nb 100-101 WATCH k => OK\nb 102-103 MULTI => OK
            b 102-103 GET l => QUEUED\nb 102-103 EXEC => {}""",
            "nil",
            "<nil>",
            "stale-key-aborts-watch",
        ),
        (
            "Redis 7.0.15",
            """a 0-1 XGROUP CREATE k g 0 MKSTREAM => OK\nb 2-3 WATCH k => OK
            a 4-5 XGROUP DESTROY k g => :1\nb 6-7 MULTI => OK\nb 6-7 GET l => QUEUED
            b 6-7 EXEC => {}""",
            "<nil>",
            "nil",
            "xgroup-misses-watchers",
        ),
        (
            "Redis 7.0.15",
            """a 0-1 RPUSH l 1 => :1\nb 2-102 BLPOP k 0.1 => {}\na 10-11 SET k 1 => OK
            a 12-13 SORT l STORE k => :1""",
            "nil",
            "[k,1]",
            "overwrite-wakes-nobody",
        ),
    ],
)
def test_a_known_bug_is_reported_only_if_it_occurred(server, text, faulty, correct, bug) -> None:
    for reply, expected in (faulty, [bug]), (correct, []):
        verdict = check_scenarios(text.format(reply), server=server, logged=False)
        assert verdict.valid is True, verdict.why
        assert [label.split()[0] for label in verdict.evidence.get("known_bugs", ())] == expected


@pytest.mark.parametrize(
    "steps",
    [
        "a 2-3 MULTI => OK\na 2-3 GET k => 1",
        "a 2-3 WATCH k => QUEUED",
        "a 2-3 EVAL GET k => !ERR",
        "a 2-3 MULTI => OK\na 2-3 GET k => QUEUED\na 2-3 EXEC => OK",
    ],
)
def test_a_reply_that_no_state_explains_is_a_violation(steps: str) -> None:
    verdict = check_scenarios(f"a 0-1 SET k 1 => OK\n{steps}")
    assert (verdict.valid, violation_types(verdict)) == (False, [CONTRADICTION])


def test_a_scenario_with_too_many_interleavings_is_unknown(monkeypatch) -> None:
    monkeypatch.setattr(scenario_search, "MAX_STATES", 0)
    verdict = check_scenarios("a 0-9 SET k 1 => OK\nb 2-3 GET k => 2")
    assert (verdict.valid, verdict.evidence["undecided"]) == (UNKNOWN, 1)
