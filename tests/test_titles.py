"""Every built-in check has a readable title."""

import ast
from pathlib import Path

import pytest

import harness
from harness.checkers.guarantees import CLAIM
from harness.redis.differential.checker import CHECKS
from harness.violations.titles import TITLES, TOPICS, title

SOURCES = Path(harness.__file__).parent


def check_ids_in_source(path: Path) -> set[str]:
    """Return the ids of the checks that the functions in a source file return.

    The source is parsed, not run, because many checks exist only under certain options, targets or
    faults.
    """
    found = set()
    for function in ast.walk(ast.parse(path.read_text())):
        if not isinstance(function, ast.FunctionDef) or function.returns is None:
            continue
        if ast.unparse(function.returns) != "dict[str, Checker]":
            continue
        for node in ast.walk(function):
            keys = node.keys if isinstance(node, ast.Dict) else []
            keys = [node.slice] if isinstance(node, ast.Subscript) else keys
            found |= {key.value for key in keys if isinstance(key, ast.Constant)}
    return found


@pytest.mark.slow
def test_exactly_the_built_in_checks_have_titles():
    packages = ("judging", "workloads", "redis")
    files = [path for package in packages for path in (SOURCES / package).rglob("*.py")]
    assert {CLAIM, *CHECKS}.union(*map(check_ids_in_source, files)) == set(TITLES)


def test_titles_are_distinct_and_short():
    assert len(set(TITLES.values())) == len(TITLES)
    assert max(map(len, TITLES.values())) <= 50
    assert title("copies") == "Replicas converge"


def test_a_check_of_a_plug_in_is_titled_by_its_id():
    assert title("no-double_spend") == "No double spend"
    assert title("TTL-bounds") == "TTL bounds"
    assert title("-") == "-"


def test_undecided_check_has_a_neutral_title():
    assert title("copies", decided=False) == "Convergence of replicas"
    assert TOPICS.keys() <= TITLES.keys()
    neutral = [title(each, decided=False) for each in TITLES]
    assert len(set(neutral)) == len(neutral)
    verbs = {"is", "are", "no", "match", "matches", "hold", "converge", "only", "never"}
    assert [each for each in neutral if verbs & {*each.lower().split()[:3]}] == []
