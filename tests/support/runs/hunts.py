"""Fake parts and stored results of hunts."""

import html
import random
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

from harness.campaigns.clues import Clues
from harness.campaigns.engine import Executor
from harness.campaigns.hunt import page
from harness.campaigns.hunt.campaign import LOG, STATE, Hunt, HuntOptions, HuntState, RunEntry
from harness.campaigns.hunt.groups import Group
from harness.campaigns.journal import append_entry
from harness.campaigns.outcome import RunFailure, RunSummary, Signature
from harness.cli.output import screen
from harness.cli.output.hunts import print_hunt
from harness.judging.violations import Violation
from harness.spec import Spec

LOST = ("linearizable", "a write is lost")


class RecordingListener:
    def __init__(self) -> None:
        self.groups: list[str] = []

    def on_progress(self, found: HuntState, shrinking: int) -> None:
        pass

    def on_group(self, group, report: Path) -> None:
        self.groups.append(group.what)


class SeedOnlyGenerator:
    """Generates run specifications that differ only in their seeds."""

    seed = 0
    simulates_binaries = False

    def choices(self) -> list[str]:
        return ["workload=register", "workload=set", "fault=kill", "fault=pause", "a=1", "a=2"]

    def marks(self) -> frozenset[str]:
        return frozenset()

    def choices_in(self, spec: Spec) -> list[str]:
        return ["a=1"]

    def is_ready(self) -> bool:
        return True

    def next(self) -> Spec:
        self.seed += 1000
        return Spec(seed=self.seed)

    def record(self, number, spec, reached) -> None:
        pass


class ScriptedExecutor(ThreadPoolExecutor):
    """Returns a scripted outcome for each run after a random delay."""

    def __init__(self, count: int, answer: Callable[[Spec], RunSummary], seed: int = 0) -> None:
        super().__init__(count)
        self._answer = answer
        self._rng = random.Random(seed)

    def submit(self, call):
        spec = call.args[1]

        def run() -> tuple[RunSummary, bytes]:
            time.sleep(self._rng.random() / 300)
            return self._answer(spec), b""

        return super().submit(run)


def default_outcome(spec: Spec) -> RunSummary:
    """Return an outcome that is invalid for every third seed of `SeedOnlyGenerator`."""
    wrong = spec.seed // 1000 % 3 == 0
    return RunSummary(spec=spec, verdict=not wrong, violations=[LOST] if wrong else [], cpu_s=1.0)


def run_hunt(
    folder: Path,
    count: int = 3,
    answer=default_outcome,
    seed: int = 0,
    found: HuntState | None = None,
    **options,
) -> HuntState:
    """Run a hunt whose runs have scripted outcomes, and return its final state.

    Args:
        count: The number of workers.
        answer: Returns the outcome for a spec.
        seed: The seed of the random delays, which determine the order of completion.
        found: The state of an earlier hunt to resume.
        **options: Fields of `HuntOptions` for a new hunt.
    """
    if found is None:
        options = {"runs": 30, "shrinks": False, **options}
        found = HuntState(asked=HuntOptions(spec=Spec(), fixed=[], simulated=True, **options))
    folder.mkdir(exist_ok=True)
    with ScriptedExecutor(count, answer, seed) as executor:
        return Hunt(found, folder, SeedOnlyGenerator(), RecordingListener()).run(
            Executor(executor.submit, lambda: count)
        )


def failure(id: str, cause: str = "", **clues: str) -> RunFailure:
    return RunFailure(Signature(claim=id, id=id, kind=id, cause=cause), id, clues=Clues(**clues))


def invalid(*failures: RunFailure) -> dict:
    signatures = [each.signature for each in failures]
    violations = [(each.claim, each.kind) for each in signatures]
    return {
        "verdict": False,
        "failures": [*failures],
        "signatures": signatures,
        "violations": violations,
    }


def hunt_of(folder: Path, *runs: dict, **options) -> HuntState:
    """Run a hunt whose runs have the given fields, and verify that resuming changes nothing."""

    def answer(spec: Spec) -> RunSummary:
        return RunSummary(**{"spec": spec, **runs[spec.seed // 1000 - 1]})

    state = run_hunt(folder, 1, answer, runs=len(runs), **options)
    resumed = run_hunt(folder, 1, answer, found=STATE.read(folder))
    assert (resumed.groups, resumed.rules) == (state.groups, state.rules)
    return state


def violation(claim: str, rank: str, cause: str = "", keys: str = "", bug: str = "") -> Violation:
    """Return a violation whose sentence is the label of its bug, for a fake `clues_of`."""
    return Violation(
        claim=claim, id=claim, kind=claim, rank=rank, sentence=bug, cause=cause, keys=keys
    )


def write_hunt(folder: Path, headline: str = "A lost write on key 1") -> Path:
    """Write a hunt of four runs, and return the path of its HTML page.

    Three runs are invalid. Two of them show the same violation, which was minimized. The third
    violated only a property that the target does not guarantee.
    """
    group = Group(
        claim="copies",
        kind="differ",
        folder="copies-differ",
        headline=headline,
        command="harness run --seed 7",
        number=1,
        spent_s=1.5,
        times=2,
        shrunk=True,
    )
    for name in ("found/report.html", "shrunk/report.html", "again.txt", "test_it.json"):
        (folder / group.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / group.folder / name).touch()
    (folder / group.folder / "test_it.py").write_text("def test_it():\n    pass\n")
    runs = [("set", True), ("set", False), ("bank", False), ("bank", False)]
    for number, (workload, valid) in enumerate(runs):
        violations = [("copies", "differ")] * (number in (1, 2))
        outcome = RunSummary(spec=Spec(workload=workload), verdict=valid, violations=violations)
        append_entry(folder / LOG, RunEntry(number, 1, outcome))
    options = HuntOptions(spec=Spec(target="memorydb", seed=5), fixed=[], simulated=True, runs=4)
    verdicts = {"valid": 1, "invalid": 3, "unknown": 0}
    state = HuntState(asked=options, verdicts=verdicts, spent_s=4, groups=[group], by_design=1)
    page.write_page(state, folder)
    return folder / page.PAGE


def print_verbosely(state: HuntState, folder: Path) -> None:
    """Print the summary of a hunt as with --verbose, which includes its bookkeeping."""
    with mock.patch.object(screen, "is_verbose", return_value=True):
        print_hunt(state, folder)


def read_page_text(path: Path) -> str:
    main = path.read_text().partition("<main>")[2].partition("</main>")[0]
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", re.sub("</(td|dt)>", " ", main))).split())
