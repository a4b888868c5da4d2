"""A simulated run ends by reloading each node's AOF."""

import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.campaigns.outcome import outcome_of
from harness.campaigns.replay import replay
from harness.cli.commands import run_command
from harness.judging.failures import failures
from harness.redis.client import RedisConnection
from harness.report.advice import advice
from harness.results import Run
from harness.running.execution.auditing import look_for_crashes, reload_files
from harness.running.phases import PHASES, after
from harness.simulation.sandbox import outside_sandbox
from tests.simulation.real_servers.binaries import BINARIES, REDIS_7, binary_named
from tests.simulation.real_servers.runs import failed_checks, fault, run_on, spec_for

pytestmark = pytest.mark.simulated_servers

CHECK = "persistence"
AOF = {"appendonly": "yes"}
SLOW_REWRITE = ("CONFIG", "SET", "rdb-key-save-delay", 60_000_000)  # microseconds for each key
SWITCH_ON = ("CONFIG", "SET", "appendonly", "yes")
UNLOGGED = "redis.set_repl(redis.REPL_NONE) return redis.call(unpack(ARGV))"


def run_with(folder: Path, *commands, binary=REDIS_7, appended=b"", **fields):
    """Run with one node by default, and change n1 and its file just before the reload."""

    async def send(run):
        connection = RedisConnection(run.env.control_address("n1"), run.credentials, 5)
        await connection.open()
        replies = await connection.calls(*commands)
        await connection.close()
        assert not any(isinstance(each, Exception) for each in replies), replies
        if appended:
            with outside_sandbox():
                (file,) = folder.rglob("*.incr.aof")
                file.write_bytes(file.read_bytes() + appended)

    spec = spec_for(binary_named(binary), **{"nodes": 1, "options": AOF, **fields})
    run = Run(folder / "run")
    pipeline.execute(spec, run, phases=after(look_for_crashes, send))
    return pipeline.judge(run)


def unlogged(*command):
    return "EVAL", UNLOGGED, 0, *command


def test_a_server_that_exits_on_its_file_fails_only_this_check(nothing_left: Path) -> None:
    """After a rewrite, a short write leaves a hole in the file."""
    faults = fault("rewrite", 0.2, 0.6, victim="n1", ms=50), fault("full-disk", 1, 1.4, victim="n1")
    options = {**AOF, "appendfsync": "everysec", "save": "", "auto-aof-rewrite-min-size": "64mb"}
    fields = {"nodes": 1, "concurrency": 2, "value_size": 5000, "time_limit_s": 3}
    checked = run_on(binary_named(REDIS_7), nothing_left, *faults, options=options, **fields)
    assert (checked.results.exit_code, failed_checks(checked)) == (1, {CHECK})
    assert "Bad file format reading the append only file" in checked.results.claims[CHECK].why
    (failure,) = outcome_of(checked).failures
    assert (failure.signature.id, failure.needs_gate) == ("saved-data-unloadable", False)
    assert advice(checked.record, checked.results)[0].command == "harness shrink FOLDER"

    small = nothing_left / "small"
    assert run_command(["shrink", str(checked.run.path), "--results", str(small)]) == 0
    assert json.loads((small / "latest/replay.json").read_text())["identical"] is True
    shrunk = pipeline.load_checked_run(Run(small / "latest"))
    assert (shrunk.record.spec.gate, shrunk.results.exit_code) == ((), 1)
    assert failures(shrunk.results, shrunk.recorded)[0].id == "saved-data-unloadable"
    assert replay(shrunk.run).identical

    page = (shrunk.run.path / "reproduction.md").read_text()
    assert not re.search("MISSING|strace", page)
    steps = ["n1  DEBUG LOADAOF", "padded", "--mount", "mount -t tmpfs", "BGREWRITEAOF"]
    steps += ["/dev/zero", "$(printf %", "rm n1/data/filler", "'DEBUG LOADAOF'"]
    assert re.search("(?s)" + ".*".join(map(re.escape, steps)), page)


@pytest.mark.parametrize("binary", BINARIES)
@pytest.mark.parametrize(
    ("appended", "reason"),
    [
        (b"garbage\r\n", "Bad file format reading the append only file"),
        (b"*1\r\n$2\r\nNO\r\n", "unknown command 'NO'"),
        (b"*3\r\n$3\r\nSET\r\n", "short read while loading the AOF file"),
    ],
    ids=["garbage", "unknown command", "incomplete command"],
)
def test_each_server_reports_why_it_cannot_load_its_file(
    nothing_left: Path, binary: str, appended: bytes, reason: str
) -> None:
    checked = run_with(nothing_left, ("PING",), binary=binary, appended=appended)
    assert (checked.results.exit_code, failed_checks(checked)) == (1, {CHECK})
    assert reason.lower() in checked.results.claims[CHECK].why.lower()
    assert outcome_of(checked).signature.id == "saved-data-unloadable"


@pytest.mark.parametrize(
    ("commands", "difference"),
    [
        ([("SET", "k", 1), unlogged("SET", "k", 2)], "string value"),
        ([("SET", "k", 1, "EX", 100), unlogged("EXPIRE", "k", 200)], "string expiry"),
        ([("SELECT", 3), unlogged("SET", "k", 1)], "string existence in database 3"),
        ([("SET", "k", 1, "PX", 1)], None),
    ],
)
def test_the_file_must_hold_the_data(nothing_left: Path, commands, difference) -> None:
    check = run_with(nothing_left, *commands).results.claims[CHECK]
    assert check.valid is (difference is None)
    assert difference is None or f"they differed in {difference}" in check.why


@pytest.mark.parametrize("loses_group", [False, True])
def test_a_known_bug_is_named_only_for_its_own_difference(
    nothing_left: Path, loses_group: bool
) -> None:
    """Redis does not log the consumer that an XREADGROUP without a result creates."""
    commands = [
        ("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"),
        ("XREADGROUP", "GROUP", "g", "reader", "STREAMS", "s", 0),
        *[unlogged("XGROUP", "CREATE", "s", "other", "$")] * loses_group,
    ]
    check = run_with(nothing_left, *commands).results.claims[CHECK]
    assert check.valid is False
    assert ("the known bug empty-read-consumer" in check.why) is not loses_group


@pytest.mark.parametrize(
    ("options", "commands", "is_skipped"),
    [
        pytest.param({}, [SLOW_REWRITE, SWITCH_ON], True, id="unfinished first rewrite"),
        pytest.param({}, [SLOW_REWRITE, ("BGSAVE",), SWITCH_ON], True, id="scheduled"),
        pytest.param({}, [SWITCH_ON], False, id="first rewrite that finishes"),
        pytest.param(AOF, [SLOW_REWRITE, ("BGREWRITEAOF",)], False, id="unfinished later rewrite"),
    ],
)
def test_only_an_unfinished_first_rewrite_is_skipped(
    nothing_left: Path, options, commands, is_skipped: bool
) -> None:
    checked = run_with(nothing_left, *commands, unlogged("SET", "k", 1), options=options)
    check = checked.results.claims[CHECK]
    assert check.valid == ("unknown" if is_skipped else False)
    assert ("skipped n1, because its first AOF rewrite is unfinished" in check.why) is is_skipped


@pytest.mark.parametrize(("level", "before"), [("warning", "PING"), ("notice", "BGSAVE")])
def test_a_rewrite_that_may_be_the_first_is_not_tested(nothing_left: Path, level, before) -> None:
    commands = SLOW_REWRITE, (before,), ("BGREWRITEAOF",)
    checked = run_with(nothing_left, *commands, options={**AOF, "loglevel": level})
    assert checked.results.claims[CHECK].why.startswith("not tested on n1")


@pytest.mark.parametrize(
    ("name", "arguments", "skipped"),
    [
        ("damage", {"how": "truncate", "files": "*.incr.aof", "seed": 1}, {"n3": "damaged"}),
        ("wipe", {}, {}),  # the node is replaced, and writes new files
        ("failing-sync", {}, {"n3": "failed-sync"}),
    ],
)
def test_a_fault_skips_only_the_node_whose_files_it_harmed(
    nothing_left: Path, name: str, arguments, skipped
) -> None:
    harm = fault(name, 0.5, 1.8, victim="n3", **arguments)
    check = run_on(binary_named(REDIS_7), nothing_left, harm, options=AOF).results.claims[CHECK]
    assert (check.valid, check.evidence["skipped"]) == (True, skipped)
    assert {*check.evidence["reloaded"], *skipped} == {"n1", "n2", "n3"}
    assert ("skipped n3" in check.brief) is bool(skipped)


@pytest.mark.parametrize(
    "fields", [{"options": {**AOF, "enable-debug-command": "no"}}, {"without": ("DEBUG",)}]
)
def test_without_debug_the_check_is_not_tested(nothing_left: Path, fields) -> None:
    results = run_with(nothing_left, ("PING",), **fields).results
    assert results.claims[CHECK].why.startswith("not tested on n1")
    assert (results.exit_code, results.with_gate([CHECK]).exit_code) == (0, 2)


def test_a_run_of_a_release_without_the_reload_replays_without_it(nothing_left: Path) -> None:
    run, spec = Run(nothing_left / "run"), spec_for(binary_named(REDIS_7), nodes=1, options=AOF)
    pipeline.execute(spec, run, phases=[each for each in PHASES if each is not reload_files])
    record = run.read_record()
    run.write_record(replace(record, asked=replace(record.asked, reloads=False)))
    assert CHECK not in pipeline.judge(run).results.claims
    assert replay(run).identical
