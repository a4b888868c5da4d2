"""What to do after a run, as far as its record tells."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from typing import Final

import msgspec

from harness.history.record import Results, RunRecord
from harness.verdicts import UNKNOWN

_MORE_ON_WAIT: Final = ", see --workload wait"  # which a run of that workload need not be told
_OF_TIME: Final = frozenset({"availability", "performance", "recovers"})
_OPTION: Final = re.compile(r"--option ([\w-]+=[\w.-]+)")


class Advice(msgspec.Struct, kw_only=True):
    """A sentence, and the command that it is about, if there is one. FOLDER stands for the folder
    of the run."""

    text: str
    command: str = ""


def advice(record: RunRecord, results: Results) -> list[Advice]:
    """Return what to do next, the most useful first."""
    simulated = record.environment.simulated
    repeat = Advice(text="Repeat the run: the same seed gives the same faults.",
                    command=record.command)  # fmt: skip
    if simulated:
        repeat.text = "Repeat the run: the same seed and code give the same history, byte for byte."
    if results.valid is False:
        remedies = _outage(record) if _was_only_away(results) else _settings(record, results)
        settings = [*_without_the_bug(record), *remedies]
        smaller = [*_smaller(record)]
        found = [*settings[:1], *smaller[:1], repeat, *settings[1:], *smaller[1:]]
    elif results.valid == UNKNOWN:
        found = [Advice(text="Give the run more time, or more clients: see the claims that are "
                             "unknown, and what they lack."), repeat]  # fmt: skip
    else:
        found = [*_another_seed(record), repeat]
    if simulated:
        found.append(Advice(text="Compare a repetition with this run, and see the first "
                                 "difference.", command="harness replay FOLDER"))  # fmt: skip
    return found


def _without_the_bug(record: RunRecord) -> Iterator[Advice]:
    if record.spec.bug is not None:
        text = f"The bug {record.spec.bug} was planted on purpose. See the same run without it."
        yield Advice(text=text, command=record.command.replace(f" --bug {record.spec.bug}", ""))


def _was_only_away(results: Results) -> bool:
    broken = {name for name, its in results.claims.items() if its.judged and its.valid is False}
    return "availability" in broken and broken <= _OF_TIME


def _outage(record: RunRecord) -> Iterator[Advice]:
    """Yield what would make an outage shorter."""
    if record.sooner:
        yield Advice(text=record.sooner, command=_with_options(record, record.sooner))
    yield Advice(text="See what the nodes logged meanwhile: choose the outage on the time axis.")


def _settings(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield what would have lost less, by the settings of the target: first why it lost
    anything."""
    if record.volatile is not None and results.by_settings:
        yield Advice(text=f"{record.volatile}.", command=_with_options(record, record.volatile))
    for text in sorted(record.remedies, key=lambda each: bool(_OPTION.search(each))):
        if record.spec.workload == "wait":
            text = text.replace(_MORE_ON_WAIT, ": what all of them have survives a failover")
        yield Advice(text=text, command=_with_options(record, text))


def _with_options(record: RunRecord, text: str) -> str:
    """Return the command with the options that a text names; empty if it names none."""
    options, command = _OPTION.findall(text), record.command
    for each in options:  # in place of the value that the run had
        command = re.sub(rf" --option {each.partition('=')[0]}=[\w.-]+(?= |$)", "", command)
    return " ".join([command, *(f"--option {each}" for each in options)]) if options else ""


def _smaller(record: RunRecord) -> Iterator[Advice]:
    """Yield how to get the same with less."""
    if record.environment.simulated:
        text = "Find the smallest run that still fails: fewer faults, operations and clients."
        yield Advice(text=text, command="harness shrink FOLDER")
    elif len(record.faults) > 1:
        for kind in record.faults:
            yield Advice(text=f"Try {kind} alone.", command=_with_faults(record, kind))


def _another_seed(record: RunRecord) -> Iterator[Advice]:
    words = shlex.split(record.command)
    if "--seed" in words:
        words[words.index("--seed") + 1] = str(record.spec.seed + 1)
        yield Advice(text="Try another seed, or all faults at once: --nemesis all.",
                     command=shlex.join(words))  # fmt: skip


def _with_faults(record: RunRecord, kind: str) -> str:
    words = shlex.split(record.command)
    if "--nemesis" not in words:
        return ""
    words[words.index("--nemesis") + 1] = kind
    return shlex.join(words)
