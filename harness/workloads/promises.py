"""The base of workloads that check a weaker model if the database promises only that model."""

from collections.abc import Mapping

from harness.checkers.convergence.runs import Converges
from harness.generators import Generator
from harness.history.recorded import Recorded
from harness.workloads.base import final_reads
from harness.workloads.keyed import KeyedWorkload


class RelaxableWorkload(KeyedWorkload):
    """A workload that is linearizable unless the database declares a weaker promise.

    Attributes:
        relaxations: The convergent model for each promise that it supports, the weakest first.
    """

    relaxations: Mapping[str, str] = {}

    @property
    def weaker_promise(self) -> str:
        """The declared promise that applies to this workload; empty for linearizability."""
        return next((name for name in self.relaxations if name in self.options.promises), "")

    def convergence_checker(self) -> Converges:
        promise = self.weaker_promise
        return Converges(self.relaxations[promise], redelivers=promise == "at-least-once-queue")

    def read_back(self, keys: list[int], recorded: Recorded) -> Generator:
        """Return the operations that reveal the whole contents of keys that have not converged."""
        return final_reads(keys)

    def repeat_final(self, recorded: Recorded) -> Generator | None:
        """Return the final reads of the keys that have not converged, if there are any."""
        keys = self.convergence_checker().unconverged_keys(recorded)
        return self.read_back(keys, recorded) if keys else None
