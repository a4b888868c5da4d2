"""The laws of the pass rule, on random results of checks under random requirements."""

import itertools
from typing import NamedTuple

import msgspec
import pytest

from harness.history.results import Results, StrictResult, UnreachedLimit, Verdict
from harness.history.schema.requirements import Requirements
from harness.judging.requirements import apply_requests, require_tests
from harness.plugins.applications.checking.result import with_application_result
from harness.spec import Spec
from harness.verdicts import UNKNOWN, worst
from tests.support.exploration import amount, random_for

OF_DATABASE = ("linearizable", "loss", "availability", "crashes")
OF_APPLICATION = ("application", "stalled", "sent-again")
REQUIREMENTS = [
    *(("limit", name) for name in OF_DATABASE[:3]),
    *(("gate", name) for name in (*OF_DATABASE, "stalled")),
    *(("fail-on", name) for name in OF_APPLICATION[1:]),
    ("must-pass", ""),
]


class Outcome(NamedTuple):
    code: int
    code_if_expected_invalid: int


def random_check(rng, name):
    valid, is_own = rng.choice([True] * 6 + [False, UNKNOWN]), name in OF_APPLICATION
    check = Verdict(
        valid=valid,
        why=name,
        judged=not is_own and rng.random() < 0.6,
        of_application=is_own,
        basis=rng.choice(["proof", "deadline", "heuristic"]) if valid is False else None,
    )
    kind = rng.randrange(8) if valid is True and name != "application" else None
    if kind == 0:
        check.occasion, check.occasions = "failover", 0
    elif kind == 1 and not is_own:
        check.unreached_limit = UnreachedLimit(option="--max-loss", why="short", remedy="wait")
    elif kind == 2:
        check.strict = StrictResult(valid=False, why="without its allowance")
    return check


def outcome_under(checks, chosen):
    def named(kind):
        return tuple(name for each, name in chosen if each == kind)

    spec = Spec(
        application="app", fail_on=named("fail-on"), application_must_pass=bool(named("must-pass"))
    )
    requested = dict.fromkeys(named("limit"), "--limit")
    requirements = Requirements(requested=requested, gate=named("gate"))
    claims = require_tests(apply_requests(checks, requirements), requirements)
    valid = worst(check.valid for check in claims.values() if check.judged)
    results = Results(valid=valid, why="", expect="valid", claims=claims, requirements=requirements)
    results = with_application_result(results, spec)
    return Outcome(results.exit_code, msgspec.structs.replace(results, expect="invalid").exit_code)


@pytest.mark.parametrize("seed", range(amount(10, nightly=125)))
def test_requirements_only_add_failures_and_need_their_occasions(seed):
    rng = random_for(seed)
    checks = {name: random_check(rng, name) for name in (*OF_DATABASE, *OF_APPLICATION)}
    checks["coverage"] = Verdict(valid=True, why="enough")
    subsets = [frozenset(s) for n in range(4) for s in itertools.combinations(REQUIREMENTS, n)]
    outcomes = {chosen: outcome_under(checks, chosen) for chosen in subsets}
    for chosen, outcome in outcomes.items():
        for kind, name in chosen:
            without = chosen - {(kind, name)}
            # The first check of a gate replaces the default checks, and so adds no requirement.
            if kind != "gate" or any(each == "gate" for each, _ in without):
                assert outcome.code != 0 or outcomes[without].code == 0, (chosen, name)
                assert outcome.code == 1 or outcomes[without].code != 1, (chosen, name)
            if name and checks[name].is_untested:
                assert 0 not in outcome, (chosen, name)
            if name and checks[name].valid is False:
                assert outcome.code == 1, (chosen, name)


@pytest.mark.parametrize(
    ("name", "basis", "code"),
    [("application", "proof", 1), ("stalled", "proof", 1), ("stalled", "deadline", 0)],
)
def test_by_default_an_application_fails_by_its_exit_code_or_a_proof(name, basis, code):
    failed = Verdict(valid=False, why="", judged=False, of_application=True, basis=basis)
    checks = {"crashes": Verdict(valid=True, why=""), name: failed}
    assert outcome_under(checks, ()).code == code
    assert outcome_under(checks, [("gate", "crashes")]).code == 0
    assert outcome_under(checks, [("gate", "crashes"), ("must-pass", "")]).code == 1


def test_an_unknown_verdict_is_false_however_it_was_made():
    made = Results(valid="unknown", why="", expect="valid", claims={})
    read = msgspec.json.decode(msgspec.json.encode(made), type=Results)
    for each in made, read, Verdict(valid="unknown", why=""):
        assert [*filter(None, [each.valid])] == []
        assert each.valid == "unknown"
