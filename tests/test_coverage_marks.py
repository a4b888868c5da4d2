"""Coverage marks: `sometimes(...)` calls, which record that a run reached a place in the code."""

import ast
import contextlib
from pathlib import Path

import pytest

from harness.points import collect_marks, sometimes

ROOT = Path(__file__).resolve().parents[1]


def test_marks_are_recorded_while_a_listener_is_active() -> None:
    sometimes("before")
    with collect_marks() as reached:
        assert reached == set()
        sometimes("a lease ended")
        sometimes("a lease ended")
        assert reached == {"a lease ended"}
    sometimes("after")
    assert reached == {"a lease ended"}


def test_nested_listener_does_not_hide_marks_from_the_outer_listener() -> None:
    with collect_marks() as outer:
        sometimes("first")
        with contextlib.suppress(RuntimeError), collect_marks() as inner:
            sometimes("second")
            raise RuntimeError
        sometimes("third")
    assert inner == {"second"}
    assert outer == {"first", "second", "third"}


@pytest.mark.slow
def test_every_mark_is_a_string_literal() -> None:
    """A coverage mark whose text includes runtime values would count as new in every run."""
    found = 0
    for path in sorted([*ROOT.glob("harness/**/*.py"), *ROOT.glob("targets/**/*.py")]):
        text = path.read_text()
        if "sometimes(" not in text:
            continue
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Call) and getattr(node.func, "id", None) == "sometimes":
                (what,) = node.args
                assert isinstance(what, ast.Constant), f"{path}:{node.lineno}"
                assert isinstance(what.value, str), f"{path}:{node.lineno}"
                found += 1
    assert found > 50
