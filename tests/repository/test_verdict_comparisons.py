"""A verdict is compared explicitly, because "unknown" and invalid are both false in Python."""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.conftest import ROOT

FOLDERS = ("consistency_harness", "harness", "targets", "tests")
# Selects the files that are worth parsing.
UNCOMPARED_VERDICT = re.compile(r"""(\.valid\b|\["valid"\])(?! (is|in|not|==|!=) )""")


def conditions_in(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the operands of a node that Python converts to true or false."""
    match node:
        case ast.Assert() | ast.If() | ast.IfExp() | ast.While():
            yield node.test
        case ast.BoolOp():
            yield from node.values
        case ast.UnaryOp(op=ast.Not()):
            yield node.operand
        case ast.comprehension():
            yield from node.ifs
        case ast.Call(func=ast.Name(id="all" | "any" | "bool"), args=[argument]):
            yield getattr(argument, "elt", argument)


def lines_with_a_verdict_as_condition(text: str) -> Iterator[int]:
    for node in ast.walk(ast.parse(text)):
        for condition in conditions_in(node):
            match condition:
                case ast.Attribute(attr="valid") | ast.Subscript(slice=ast.Constant("valid")):
                    yield condition.lineno


@pytest.mark.slow
def test_no_verdict_is_used_as_a_condition() -> None:
    found = [
        f"{path.relative_to(ROOT)}:{line}"
        for folder in FOLDERS
        for path in sorted((ROOT / folder).rglob("*.py"))
        if UNCOMPARED_VERDICT.search(text := path.read_text())
        for line in lines_with_a_verdict_as_condition(text)
    ]
    assert not found, "write `is True` or `is False`"


@pytest.mark.parametrize(
    ("code", "is_reported"),
    [
        ("assert check.valid, check.why", True),
        ("a = not check.valid", True),
        ("a = check.valid or b", True),
        ('if results["valid"]: pass', True),
        ("all(each.valid for each in checks)", True),
        ("[each for each in checks if each.valid]", True),
        ("assert check.valid is True", False),
        ("worst(each.valid for each in checks)", False),
    ],
)
def test_only_a_verdict_without_a_comparison_is_reported(code: str, is_reported: bool) -> None:
    assert any(lines_with_a_verdict_as_condition(code)) is is_reported
