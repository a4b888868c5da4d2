"""Tests that each mutant of the reference MemoryDB fails the test that should detect it."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

from tests.targets.memorydb_py import mutant_server
from tests.targets.memorydb_py.broken import ROOT, apply_mutant
from tests.targets.memorydb_py.mutant_server import FOLDER, WARM_UP, Outcome
from tests.targets.memorydb_py.mutants import MUTANTS, Mutant, log, node, servers, snapshots

RunMutant = Callable[[Mutant], Outcome]
CASES = [
    pytest.param(each, id=name, marks=[pytest.mark.real] if "against_redis" in each.test else [])
    for name, each in MUTANTS.items()
]
NIGHTLY = [each._replace(marks=[*each.marks, pytest.mark.soak]) for each in CASES]
CONTROLS = [CASES[0], *NIGHTLY[1:]]


@pytest.fixture(scope="module")
def run_mutant(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunMutant]:
    """A function that runs a mutant's test against that mutant, in another process."""
    folder = tmp_path_factory.mktemp("mutants")
    files = sorted({f"{FOLDER}/{each.test.partition('::')[0]}" for each in MUTANTS.values()})
    ours, theirs = socket.socketpair()
    with theirs, (folder / "output").open("w") as output:
        server = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "pytest",
                "-p",
                mutant_server.__name__,
                "--timeout=0",
                f"--mutant-socket={theirs.fileno()}",
                f"--basetemp={folder}/tmp",
                "--tb=native",
                *files,
            ],
            # The fixed seeds must detect each mutant, so a nightly run also uses them.
            env=os.environ | {"HARNESS_SEED": ""},
            cwd=ROOT,
            stdout=output,
            stderr=output,
            pass_fds=[theirs.fileno()],
            process_group=0,
        )

    def run(mutant: Mutant) -> Outcome:
        try:
            ours.sendall(json.dumps(mutant).encode() + b"\n")
            return Outcome(*json.loads(replies.readline()))
        except BaseException as error:
            ours.shutdown(socket.SHUT_RDWR)  # a late reply must not count for the next mutant
            error.add_note((folder / "output").read_text()[-3000:])
            raise

    with server, ours, ours.makefile() as replies:
        yield run
        os.killpg(server.pid, signal.SIGKILL)


@pytest.mark.system
@pytest.mark.xdist_group("mutants")
@pytest.mark.parametrize("mutant", CASES)
def test_a_mutant_fails_its_test(run_mutant: RunMutant, mutant: Mutant) -> None:
    outcome = run_mutant(mutant)
    if outcome.status == "skipped":
        pytest.skip(outcome.details)
    assert outcome.status == "failed", outcome.details
    assert "NameError" not in outcome.details, "the mutant uses a name that no longer exists"


@pytest.mark.system
@pytest.mark.xdist_group("mutants")
@pytest.mark.parametrize("mutant", CONTROLS)
def test_its_test_passes_without_the_defect(run_mutant: RunMutant, mutant: Mutant) -> None:
    """Otherwise, a failure that the fork causes would count as a detection."""
    assert run_mutant(mutant._replace(new=mutant.old)) == Outcome("passed")


@pytest.mark.system
@pytest.mark.xdist_group("mutants")
def test_only_a_defect_counts_as_detected(run_mutant: RunMutant) -> None:
    harmless = Mutant("ElectionState.__init__", "ELECTION_TIMEOUT_S", "0.1", WARM_UP)
    assert run_mutant(harmless) == Outcome("passed")
    assert run_mutant(harmless._replace(old="nothing()")).status == "error"
    assert run_mutant(harmless._replace(test="test_nothing.py")).status == "error"


@pytest.mark.slow
def test_every_mutant_matches_the_sources() -> None:
    for mutant in MUTANTS.values():
        apply_mutant(mutant)


def test_no_mutant_hides_another_with_the_same_name() -> None:
    assert len(MUTANTS) == sum(len(each.MUTANTS) for each in (log, node, servers, snapshots))


def test_mutant_of_an_unknown_definition_or_expression_is_an_error() -> None:
    with pytest.raises(ValueError, match=r"0 places are called Node\.nothing"):
        apply_mutant(Mutant("Node.nothing", "1", "2", ""))
    with pytest.raises(ValueError, match="has 0 times"):
        apply_mutant(Mutant("Node.handle", "nothing()", "2", ""))
