"""A pytest plugin that forces one condition at a time, for `python -m tests.mutation --since`.

`instrument` wraps the conditions of a copied source file in calls of `observe`. The plugin runs the
tests once, and records which tests each mutant would affect. It then switches the mutants on one
at a time, and runs only those tests. No mutant needs a process, an import or a collection.
"""

import ast
import contextlib
import json
import signal
import time
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol

MUTANTS_FILE = "conditions.json"  # in the parent of the copied tree, like `DETECTED_FILE`
DETECTED_FILE = "detected"
BUDGET_S = 1.5  # of CPU time for the tests of one mutant
HANG_S = 3  # with a mutant, a test fails after this much CPU time

_forced: int | None = None
_affected: set[int] = set()


def observe(number: int, forced_value: bool, value: object) -> object:
    """Return the value of a condition, or `forced_value` if the mutant `number` is active."""
    if bool(value) == forced_value:
        return value
    _affected.add(number)
    return forced_value if number == _forced else value


def instrument(path: Path, lines: Collection[int], first_number: int) -> list[tuple[int, str]]:
    """Rewrite a file. Return the line and description of each mutant on `lines`, in order."""
    tree = _SplitChains().visit(ast.parse(path.read_bytes()))
    wrapper = _Wrapper(tree, lines, first_number)
    path.write_text(ast.unparse(wrapper.visit(tree)))
    return wrapper.mutants


class _SplitChains(ast.NodeTransformer):
    """Rewrites `a < b < c` as `a < b and b < c`, so that each bound is a condition."""

    def visit_Compare(self, node: ast.Compare) -> ast.expr:
        self.generic_visit(node)
        if len(node.ops) == 1:
            return node
        links = zip([node.left, *node.comparators], node.ops, node.comparators, strict=False)
        parts = [f"({ast.unparse(ast.Compare(left, [op], [right]))})" for left, op, right in links]
        return ast.increment_lineno(_expression(" and ".join(parts)), node.lineno - 1)


def _expression(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body


def _forced_values(node: ast.AST) -> Iterator[tuple[ast.expr, bool]]:
    """Yield each condition directly in `node`, with each value to which a mutant forces it."""
    match node:
        case ast.BoolOp(op, values):  # the neutral value removes the operand
            is_and = isinstance(op, ast.And)
            literals = (ast.Constant, ast.List, ast.Tuple, ast.Dict, ast.JoinedStr)
            yield from ((each, is_and) for each in values if not isinstance(each, literals))
        case ast.If(test) | ast.IfExp(test) if "TYPE_CHECKING" not in ast.unparse(test):
            yield from _outcomes(test)
        case ast.comprehension(ifs=tests):
            for test in tests:
                yield from _outcomes(test)
        case ast.Compare():
            yield from _outcomes(node)


def _outcomes(test: ast.expr) -> list[tuple[ast.expr, bool]]:
    if isinstance(test, ast.BoolOp):  # removing its operands already tests the other outcome
        return [(test, isinstance(test.op, ast.Or))]
    return [(test, False), (test, True)]


class _Wrapper(ast.NodeTransformer):
    def __init__(self, tree: ast.AST, lines: Collection[int], first_number: int) -> None:
        self.mutants: list[tuple[int, str]] = []
        self._lines = lines
        self._first_number = first_number
        self._values: dict[ast.AST, list[bool]] = {}
        for node in ast.walk(tree):  # parents come first, and decide how a comparison is forced
            found = defaultdict(list)
            for condition, value in _forced_values(node):
                found[condition].append(value)
            for condition, values in found.items():
                self._values.setdefault(condition, values)

    def visit(self, node: ast.AST) -> ast.AST:
        # An assertion decides nothing, and an f-string only words a message.
        if isinstance(node, ast.Assert | ast.JoinedStr):
            return node
        if not isinstance(node, ast.expr) or node.lineno not in self._lines:
            return self.generic_visit(node)
        line, text = node.lineno, ast.unparse(node)
        self.generic_visit(node)
        match node:
            case ast.Call(ast.Name("all" | "any" as name)):
                other = "any" if name == "all" else "all"
                unchanged = self._observed(line, f"{text}  ->  {other}", False, ast.Constant(True))
                node.func = ast.IfExp(unchanged, node.func, ast.Name(other))
        for value in self._values.get(node, ()):
            node = self._observed(line, f"{text}  ->  {value}", value, node)
        return node

    def _observed(self, line: int, description: str, value: bool, node: ast.expr) -> ast.expr:
        number = self._first_number + len(self.mutants)
        self.mutants.append((line, description))
        function = _expression(f"__import__('sys').modules['{__name__}'].observe")
        return ast.Call(function, [ast.Constant(number), ast.Constant(value), node], [])


def pytest_runtestloop(session: pytest.Session) -> bool:
    """Test the mutants that no earlier run detected, and print the survivors."""
    folder = session.config.rootpath.parent
    mutants = json.loads((folder / MUTANTS_FILE).read_text())
    detected = set((folder / DETECTED_FILE).read_text().splitlines())
    tests_by_mutant, seconds = _observe_tests(session.items)
    print(f"{len(seconds)} tests pass in {sum(seconds.values()):.0f} s of CPU time", flush=True)
    successes: dict[str, set[pytest.Item]] = defaultdict(set)
    for number, (file, line, description, key) in enumerate(mutants):
        if key in detected:
            continue
        # A test that detected one mutant of a file often detects the next.
        tests = sorted(
            tests_by_mutant[number],
            key=lambda test: seconds[test] / (10 if test in successes[file] else 1),
        )
        outcome, test = _test_mutant(number, tests) if tests else ("never decisive", None)
        if outcome == "detected":
            successes[file].add(test)
            detected.add(key)
            with (folder / DETECTED_FILE).open("a") as output:
                print(key, file=output)
        else:
            print(f"{outcome}\t{file}:{line}\t{description}", flush=True)
    print(f"the tests detect {sum(key in detected for *_, key in mutants)} of {len(mutants)}")
    return True


def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item) -> list[pytest.TestReport]:
    """Return a test's reports instead of printing them."""
    item.repr_failure = lambda *_, **__: ""  # a traceback costs more than most tests
    return runtestprotocol(item, log=False, nextitem=nextitem)


def _passes(test: pytest.Item, next_test: pytest.Item | pytest.Session) -> bool:
    """Run a test. With the session as `next_test`, only the session's fixtures are kept."""
    reports = test.ihook.pytest_runtest_protocol(item=test, nextitem=next_test)
    return all(report.passed for report in reports)


def _observe_tests(
    tests: Sequence[pytest.Item],
) -> tuple[dict[int, list[pytest.Item]], dict[pytest.Item, float]]:
    """Return the passing tests that each mutant affects, and the CPU time of each."""
    tests_by_mutant, seconds = defaultdict(list), {}
    for test, next_test in zip(tests, [*tests[1:], tests[0].session], strict=True):
        _affected.clear()
        began = time.process_time()
        if not _passes(test, next_test):
            print(f"does not pass without a mutant\t{test.nodeid}", flush=True)
            continue
        seconds[test] = time.process_time() - began
        for number in _affected:
            tests_by_mutant[number].append(test)
    return tests_by_mutant, seconds


def _test_mutant(number: int, tests: Sequence[pytest.Item]) -> tuple[str, pytest.Item | None]:
    """Return the outcome of a mutant, and the test that fails only with it, if there is one."""
    deadline = time.process_time() + BUDGET_S
    for test, next_test in zip(tests, [*tests[1:], tests[0].session], strict=True):
        is_last = time.process_time() > deadline
        with _forcing(number):
            has_passed = _passes(test, test.session if is_last else next_test)
        if not has_passed:
            test.session._setupstate.teardown_exact(test.session)  # a fixture may hold the defect
            if _passes(test, test.session):
                return "detected", test
        if is_last:
            return "survived the quickest tests", None
    return "survived", None


@contextlib.contextmanager
def _forcing(number: int) -> Iterator[None]:
    global _forced
    _forced = number
    signal.signal(signal.SIGPROF, lambda *_: pytest.fail("the mutant hangs"))
    signal.setitimer(signal.ITIMER_PROF, HANG_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        _forced = None
