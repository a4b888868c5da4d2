"""The runs of the demo, with their expected outcomes and their recorded results."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from harness import pipeline
from harness.errors import EnvironmentFailed, HarnessError
from harness.history.results import Results
from harness.redis.demo.scenarios import LostRead, NoLostRead, StaleReplica
from harness.redis.demo.script import Script
from harness.redis.demo.transcript import CLOSED, Command, Transcript
from harness.results import Run
from harness.running.execution.progress import Notify
from harness.spec import Spec
from harness.verdicts import UNKNOWN, VERDICT_NAMES


class PanelSpec(NamedTuple):
    """The definition of a panel of the demo page: two clients of a run, and one check.

    Attributes:
        title: The panel's title, in which `{}` stands for the name of the system.
        clients: The heading of each client's column.
        check: The id of the check whose verdict the panel shows.
        verdicts: The labels for that check when it fails and when it passes.
        details: The ids of further checks and measurements, which the page lists.
        replies: The replies that the clients are expected to receive, in order of their commands.
        conclusion: A sentence that is shown only if the expected replies and verdict were recorded.
    """

    title: str
    clients: Mapping[str, str]
    replies: list[str]
    conclusion: str
    check: str = "linearizable"
    verdicts: tuple[str, str] = ("not linearizable", "linearizable")
    details: tuple[str, ...] = ()


class DemoRun(NamedTuple):
    """The definition of one of the demo's runs.

    Attributes:
        name: The run's folder in the results directory.
        expect: The verdict that the run should have.
        views: The panels that show the run.
    """

    name: str
    target: str
    script: type[Script]
    expect: Literal["valid", "invalid"]
    heading: str
    views: tuple[PanelSpec, ...]
    clients: int = 2

    def spec(self, binary: str | None = None) -> Spec:
        return Spec(
            target=self.target,
            workload=f"{self.script.__module__}:{self.script.__name__}",
            concurrency=self.clients,
            binary=binary if self.target == "redis" else None,
            expect=self.expect,
        )


_FAILOVER_HEADING: Final = "a failover during a write"
_WRITER_AND_READER_HEADINGS: Final = {"A": "Client A writes", "B": "Client B reads"}
_WRITER_HEADING: Final = {"A": "Client A, at the primary"}

DEMO_RUNS: Final = (
    DemoRun(
        "demo-redis",
        "redis",
        LostRead,
        "invalid",
        _FAILOVER_HEADING,
        (
            PanelSpec(
                "{}",
                _WRITER_AND_READER_HEADINGS,
                ["OK", "2", "OK", "0", "2", "1"],
                "B read 2, and then the failover lost it.",
            ),
        ),
    ),
    DemoRun(
        "demo-memorydb",
        "memorydb",
        NoLostRead,
        "valid",
        _FAILOVER_HEADING,
        (
            PanelSpec(
                "{}",
                _WRITER_AND_READER_HEADINGS,
                ["OK", CLOSED, CLOSED, "1"],
                "B's read blocked, so B never saw the 2.",
            ),
        ),
    ),
    DemoRun(
        "demo-replicas",
        "memorydb",
        StaleReplica,
        "valid",
        "a replica falls behind",
        (
            PanelSpec(
                "{} primary",
                _WRITER_HEADING | {"B": "Client B, at the primary"},
                ["1", "[1]", "2", "[1, 2]", "[1, 2]"],
                "Reads saw every acknowledged write.",
            ),
            PanelSpec(
                "{} replica",
                _WRITER_HEADING | {"C": "Client C, at the replica"},
                ["1", "[1]", "2", "[1]", "[1, 2]"],
                "One read was stale, the next was current.",
                check="converged",
                verdicts=("did not converge", "converged"),
                details=("staleness", "sessions"),
            ),
        ),
        clients=4,
    ),
)


@dataclass(frozen=True)
class DemoOutcome:
    """The outcome of a demo run: its `results`, or the `error` that kept it from finishing.

    Attributes:
        side: The definition of the run.
        stand_in: The notice that Valkey ran in place of Redis, if it did.
    """

    side: DemoRun
    run: Run
    transcript: Transcript
    version: str = ""
    results: Results | None = None
    error: HarnessError | None = None
    stand_in: str = ""

    @property
    def system(self) -> str:
        """The name of the system. The target `redis` runs Valkey if only Valkey is installed."""
        if self.side.target == "memorydb":
            return "MemoryDB"
        return "Valkey" if self.version.startswith("Valkey") else "Redis"

    @property
    def server(self) -> str:
        """The name of the server that ran; for MemoryDB, it names the reference implementation."""
        if self.side.target == "memorydb":
            return "MemoryDB (reference implementation)"
        return self.version or self.system

    @property
    def panels(self) -> list[Panel]:
        return [Panel(self, view) for view in self.side.views]


@dataclass(frozen=True)
class Panel:
    """One panel of the demo page: the commands and the verdict of two clients in a run."""

    outcome: DemoOutcome
    view: PanelSpec

    @property
    def title(self) -> str:
        return self.view.title.format(self.outcome.system)

    @property
    def replies(self) -> list[str]:
        return self.outcome.transcript.replies([*self.view.clients])

    @property
    def as_expected(self) -> bool:
        """Whether the replies, the run's verdict and the panel's verdict are all as expected."""
        results, valid = self.outcome.results, self.outcome.side.expect == "valid"
        return (
            results is not None
            and results.valid is valid
            and results.claims[self.view.check].valid is valid
            and self.replies == self.view.replies
        )

    @property
    def word(self) -> str:
        """The verdict of the panel's check: valid, invalid or unknown."""
        results = self.outcome.results
        return VERDICT_NAMES[UNKNOWN if results is None else results.claims[self.view.check].valid]

    @property
    def verdict(self) -> str:
        """The panel's verdict in the terms of its check, such as `not linearizable`."""
        failed, passed = self.view.verdicts
        other = "no verdict" if self.outcome.results is None else "unknown"
        return {"valid": passed, "invalid": failed}.get(self.word, other)

    @property
    def conclusion(self) -> str:
        results = self.outcome.results
        if results is None:
            return f"This run did not complete: {self.outcome.error}"
        if self.as_expected:
            return self.view.conclusion
        parts = ["Unexpected outcome."]
        if self.replies != self.view.replies:
            got, wanted = "; ".join(self.replies), "; ".join(self.view.replies)
            parts.append(f'The replies were "{got}" instead of "{wanted}".')
        return " ".join([*parts, f"The run is {VERDICT_NAMES[results.valid]}."])

    def contradicts(self, command: Command) -> bool:
        """Return whether a command is a read that appears in a checker's counterexample."""
        violations = self.outcome.results.violations if self.outcome.results else []
        # Client A is the writer in every script.
        return command.client != "A" and any(command.operation in v.operations for v in violations)


def execute_demo_run(
    side: DemoRun, spec: Spec, run: Run, say: Notify = lambda text: None
) -> DemoOutcome:
    """Execute and check one of the demo's runs.

    If a server fails, the outcome holds the error, so that the other runs can still be shown.
    """
    try:
        results = pipeline.run(spec, run, say=say)
    except EnvironmentFailed as e:
        return DemoOutcome(side, run, Transcript.read(run.path), error=e)
    target, transcript = run.read_record().target, Transcript.read(run.path)
    return DemoOutcome(side, run, transcript, target.version, results, stand_in=target.stand_in)


def panels_of(outcomes: Sequence[DemoOutcome]) -> list[Panel]:
    return [panel for outcome in outcomes for panel in outcome.panels]
