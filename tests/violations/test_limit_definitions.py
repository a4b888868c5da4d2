"""Each limit has one entry in checks.toml, from which its check and its wording follow."""

import pytest
from msgspec.structs import replace

from harness.checkers.health.performance import Performance
from harness.checkers.verdict import Verdict
from harness.cli.arguments import load_command
from harness.judging.briefs import with_briefs
from harness.spec import Spec
from harness.violations.checks import CHECKS, LIMIT_FIELDS, LimitDefinition, check_limited_by


def test_exactly_the_options_and_fields_of_limits_have_entries():
    entries = {(limit.option, limit.field) for each in CHECKS.values() for limit in each.limits}
    options = {(flag, each.name) for each in load_command("run").params for flag in each.opts}
    assert {each for each in options if each[0].startswith("--max-")} == entries
    assert [name for name in Spec.__struct_fields__ if name.startswith("max_")] == [*LIMIT_FIELDS]


def test_the_kind_of_run_selects_the_check_of_a_shared_limit():
    assert check_limited_by("max_loss_s", Spec(workload="set")) == "loss"
    assert check_limited_by("max_loss_s", Spec(application="true")) == "kept-writes"


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ([], "9 operations per second"),
        (["max_p99_s"], "the p99 latency is within --max-p99"),
        (["timeout_s"], "the median is within --timeout"),
        (
            ["max_p99_s", "timeout_s"],
            "the p99 latency is within --max-p99 and the median is within --timeout",
        ),
    ],
)
def test_a_new_limit_of_a_check_has_its_own_wording(fields, expected, monkeypatch):
    """`timeout_s` stands in for the field of a new limit."""
    new = LimitDefinition(field="timeout_s", passed="the median is within {option}")
    old = CHECKS["performance"]
    monkeypatch.setitem(CHECKS, "performance", replace(old, limits=(*old.limits, new)))
    checks = {
        "performance": Verdict(valid=True, judged=bool(fields), why="9 operations per second")
    }
    spec = Spec(**dict.fromkeys(fields, 1.0))
    briefs = with_briefs(checks, {"performance": Performance()}, spec)
    assert briefs["performance"].brief == expected
