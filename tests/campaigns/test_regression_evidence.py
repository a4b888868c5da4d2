"""A regression test passes only with evidence of a fix."""

import hashlib
import json
import shutil
import subprocess
from pathlib import Path

import msgspec
import pytest

from consistency_harness import pytest_plugin as plugin
from harness.campaigns.server_fingerprint import server_fingerprint
from harness.cli.commands import run_command
from harness.history.record import RunRecord
from tests.campaigns.regression_tests import PYTEST
from tests.support.environments.custom_targets import describe
from tests.support.fault_plans import plan_file
from tests.support.scripted_runs import fault, partition

VALID = {"verdict": "valid", "why": ""}
SHORT = {"verdict": "unknown", "why": "", "reasons": ["no-write-seen"]}
OBSTRUCTED = {"verdict": "unknown", "why": "", "reasons": ["budget"]}
OF_0_8 = {"check": "set", "violation": "lost-write", "faults": ["kill"], "server": "Redis 8.8.0"}
NEW = OF_0_8 | {"fingerprint": {}}
CHANGED, REAL, ALLOWED = {"is_changed": True}, {"is_simulated": False}, {"allow_unknown": True}


def result_of(regression, check, is_changed=False, is_simulated=True, allow_unknown=False, **run):
    faults = {"faults": {"kill": {"effective": 1}}}
    run = {"violations": [], "gate_violations": [], "tested": faults, "server": "Redis 8.8.0"} | run
    try:
        reason = plugin._check_regression(
            run | {"claims": {"set": check}},
            regression,
            has_changed=lambda: is_changed,
            is_simulated=is_simulated,
            allow_unknown=allow_unknown,
        )
    except pytest.fail.Exception:
        return "failed"
    return "skipped" if reason else "passed"


@pytest.mark.parametrize(
    ("regression", "check", "conditions", "result"),
    [
        (NEW, VALID, CHANGED | {"violations": [{"claim": "set", "id": "lost-write"}]}, "failed"),
        (NEW, VALID, CHANGED | {"tested": None}, "failed"),
        (NEW, VALID, REAL | {"tested": None}, "failed"),
        (NEW, VALID, {"tested": None}, "skipped"),
        (NEW, VALID, CHANGED, "passed"),
        (NEW, VALID, {}, "skipped"),
        (NEW, VALID, REAL, "passed"),
        (NEW, SHORT, CHANGED, "passed"),
        (NEW, SHORT, {}, "skipped"),
        (NEW, SHORT, REAL, "skipped"),
        (NEW, SHORT, ALLOWED, "passed"),
        (NEW, OBSTRUCTED, CHANGED, "failed"),
        (NEW, OBSTRUCTED, {}, "skipped"),
        (OF_0_8, VALID, {}, "passed"),
        (OF_0_8, SHORT, {}, "skipped"),
        (OF_0_8, SHORT, {"server": "Redis 8.8.1"}, "passed"),
        (OF_0_8, SHORT, ALLOWED, "passed"),
    ],
)
def test_the_result_of_a_regression_test(regression, check, conditions, result, monkeypatch):
    monkeypatch.setattr(plugin, "_describe_failure", lambda run: "")
    assert result_of(regression, check, **conditions) == result


@pytest.mark.parametrize(
    ("name", "check", "is_skipped"),
    [
        ("test_set_lost_write", VALID, False),
        ("test_set_lost_write", SHORT, True),
        ("test", VALID, True),
    ],
)
def test_a_test_of_release_0_7_depends_on_the_check_in_its_name(name, check, is_skipped):
    run = SHORT | {"claims": {"set": check, "copies": SHORT}}
    assert bool(plugin._check_old_regression(run, name)) == is_skipped


def fingerprint(config="save 1 1", target_class="", **spec):
    fields = {
        "spec": spec,
        "command": "",
        "target": {"target": "redis", "version": ""},
        "environment": {"environment": "", "simulated": bool(target_class)},
        "asked": {"classes": {"target": target_class}},
    }
    return server_fingerprint(msgspec.convert(fields, RunRecord), {"config": config})


def test_a_fingerprint_has_the_servers_options_and_not_the_schedule():
    assert fingerprint() == fingerprint("# a note\nsave 1 1\n", seed=5, time_limit_s=2)
    for change in {"config": "save 2 1"}, {"bug": "x"}, {"options": {"appendonly": "yes"}}:
        assert fingerprint(**change) != fingerprint()


def test_a_fingerprint_has_the_servers_binary_or_code(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "own_model").mkdir()
    file = tmp_path / "own_model" / "__init__.py"
    file.touch(0o755)
    servers = [{"binary": str(file)}, {"program": f"sh {file}"}, {"target_class": "own_model:Db"}]
    before = [fingerprint(**each) for each in servers]
    file.with_name("test_lost_write.py").write_text("pass")
    assert [fingerprint(**each) for each in servers] == before
    file.write_text("FIXED = True")
    assert all(fingerprint(**each) not in before for each in servers)


def described(folder, start):
    text = f'start = {json.dumps(start)}\nvariables.PYTHONPATH = "{{here}}"'
    return fingerprint(target="custom", database=msgspec.to_builtins(describe(folder, text)))


@pytest.mark.system
@pytest.mark.parametrize(
    ("start", "code"),
    [
        ("python3 -u {here}/server.py {port}", "server.py"),
        ("python3 -S -m store.server {port}", "store/log.py"),
        ("env -u PYTHONPATH PYTHONPATH={here}/lib python3 -m kv", "lib/kv.py"),
        ("sh -c 'mkdir -p {dir}; cd {here} && exec node server.js 2>{here}/out.sh'", "server.js"),
        ("env PATH={here}/bin nice -n 5 kv --log {here}/out.log", "bin/kv"),
        ("env java -Xmx1g -jar {here}/kv.jar", "kv.jar"),
        ("env java -cp {here}/lib/*:{here}/classes Main", "lib/raft.jar"),
        ("env java -cp {here}/lib/*:{here}/classes Main", "classes/Main.class"),
    ],
)
def test_a_described_server_has_changed_only_if_its_program_has(tmp_path, start, code):
    (tmp_path / code).parent.mkdir(exist_ok=True)
    (tmp_path / code).touch(0o755 if code.startswith("bin") else 0o644)
    before = described(tmp_path, start)
    for output in "out.log", "out.sh", "test_lost_write.py":
        (tmp_path / output).write_text("written by a run")
    other_interpreter = described(tmp_path, start) | {"sha256": ["of another machine"]}
    assert not plugin._fingerprints_differ(before, other_interpreter)
    (tmp_path / code).write_text("FIXED = True")
    assert plugin._fingerprints_differ(before, described(tmp_path, start))


def test_a_new_flag_is_a_change_but_a_new_kind_of_hash_is_not(tmp_path):
    (tmp_path / "server.sh").touch()
    now = described(tmp_path, "sh {here}/server.sh")
    assert plugin._fingerprints_differ(now, described(tmp_path, "sh {here}/server.sh --fsync"))
    shell = hashlib.sha256(Path(shutil.which("sh")).read_bytes()).hexdigest()[:16]
    of_0_9 = {"sha256": [shell], "options": now["options"]}
    assert not plugin._fingerprints_differ(of_0_9, now)


OLD_TESTS = """
from pathlib import Path
import pytest

OPTIONS = dict(target="redis-model", workload="set", env="simulated", time_limit=0.3, seed=1,
               plan=Path(__file__).with_name("empty.json"))

@pytest.mark.harness(  # the minimized run must not be invalid; it may be too short to be valid
    **OPTIONS, allow_unknown=True)
def test_set_generated(): pass

@pytest.mark.harness(**OPTIONS, allow_unknown=True)
def test_set_written_by_hand(): pass
"""


@pytest.mark.soak
@pytest.mark.system
def test_pytest_skips_generated_tests_whose_timing_has_changed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    faults = partition("primary", 0.1, 0.5, "n1", ["n2", "n3"]), fault("failover", 0.3, 0.4)
    line = "run --target redis-model --env simulated --workload set --time-limit 0.6 --rate 20"
    assert run_command(f"{line} --seed 1 --plan {plan_file(tmp_path, *faults)}".split()) == 1
    assert run_command(["shrink", "results/latest", "--results", "small"]) == 0
    (test,) = Path("small/latest").resolve().glob("test_*.py")
    plan = json.loads(test.with_suffix(".json").read_text())
    for each in plan["operations"]:  # the write now precedes the partition
        each["at_s"] = 0
    for each in plan["plan"]:
        each["at_s"], each["until_s"] = each["at_s"] + 0.05, each["until_s"] + 0.05
    test.with_suffix(".json").write_text(json.dumps(plan))
    Path("empty.json").write_text(json.dumps(plan | {"plan": [], "operations": []}))
    Path("test_old.py").write_text(OLD_TESTS)
    command = [*PYTEST, "-rsp", "-p", "no:cacheprovider", test, "test_old.py"]
    out = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    assert "1 passed, 2 skipped" in out, out
    assert "PASSED test_old.py::test_set_written_by_hand" in out
    assert "the violation element-lost vanished, although nothing shows" in out
    assert out.count("To regenerate the test") == 2
