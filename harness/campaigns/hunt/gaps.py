"""Summarizes the gaps of a hunt: what it never exercised, and why runs were inconclusive."""

import re
from collections.abc import Collection, Iterable

import msgspec

from harness.campaigns.outcome import RunSummary
from harness.judging.headline import INCONCLUSIVE


class Unexercised(msgspec.Struct, kw_only=True):
    """The parts of the search space that no run of a hunt has used.

    Attributes:
        faults: The faults that were never injected, even if they were planned.
        settings: Alternative values of run settings and target options, as `name=value`.
        commands: The commands that no server reported as executed; None if that was not measured.
        marks: The target's coverage marks that no run reached; see `harness.points`.
    """

    workloads: list[str] = []
    faults: list[str] = []
    settings: list[str] = []
    commands: list[str] | None = None
    marks: list[str] = []

    @classmethod
    def of(cls, choices: Iterable[str], marks: Iterable[str] = ()) -> Unexercised:
        """Return the state before the first run; see `SpecGenerator.choices`."""
        found = cls(marks=sorted(marks))
        for choice in sorted(set(choices)):
            kind, _, name = choice.partition("=")
            if kind in ("workload", "fault"):
                (found.workloads if kind == "workload" else found.faults).append(name)
            else:
                found.settings.append(choice)
        return found

    def record(self, outcome: RunSummary, choices: Collection[str]) -> None:
        """Remove what a run has exercised. `choices` are those of its spec."""
        if outcome.error:
            return
        spec = outcome.spec
        faults = spec.nemesis.split(",") if outcome.faults is None else outcome.faults
        self.workloads = _without(self.workloads, [spec.workload])
        self.faults = _without(self.faults, faults)
        self.settings = _without(self.settings, choices)
        self.marks = _without(self.marks, outcome.reached)
        if (unused := outcome.unused_commands) is not None:
            self.commands = (
                unused if self.commands is None else sorted({*self.commands} & {*unused})
            )

    def by_kind(self) -> dict[str, list[str]]:
        """Return the lists that are not empty, by a noun such as `fault`."""
        # A mark is a sentence, which may contain commas.
        lists = msgspec.structs.asdict(self) | {"marks": [f'"{mark}"' for mark in self.marks]}
        return {kind.removesuffix("s"): names for kind, names in lists.items() if names}


def _without(names: list[str], used: Collection[str]) -> list[str]:
    return [name for name in names if name not in used]


def unknown_reason(outcome: RunSummary) -> str:
    """Return the name by which inconclusive runs are grouped.

    Errors and the runs of earlier releases have no reason code. They are grouped by the first
    clause of their message, without its nodes and numbers.
    """
    if outcome.unknown_name:
        return outcome.unknown_name
    reason = outcome.reason.removeprefix(f"{INCONCLUSIVE}: ")
    reason = re.sub(r"\bn\d+((, | and )n\d+)*\b", "a node", reason)
    # An introduction, such as `on the scratch servers: `, is not a reason by itself.
    context = re.match(r"(on|in|after|before|during|while) [^:;]*: ", reason)
    start = context.end() if context else 0
    clause = reason[:start] + re.split(r"[;:] | \(|\n", reason[start:])[0]
    return re.sub(r"\b\d+([.,]\d+)*", "N", clause) or "no reason was recorded"
