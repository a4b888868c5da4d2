"""The events of the workload `differential`, from which its checks derive their verdicts."""

import re
from typing import ClassVar, Final

import msgspec

from harness.history.event_types.mismatches import Mismatch
from harness.history.event_types.mismatches import MismatchFound as MismatchFound  # an entry point
from harness.history.event_types.plugin_events import PluginEvent

# The workload option that lists the triggers to avoid from the start, separated by commas.
AVOID_OPTION: Final = "avoid"
SWEEP_OPTION: Final = "sweep"  # the workload option that selects a part of the sweep
REPLIES: Final = "replies"  # the comparison with the model or with a second binary
EXTRA_REPLY: Final = "extra reply"  # the aspect of a mismatch in the number of replies
UNFINISHED_REPLY: Final = "unfinished reply"  # although the next command has its reply
STALLED_REPLY: Final = "stalled reply"  # a timeout, although another connection is served
CONTINUED: Final = "continued"  # the comparison of a copy's later behaviour with the original's
# Commands that differ only in these affixes share their code, and therefore their bugs.
_VARIANTS: Final = (
    (r"^B(?=[LRZ])|_RO$|BYMEMBER|REV|(?<!RE)STORE$|P(?=EXPIRE|TTL|SETEX)|(?<=EXPIRE)AT", ""),
    (r"^R(?=POP$|PUSH)", "L"),
    ("POPMAX", "POPMIN"),
    ("GEORADIUS", "GEOSEARCH"),
    ("SUBSTR", "GETRANGE"),
    ("^ZRANGEBY.*", "ZRANGE"),
)


def command_family(name: str) -> str:
    """Return the name that a command shares with its variants, such as EXPIRE for PEXPIREAT."""
    for pattern, replacement in _VARIANTS:
        name = re.sub(pattern, replacement, name)
    return name


MODEL_OF: Final = "the model of "  # precedes a version in `Mismatch.reference`


def signature_of(mismatch: Mismatch) -> tuple[str, str, str]:
    """Return the fields that stay equal while a counterexample is shrunk."""
    return "" if mismatch.failure else mismatch.comparison, mismatch.type, mismatch.aspect


def depends_on_command(mismatch: Mismatch) -> bool:
    """Return False for a snapshot, which depends on the data but not on how it was written."""
    return mismatch.comparison not in ("rdb", "restore", "aof-rewrite", "aof-preamble", CONTINUED)


class SweepCoverage(msgspec.Struct, frozen=True, kw_only=True):
    """The numbers of the sweep's cases, each of which is one call on keys in known states.

    Attributes:
        part: The part that the run was to try, such as `2/4`.
        total: The cases of the whole sweep.
        planned: The cases of the part.
        skipped: The cases that were excluded, that trigger a known bug or that resemble a crash.
    """

    part: str
    total: int
    planned: int
    tried: int
    skipped: int

    @property
    def is_complete(self) -> bool:
        return self.tried + self.skipped >= self.planned

    def __str__(self) -> str:
        name = "the sweep" if self.part == "1/1" else f"part {self.part} of the sweep"
        share = 100 * self.tried // self.planned if self.planned else 100
        return (
            f"{name} is {'complete' if self.is_complete else 'incomplete'}: "
            f"{self.tried:,} of {self.planned:,} cases tried ({share}%)"
            + (f", {self.skipped:,} avoided" if self.skipped else "")
        )


class RoundsCompared(PluginEvent, frozen=True, kw_only=True):
    """The totals of a run of `differential`.

    Attributes:
        compared: The number of conclusive comparisons of each kind.
        replicas: The number of conclusive comparisons of each replica among the run's nodes.
        known: How often each known bug occurred or was avoided.
        occurred: How often each known bug occurred, by comparison.
        avoided_bugs: How often the trigger of each known bug was not sent.
        not_compared: The commands with calls that the model lacks or that the server refused.
        avoided: The commands that were no longer generated after they had caused a mismatch.
        repeated: The number of mismatches that resembled a reported mismatch, by comparison.
        discarded: The number of mismatches of replicas that may have accepted a client's writes.
        not_generated: The server's write commands that the generator does not support.
        omitted: Why a kind of comparison was impossible, by comparison.
        problems: The reasons for an unknown verdict, by comparison.
        varying: What was ignored because it varies between instances of one binary, by command.
        shared: The commands that share a difference between two binaries, by its aspect.
        sweep: None if the run had no sweep.
        requires_sweep: Whether two binaries were compared without a time limit for the sweep.
        refused_settings: The names of the user's settings that the second binary did not accept.
    """

    NAME: ClassVar[str] = "rounds-compared"

    commands: int = 0
    compared: dict[str, int] = {}
    replicas: dict[str, int] = {}
    known: dict[str, int] = {}
    occurred: dict[str, dict[str, int]] | None = None
    avoided_bugs: dict[str, int] = {}
    not_compared: list[str] = []
    avoided: list[str] = []
    repeated: dict[str, int] = {}
    discarded: int = 0
    not_generated: list[str] = []
    omitted: dict[str, str] = {}
    problems: dict[str, str] = {}
    varying: dict[str, list[str]] = {}
    shared: dict[str, list[str]] = {}
    sweep: SweepCoverage | None = None
    requires_sweep: bool = False
    refused_settings: list[str] = []
