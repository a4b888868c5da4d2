"""The scenarios that `dialogues` sets aside, and the faults that suspend its rules."""

from msgspec.structs import replace

from harness.environments.protocol import EnvironmentInfo
from harness.history.events import Digests, Primaries
from harness.plugins.fuzzers.dialogues import search as scenario_search
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import (
    RedisRun,
    assert_exit_code,
    set_aside,
    table,
)
from tests.support.redis_plugin.scenarios import scenario_operations

CORRECT = "a 0-1 SET k 1 => OK"
STALE_READ = f"{CORRECT}\nb 2-3 GET k => nil"


class Dialogues(RedisRun):
    """A run whose scenarios all last from 1,000 to 2,000 ms."""

    def __init__(self, *texts, simulated=False, **options):
        super().__init__("dialogues", clock_error_ms=1, **options)
        if simulated:
            environment = EnvironmentInfo(environment="simulated", simulated=True)
            self.record = replace(self.record, environment=environment)
        self.event(61_500, Digests())
        for text in texts:
            self.scenario(text)

    def scenario(self, text, **transcript):
        self._operations += scenario_operations(next(self._processes), text, **transcript)

    def disturb(self, cause, at):
        if cause == "failover":
            self.event(60_000, Primaries(changes=[(0, "s1", "n1"), (at * MS, "s1", "n2")]))
        elif cause == "slow-disk":
            self.fault(cause, at, 9000, fsync_ms=10)
        elif cause:
            self.fault(cause, at, 9000)


@table(("demoted", "expected"), {"on a replica": (True, VALID), "on a primary": (False, INVALID)})
def test_a_scenario_on_a_demoted_node_is_not_checked(demoted, expected):
    run = Dialogues(CORRECT)
    run.scenario(STALE_READ, demoted=demoted)
    results = run.judge()
    assert_exit_code(results, "dialogues", expected)
    assert set_aside(results, "dialogues") == ({"replica": 1} if demoted else {})


@table(("decided", "expected"), {"one in 20": (19, VALID), "one in 19": (18, UNKNOWN)})
def test_five_percent_of_the_scenarios_may_exceed_the_budget(monkeypatch, decided, expected):
    monkeypatch.setattr(scenario_search, "MAX_STATES", 8)
    concurrent = "\n".join(f"{name} 0- APPEND k {name}" for name in "abcdef")
    run = Dialogues(*[CORRECT] * decided, f"{concurrent}\ng 20-21 GET k => z")
    results = run.judge()
    assert results.claims["dialogues"].evidence["undecided"] == 1
    assert_exit_code(results, "dialogues", expected, gated=UNKNOWN)


@table(
    ("last", "options", "expected", "exemptions"),
    {
        "no reply depends on it": ("GET k => 1", {}, VALID, {}),
        "in a compatibility test": ("GET k => 1", {"answers_as": "redis-7.0"}, UNKNOWN, {}),
        "a reply depends on it": ("GET k => 9", {}, UNKNOWN, {"unknown-effect": 1}),
    },
)
def test_an_unexplained_reply_is_unknown_if_others_depend_on_it(
    last, options, expected, exemptions
):
    text = f"{CORRECT}\na 2-3 SET k 2 NOSUCH => OK\nb 4-5 {last}"
    results = Dialogues(CORRECT, text, **options).judge()
    assert_exit_code(results, "unlike-the-model", expected, gated=UNKNOWN)
    assert_exit_code(results.with_gate(["dialogues"]), "dialogues", UNKNOWN)
    assert set_aside(results, "dialogues") == exemptions


@table(
    ("server", "reply", "expected", "exemptions"),
    {
        "the bug occurs": ("redis 6.2.6", "nil", VALID, {"known-bug": 1}),
        "only its trigger occurs": ("redis 6.2.6", "<nil>", VALID, {}),
        "the engine of the model": ("memorydb_py", "nil", INVALID, {}),
    },
)
def test_a_known_bug_is_excused_and_reported(server, reply, expected, exemptions):
    text = f"""a 0-1 SET k 1 PX 1 => OK\nb 100-101 WATCH k => OK\nb 102-103 MULTI => OK
        b 102-103 GET l => QUEUED\nb 102-103 EXEC => {reply}"""
    results = Dialogues(text, server=server).judge()
    assert_exit_code(results, "dialogues", expected)
    assert set_aside(results, "dialogues") == exemptions


@table(
    ("cause", "at", "expected"),
    {
        "no fault": (None, 0, INVALID),
        "a fault as the scenario ends": ("partition", 2000, VALID),
        "a later fault": ("partition", 2001, INVALID),
        "slow fsync": ("slow-disk", 500, INVALID),
        "a later failover without a known cause": ("failover", 50_000, VALID),
    },
)
def test_a_fault_excuses_an_abort_without_a_write(cause, at, expected):
    run = Dialogues(
        f"""{CORRECT}\nb 2-3 WATCH k => OK\nb 4-5 MULTI => OK
        b 4-5 GET k => QUEUED\nb 4-5 EXEC => nil"""
    )
    run.disturb(cause, at)
    assert_exit_code(run.judge(), "dialogues", expected)


@table(
    ("pushed", "cause", "at", "options", "expected"),
    {
        "bounded delays": (200, None, 0, {}, INVALID),
        "real servers": (200, None, 0, {"simulated": False}, VALID),
        "no transaction log": (200, None, 0, {"promises": ()}, VALID),
        "an entry 50 ms before the timeout": (350, None, 0, {}, INVALID),
        "an entry within the network delay": (361, None, 0, {}, VALID),
        "an entry before six slow fsyncs": (290, "slow-disk", 5000, {}, INVALID),
        "an entry within six slow fsyncs": (301, "slow-disk", 5000, {}, VALID),
        "a slot migration": (200, "move-slots", 500, {}, INVALID),
        "a fault as the scenario ends": (200, "partition", 2000, {}, VALID),
        "a later fault": (200, "partition", 2001, {}, INVALID),
        "a failover 1 s after the scenario": (200, "failover", 3000, {}, VALID),
        "a later failover": (200, "failover", 3001, {}, INVALID),
    },
)
def test_a_replica_must_wake_a_reader_while_delays_are_bounded(
    pushed, cause, at, options, expected
):
    run = Dialogues(
        f"r 0-400 XREAD BLOCK 400 STREAMS k 0-0 => nil\na {pushed}-{pushed} XADD k 1-1 f w => 1-1",
        **{"server": "memorydb_py", "simulated": True, "promises": ["log"], **options},
    )
    run.disturb(cause, at)
    assert_exit_code(run.judge(), "dialogues", expected)


@table(
    ("began", "healed", "replied", "expected"),
    {
        "a reply before the fsync": (500, 9000, 148, INVALID),
        "a reply after the fsync": (500, 9000, 150, VALID),
        "a write before the fault": (1101, 9000, 110, VALID),
        "a reply before the fault ended": (500, 1120, 118, INVALID),
        "a reply as the fault ended": (500, 1120, 120, VALID),
    },
)
def test_a_write_must_wait_for_a_slow_fsync(began, healed, replied, expected):
    run = Dialogues(f"a 100-{replied} SET k 1 => OK", server="memorydb_py", promises=["log"])
    run.fault("slow-disk", began, healed, fsync_ms=50)
    assert_exit_code(run.judge(), "dialogues", expected)


@table(
    ("server", "expected"),
    {"modelled": ("redis 8.8.0", INVALID), "newer": ("redis 9.0.0", UNKNOWN)},
)
def test_a_newer_server_may_have_changed_a_reply(server, expected):
    assert_exit_code(Dialogues(STALE_READ, server=server).judge(), "dialogues", expected)
