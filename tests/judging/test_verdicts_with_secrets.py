"""A variable that looks like a secret changes no verdict, in the run or in a later check."""

import shutil

import pytest

from harness import pipeline
from harness.history import events
from harness.history.files import HistoryWriter
from harness.inputs import known_secrets
from harness.plugins.applications.history.application import TrafficSeen
from harness.results import Run
from harness.spec import Spec
from tests.support.application.histories import MS, command_history
from tests.support.exploration import amount, random_for
from tests.support.history_builders import make_run_record

KEY, VALUE = "shop2024db:{cart42x7}:sessions:1", "state-7f3a91c2:paid"


def checked_run(path, options, value):
    """Record and check a run in which the write of `KEY` is lost."""
    run = Run(path)
    run.create()
    run.write_record(make_run_record(workload="application", application="app", **options))
    history = command_history(
        (["SET", KEY, value], "OK"), (["STRLEN", KEY], len(value)), (["GET", KEY], None)
    ).history
    for op in history[2:]:
        op.f = "read"
    for event in TrafficSeen(), events.Ended():
        history += events.operations(event, None, len(history), 9 * MS)
    writer = HistoryWriter(run.history)
    for op in history:
        writer.append(op)
    writer.close()
    with pipeline.redacted_afterwards(run, ()):
        return pipeline.judge(run)


def verdicts(checked):
    results = checked.results
    return results.exit_code, {name: check.valid for name, check in results.claims.items()}


def later_verdicts(checked, path, secret=None):
    """Check a copy of a run as a new process would, which may know a secret."""
    known_secrets.forget()
    known_secrets.learn([secret])
    run = Run(shutil.copytree(checked.run.path, path))
    found = [verdicts(check(run)) for check in (pipeline.recheck_run, pipeline.judge)]
    assert found[0] == found[1] == verdicts(pipeline.load_checked_run(run))
    return found[0]


@pytest.mark.parametrize("seed", range(amount(6, nightly=200)))
def test_a_secret_that_overlaps_keys_values_or_patterns_changes_no_verdict(tmp_path, seed):
    rng = random_for(seed)
    pattern = f"{KEY[: rng.randint(8, len(KEY))]}*"
    options, valid = [
        ({"may_lose": (pattern,)}, True),
        ({"may_lose": ("*",), "must_keep": (pattern,)}, False),
        ({"may_lose": (f"x{pattern}",)}, False),
    ][seed % 3]
    text = rng.choice([KEY, KEY, VALUE])
    start = rng.randint(0, 6)
    secret = text[start : rng.randint(start + 10, len(text))]
    value = VALUE.ljust(rng.choice([0, 100]), ".")  # a digest may make a value long

    plain = checked_run(tmp_path / "plain", options, value)
    expected = verdicts(plain)
    assert expected[1]["kept-writes"] is valid
    assert later_verdicts(plain, tmp_path / "plain-with", secret) == expected

    hidden = checked_run(tmp_path / "hidden", options, value)
    assert verdicts(hidden) == expected
    assert [each.name for each in hidden.run.path.iterdir() if secret in each.read_text()] == []
    assert later_verdicts(hidden, tmp_path / "with", secret) == expected
    assert later_verdicts(hidden, tmp_path / "without") == expected


def test_the_name_of_a_check_stays_in_the_options():
    known_secrets.learn(["duplicate-deliveries"])
    spec = Spec(workload="application", application="app", gate=("duplicate-deliveries",))
    assert spec.without_secrets() == spec
