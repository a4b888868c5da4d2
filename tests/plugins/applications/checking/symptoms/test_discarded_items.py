"""If the user names `lost-items`, it fails for the items that the database lost."""

import pytest
from msgspec.structs import replace

from harness.history import events
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.result import with_application_result
from harness.plugins.applications.checking.symptoms.discarded_items import discarded_items
from harness.plugins.applications.checking.symptoms.items import LostItems
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.history.client_activity import ItemSummary
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.resp import decode
from harness.verdicts import UNKNOWN
from tests.plugins.applications.checking.failover_recording import NEW, OLD
from tests.plugins.applications.checking.symptoms.queue_program import COMMANDS, Program
from tests.plugins.applications.checking.symptoms.scenario import final_read

CONCERN = {"write_concern": "wait=2"}


def partitioned(tmp_path, kind="list"):
    """Return a program whose next writes the failover loses. The job 1-0 is safe."""
    program = Program(tmp_path / "traffic.bin", None, kind)
    program.run.send(program.add.format("1-0"))
    program.run.start()
    return program


def check(program, *after, **options):
    run = program.run
    run.promote()
    for command in ("SET other 1", *after):
        run.send(command, NEW)
    run.check(**options)
    reads = [program.read, "LRANGE busy 0 -1"]
    reads += ["XINFO GROUPS q", "XPENDING q g - + 99"] * (program.kind == "stream")
    last = final_read({each: decode(run.execute(each, NEW)) for each in reads})
    ops = list(run.recorded.history)
    for event in run.tape.recording(last=last).activity, ApplicationEnded(code=0):
        ops += events.operations(event, None, len(ops), run.tape.time + 2)
    run.recorded = Recorded(History(ops), run.recorded.record)
    verdict = LostItems(Analyzer(RecordedCommands())).check(run.recorded)
    assert verdict.valid is True
    return replace(verdict, occasions=1)


@pytest.mark.parametrize("kind", COMMANDS)
@pytest.mark.parametrize(
    ("options", "replicas", "passes"),
    [
        ({}, None, False),
        ({"may_lose": ("q",)}, None, True),
        ({"may_lose": ("other",)}, None, False),
        ({"may_lose": ("*",), "must_keep": ("q",)}, None, False),
        ({"max_loss_s": 60}, None, True),
        ({"max_loss_s": 0.5}, None, False),
        ({"max_loss_s": 60, "must_keep": ("q",)}, None, False),
        (CONCERN, 0, True),
        (CONCERN, 2, False),
        (CONCERN, None, False),
    ],
)
def test_only_an_option_tolerates_a_lost_addition(tmp_path, kind, options, replicas, passes):
    program = partitioned(tmp_path, kind)
    program.run.send(program.add.format("2-0"))
    if replicas is not None:
        program.run.wait(replicas)
    program.run.sleep(2)
    verdict = check(program, **options)
    assert verdict.evidence["items"]["lost_by_database"] == 1
    assert verdict.as_required().valid is passes


@pytest.mark.parametrize("kind", COMMANDS)
def test_a_lost_completion_is_no_lost_item(tmp_path, kind):
    program = partitioned(tmp_path, kind)
    program.run.send(program.take)
    program.run.send(program.remove.format("1-0"))
    assert check(program, program.take).as_required().valid is True


@pytest.mark.parametrize(("must_keep", "passes"), [("job:*", False), ("other", True)])
def test_an_addition_counts_with_all_keys_of_its_transaction(tmp_path, must_keep, passes):
    program = partitioned(tmp_path)
    program.run.transaction("SET job:2 a", "RPUSH q 2-0")
    assert check(program, may_lose=("*",), must_keep=(must_keep,)).as_required().valid is passes


@pytest.mark.parametrize(("options", "expected"), [(CONCERN, True), ({}, UNKNOWN)])
def test_a_repeated_payload_is_judged_by_its_own_additions(tmp_path, options, expected):
    program = partitioned(tmp_path)
    run = program.run
    run.send("RPUSH q 2-0")
    run.wait(0)
    run.send("RPUSH q 3-0", OLD + 1)
    run.send("RPOP q", OLD + 1)
    assert check(program, "RPUSH q 2-0", **options).as_required().valid is expected


@pytest.mark.parametrize(
    ("call", "options", "expected"),
    [
        ("'RPUSH',KEYS[1],'2-0'", {}, UNKNOWN),
        ("'RPUSH',KEYS[1],'2-0'", {"may_lose": ("q",)}, True),
        ("'LREM',KEYS[1],1,'1-0'", {}, True),
    ],
)
def test_the_lost_addition_of_an_unobserved_script_does_not_pass(tmp_path, call, options, expected):
    program = partitioned(tmp_path)
    program.run.send(f"EVAL return(redis.call({call})) 1 q")
    assert check(program, **options).as_required().valid is expected


def test_only_naming_the_check_changes_the_exit_code(tmp_path):
    program = partitioned(tmp_path)
    program.run.send("RPUSH q 2-0")
    claims = {"lost-items": check(program)}
    spec = program.run.recorded.record.spec

    def results(**options):
        plain = Results(valid=True, why="", expect="valid", claims=claims)
        return with_application_result(plain, replace(spec, **options))

    assert results(application_must_pass=True).exit_code == 0
    assert results(fail_on=("lost-items",)).exit_code == 1
    gated = results().with_gate(["lost-items"])
    assert (gated.exit_code, gated.application.valid) == (1, True)


@pytest.mark.parametrize(
    ("lost", "reasons"), [("RPUSH q 2-0", (Reason.NOT_RECORDED,)), ("LPOP q", None)]
)
def test_a_ledger_without_additions_cannot_pass_after_a_lost_one(tmp_path, lost, reasons):
    program = partitioned(tmp_path)
    program.run.send(lost)
    check(program)
    analysis = Analyzer(RecordedCommands()).of(program.run.recorded)
    strict = discarded_items(ItemSummary(queues=1), [], analysis, {})
    assert (strict and strict.reasons) == reasons
