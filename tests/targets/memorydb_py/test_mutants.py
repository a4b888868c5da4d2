"""Tests that each mutant of the reference MemoryDB fails the test that should detect it.

`python -m pytest -m soak tests/targets/memorydb_py/test_mutants.py` runs all mutants.
"""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.targets.memorydb_py.broken import apply_mutant
from tests.targets.memorydb_py.mutants import MUTANTS, Mutant, log, node, servers, snapshots

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.soak
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", list(MUTANTS))
def test_a_mutant_fails_its_test(name: str) -> None:
    file, test = MUTANTS[name].test.split("::")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-x", "-p", "tests.targets.memorydb_py.broken",
         "--timeout", "60", f"tests/targets/memorydb_py/{file}", "-k", test],
        cwd=ROOT,
        # Always use the fixed seeds, even in a nightly run, because the regular test run must
        # detect the mutant.
        env=os.environ | {"HARNESS_MUTANT": name, "HARNESS_SEED": ""},
        capture_output=True,
        text=True,
        timeout=300,
    )  # fmt: skip
    assert done.returncode == 1, done.stdout[-2000:] + done.stderr[-2000:]
    assert re.search(r"\b1 failed|Timeout", done.stdout + done.stderr)


@pytest.mark.slow
@pytest.mark.parametrize("name", list(MUTANTS))
def test_mutant_refers_to_existing_code_and_an_existing_test(name: str) -> None:
    mutant = MUTANTS[name]
    apply_mutant(mutant)  # raises unless it replaces the code exactly once
    assert ast.dump(ast.parse(mutant.old)) != ast.dump(ast.parse(mutant.new))
    file, test = mutant.test.split("::")
    tests = (ROOT / "tests/targets/memorydb_py" / file).read_text()
    assert f"def {test.split('[')[0]}" in tests


def test_no_mutant_hides_another_with_the_same_name() -> None:
    assert len(MUTANTS) == sum(len(each.MUTANTS) for each in (log, node, servers, snapshots))


def test_mutant_of_an_unknown_definition_or_expression_is_an_error() -> None:
    with pytest.raises(ValueError, match=r"0 places are called Node\.nothing"):
        apply_mutant(Mutant("Node.nothing", "1", "2", ""))
    with pytest.raises(ValueError, match="has 0 times"):
        apply_mutant(Mutant("Node.handle", "nothing()", "2", ""))
