"""Tests for the generator of source mutants."""

import ast

import pytest

from tests.conftest import ROOT
from tests.support.forced_conditions import instrument
from tests.support.mutate import mutants


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("a < b", {"(a >= b)"}),
        ("a is not None", {"(a is None)"}),
        ("a and b == 1", {"(a or b == 1)", "a and (b != 1)", "a and b == (2)"}),
        ("x = True", {"x = False"}),
        ("if a:\n    f(b)", {"if (not (a)):\n    f(b)", "if a:\n    pass"}),
        ("def f() -> int:\n    return a", {"def f() -> int:\n    return None"}),
        ("n += a", {"pass"}),
        ("'é'; a < b", {"'é'; (a >= b)"}),  # offsets count bytes, not characters
        ("f'{a < 1}'", set()),
        ("x: Literal[1] = a", set()),
    ],
)
def test_each_mutant_has_one_fault(source: str, expected: set[str]) -> None:
    source_bytes = source.encode()
    assert {each.apply_to(source_bytes).decode() for each in mutants(source_bytes)} == expected


@pytest.mark.slow
def test_mutants_of_the_sources_can_be_compiled() -> None:
    source = (ROOT / "harness/generators.py").read_bytes()
    all_mutants = list(mutants(source))
    assert len(all_mutants) > 50
    for each in all_mutants[::4]:
        ast.parse(each.apply_to(source))


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("x = a if b else c", {"b -> False", "b -> True"}),
        ("x = [a for a in b if c and d]", {"c -> True", "d -> True", "c and d -> False"}),
        ("x = a or []", {"a -> False"}),
        ("x = a < b < c", {"a < b -> True", "b < c -> True"}),
        ("x = all(a)", {"all(a) -> any"}),
        ("assert a < b", set()),
        ("pass\nx = a < b", set()),  # the line is unchanged
    ],
)
def test_the_conditions_of_a_changed_line(tmp_path, source: str, expected: set[str]) -> None:
    (path := tmp_path / "source.py").write_text(source)
    assert {" ".join(text.split()) for _, text in instrument(path, {1}, 0)} == expected
    ast.parse(path.read_text())
