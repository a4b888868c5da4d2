"""The sentences that depend on the kind of run, in the words for a run with built-in clients.

A plug-in words its runs differently with a subclass of `Wording` in the entry point group
`harness.wording`, under the name `Spec.client_kind`.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from harness import registry
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.spec import Spec
from harness.wording.advice import Advice


class Caveats(NamedTuple):
    """A run's own warnings about its faults and about its stored history."""

    of_faults: Sequence[str] = ()
    of_history: Sequence[str] = ()


class TerminalLines(NamedTuple):
    """What the terminal shows of a run besides the rows of its checks.

    Attributes:
        rows: The label, the lines and the colour of the rows that follow the checks.
        replaced_checks: The checks that `rows` states, and that need no row of their own.
        notable_checks: The checks that have a row although they passed.
        gaps: What a pass does not cover, by the id of the check that found it.
        notes: Remarks on the exit code.
    """

    rows: Sequence[tuple[str, Sequence[str], str | None]] = ()
    replaced_checks: Sequence[str] = ()
    notable_checks: Sequence[str] = ()
    gaps: Mapping[str, str] = {}
    notes: Sequence[str] = ()


class Wording:
    """The remedies, caveats and next steps of one run."""

    def __init__(self, spec: Spec) -> None:
        self.spec = spec

    def workload(self) -> str:
        """Return the name of the workload, for the first line of a run's output."""
        return self.spec.workload

    def run_longer(self) -> str:
        return "increase --time-limit"

    def more_load(self) -> str:
        return "increase --rate" if self.spec.rate else "increase --concurrency"

    def less_load(self) -> str:
        return "lower --rate" if self.spec.rate else "set a --rate"

    def accept_loss(self) -> str | None:
        """Return how to accept a failover's lost writes; None for the usual options."""
        return None

    def caveats(self, recorded: Recorded) -> Caveats:
        return Caveats()

    def check_caveats(self, checks: Mapping[str, Verdict]) -> Sequence[str]:
        """Return the warnings that the workload's checks have stored in their evidence."""
        return ()

    def figure(self, check_id: str, check: Verdict) -> str | None:
        """Return the figure that a passed check of the workload measured; None for other checks.

        Raises `LookupError` if the run could not measure the figure.
        """
        return None

    def loss_advice(self, record: RunRecord, results: Results) -> Iterable[Advice]:
        """Return the steps that accept the lost writes of an invalid run."""
        return ()

    def own_advice(self, record: RunRecord, results: Results) -> Iterable[Advice]:
        """Return the steps for a result next to the verdict that did not pass."""
        return ()

    def terminal_lines(self, results: Results) -> TerminalLines:
        return TerminalLines()


def wording_of(spec: Spec) -> Wording:
    """Return the wording that is registered for the run's clients, or else the default."""
    wording: type[Wording] | None = registry.load_built_in(
        "harness.wording", spec.client_kind or ""
    )
    return (wording or Wording)(spec)
