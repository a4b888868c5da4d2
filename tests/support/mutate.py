"""Generates mutants of Python source files: copies of a file with one small defect each.

The mutation operators are the subset of Mothra's (King and Offutt, 1991) that resembles common
programming mistakes: invert a comparison, change a constant or a return value, negate a condition,
delete a statement, or swap `and` and `or`. The text is replaced in place, so all other lines are
unchanged.
"""

import ast
from collections.abc import Iterator
from dataclasses import dataclass

INVERTED_COMPARISONS = {
    ast.Lt: ast.GtE,
    ast.GtE: ast.Lt,
    ast.Gt: ast.LtE,
    ast.LtE: ast.Gt,
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
    ast.In: ast.NotIn,
    ast.NotIn: ast.In,
    ast.Is: ast.IsNot,
    ast.IsNot: ast.Is,
}


@dataclass(frozen=True)
class Mutant:
    """A replacement of the text `old`, at byte offsets `start` to `end` of a file, by `new`."""

    line: int
    start: int
    end: int
    old: str
    new: str

    def apply_to(self, source: bytes) -> bytes:
        return source[: self.start] + self.new.encode() + source[self.end :]

    def __str__(self) -> str:
        return f"{' '.join(self.old.split())[:60]}  ->  {self.new[:60]}"


def mutants(source: bytes) -> Iterator[Mutant]:
    """Yield all mutants of a file."""
    line_offsets = [0]
    for line in source.splitlines(keepends=True):
        line_offsets.append(line_offsets[-1] + len(line))
    for node in _executable_nodes(ast.parse(source)):
        for mutated_node, new in _replacements(node):
            start = line_offsets[mutated_node.lineno - 1] + mutated_node.col_offset
            end = line_offsets[(mutated_node.end_lineno or 0) - 1] + (
                mutated_node.end_col_offset or 0
            )
            old = source[start:end].decode()
            yield Mutant(mutated_node.lineno, start, end, old, new)


def _executable_nodes(tree: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes that matter at run time, skipping annotations and type-checking blocks.
    F-strings are skipped because they only word messages.
    """
    if isinstance(tree, ast.JoinedStr):
        return
    for name, field in ast.iter_fields(tree):
        if name in ("annotation", "returns", "type_params"):
            continue
        for child in field if isinstance(field, list) else [field]:
            if isinstance(child, ast.AST) and not _is_for_type_checkers(child):
                yield child
                yield from _executable_nodes(child)


def _is_for_type_checkers(node: ast.AST) -> bool:
    return isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)


def _replacements(node: ast.AST) -> Iterator[tuple[ast.expr | ast.stmt, str]]:
    """Yield (node to replace, replacement text) for each mutation that applies to `node`."""
    match node:
        case ast.Compare(left, [op], [right]):
            yield (
                node,
                f"({ast.unparse(ast.Compare(left, [INVERTED_COMPARISONS[type(op)]()], [right]))})",
            )
        case ast.BoolOp(op, values):
            other = ast.Or() if isinstance(op, ast.And) else ast.And()
            yield node, f"({ast.unparse(ast.BoolOp(other, values))})"
        case ast.Constant(bool() as value):
            yield node, str(not value)
        case ast.Constant(int() | float() as value):
            yield node, f"({value + 1})"
        case ast.If(test) | ast.While(test) | ast.IfExp(test):
            yield test, f"(not ({ast.unparse(test)}))"
        case ast.Return(ast.expr() as value) if not isinstance(value, ast.Constant):
            yield value, "None"
        case ast.Expr(ast.Call() | ast.Await()) | ast.AugAssign() | ast.Delete():
            yield node, "pass"
