"""The laws of the pass rule, on one history of every workload, for every pair of options."""

import contextlib
import itertools
import json
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import asdict, replace

from harness import pipeline
from harness.cli.output.results import Outputs
from harness.errors import UsageError
from harness.history.recorded import Recorded
from harness.judging.baseline import Gate, KnownFailure
from harness.registry import names
from harness.results import Run
from harness.spec import APPLICATION, Spec
from tests.conftest import ROOT
from tests.support.check_history import judge
from tests.support.exploration import random_for
from tests.support.runs.archives import unpack_archive

# Each option with a value that requires more than the default does.
STRONGER = {
    "consistency": "linearizable",
    "max_unavailable_s": 0.01,
    "max_recovery_s": 0.001,
    "max_p99_s": 1e-6,
    "require_ok": 10**6,
    "require_faults": {"partition": 99},
    "must_keep": ("*:*",),
    "application_must_pass": True,
    "fail_on": ("sent-again",),
}
WEAKER = {"write_concern": "wait=2", "max_loss_s": 60.0, "may_lose": ("*",)}
GENEROUS = {"max_unavailable_s": 60.0, "max_recovery_s": 600.0, "max_p99_s": 60.0, "require_ok": 1}
# No run can satisfy these values of STRONGER.
IMPOSSIBLE = {"max_p99_s", "require_ok", "require_faults"}
OPTIONS = STRONGER | WEAKER
DEFAULTS = {name: getattr(Spec(), name) for name in OPTIONS}
NEEDS_SERVER = ("blocking", "differential")


def record_history(workload, folder):
    """Record a run that loses unconfirmed writes, or else the closest run that is accepted."""
    if workload == APPLICATION:
        samples = unpack_archive(ROOT / "tests/stored/pass-rules-eff13469.tar.xz", folder)
        runs = map(Run, sorted(samples.glob("*/*/*Z")))
        return next(run for run in runs if run.read_record().spec.may_lose)
    common = {"workload": workload, "seed": random_for(workload).randrange(1000), "rate": 40}
    simulated = {"environment": "simulated", "nemesis": "partition,failover", "time_limit_s": 5}
    candidates = [
        {"target": "redis-model", "write_concern": "wait=2", **simulated},
        {"target": "redis-model", **simulated},
        {"target": "memorydb", **simulated},
    ]
    if workload in NEEDS_SERVER:
        candidates = [{"target": "redis", "time_limit_s": 2}]
    for number, options in enumerate(candidates):
        with contextlib.suppress(UsageError):
            pipeline.execute(Spec(**common, **options), run := Run(folder / str(number)))
            return run
    raise AssertionError(f"no target accepts {workload}")


def results_under(checked, **options):
    """Return the results of the same history under other options; None if they are refused."""
    try:
        spec = Spec(**asdict(checked.record.spec) | DEFAULTS | options)
        record = replace(checked.record, spec=spec, requirements=None)
        history = Recorded(checked.recorded.history, record, fenced=checked.recorded.fenced)
        return judge(history, record)
    except UsageError:
        return None


def assert_weaker(weaker, stronger, options):
    if weaker is not None and stronger is not None and stronger.exit_code == 0:
        assert weaker.exit_code != 1, (options, weaker.why)


def assert_outputs_agree(results, rule, run, folder, capsys):
    junit, summary = folder / "junit.xml", folder / "summary.md"
    summary.unlink(missing_ok=True)
    capsys.readouterr()
    outputs = Outputs(form="json", junit=junit, summary=summary, gate=rule)
    code = outputs.add(outputs.announce_runs("run"), results, run).code
    assert json.loads(capsys.readouterr().out)["exit_code"] == code  # the pytest marker reads it
    suite = ET.parse(junit).getroot()[0]
    assert (1 if int(suite.get("failures")) else 2 if int(suite.get("errors")) else 0) == code
    marks = summary.read_text().splitlines()[-1].split(" | ")[2].split(", ")
    assert any(mark.endswith("**") for mark in marks) == (code != 0), marks
    if rule == Gate():
        assert results.exit_code == code
        with pytest.raises(AssertionError) if code else contextlib.nullcontext():
            results.assert_passed()
    return code


def assert_exit_options_obey_the_laws(results, rng, *context):
    """Try every combination of the options that change only the exit code."""
    named, known = rng.sample(sorted(results.claims), 2), rng.choice(["*", *results.claims])
    codes = {}
    for key in itertools.product((0, 1, 2), (False, True), (False, True), ("valid", "invalid")):
        size, has_baseline, allow_unknown, expect = key
        rule = Gate(
            baseline=(KnownFailure(claim=known),) * has_baseline, allow_unknown=allow_unknown
        )
        gated = replace(results, expect=expect).with_gate(named[:size])
        codes[key] = assert_outputs_agree(gated, rule, *context)
    for (size, has_baseline, allow_unknown, expect), code in codes.items():
        if code == 0:
            assert codes[size, True, allow_unknown, expect] == 0
            assert codes[size, has_baseline, True, expect] == 0
        if code == 0 and size == 2 and expect == "valid":
            assert codes[1, has_baseline, allow_unknown, expect] == 0
        if code == 1:
            assert codes[size, has_baseline, True, expect] == 1


WITH_SINGLE_OPTIONS = (
    "counter",
    "list-append",
    "lock",
    "log",
    "queue",
    "register",
    "replica-reads",
    "wait",
)


def cases(workload):
    """CI tries each option with a few workloads, and the pairs with `set` and an application."""
    tier = pytest.mark.real if workload in NEEDS_SERVER else pytest.mark.system
    in_ci = workload in ("set", APPLICATION)
    if in_ci or workload in (*WITH_SINGLE_OPTIONS, *NEEDS_SERVER):
        yield pytest.param(workload, in_ci, marks=tier)
    if not in_ci:
        yield pytest.param(workload, True, marks=[tier, pytest.mark.soak])


@pytest.mark.parametrize(
    ("workload", "with_pairs"),
    [case for name in names("harness.workloads") for case in cases(name)],
)
def test_every_pair_of_options_obeys_the_laws(workload, with_pairs, tmp_path, capsys, monkeypatch):
    # The laws do not concern the report, which would be rendered again for each combination.
    monkeypatch.setattr(pipeline, "store_applied_rule", lambda *_: None)
    run, rng = record_history(workload, tmp_path), random_for(f"laws {workload}")
    checked = pipeline.judge(run)
    sizes = range(3 if with_pairs else 2)
    subsets = [frozenset(s) for size in sizes for s in itertools.combinations(OPTIONS, size)]
    found = {s: results_under(checked, **{name: OPTIONS[name] for name in s}) for s in subsets}
    plain = found[frozenset()].claims
    is_not_linearizable = any(
        plain[name].valid is False
        for name in ("linearizable", "dialogues", "log", "kept-writes")
        if name in plain
    )
    for chosen, results in found.items():
        if results is None:
            continue
        for name in chosen:
            without = found[chosen - {name}]
            assert_weaker(*((results, without) if name in WEAKER else (without, results)), chosen)
        if chosen & IMPOSSIBLE:
            assert results.exit_code != 0, chosen
        if "consistency" in chosen and is_not_linearizable:
            assert results.exit_code == 1, chosen
        for name in chosen & STRONGER.keys():
            # What a request alone adds to the failures, no other option may waive.
            for check in (alone := found[frozenset([name])]).requirements.requested:
                if alone.claims[check].valid is False and name != "must_keep":
                    assert results.exit_codes()[check] == 1, chosen
        assert_outputs_agree(results, Gate(), run, tmp_path, capsys)
        if len(chosen) < max(sizes):
            assert_exit_options_obey_the_laws(results, rng, run, tmp_path, capsys)
    for name, value in GENEROUS.items():
        assert_weaker(results_under(checked, **{name: value}), found[frozenset([name])], name)
    for model in getattr(checked.workload, "weaker_models", ()):
        weaker = results_under(checked, consistency=model)
        assert_weaker(weaker, found[frozenset(["consistency"])], model)
