"""What to do after a run, as far as its record tells."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from itertools import pairwise

import msgspec

from harness.history.record import Results, RunRecord
from harness.inputs.suggestions import options_of
from harness.verdicts import UNKNOWN
from harness.violations import type_of


class Advice(msgspec.Struct, kw_only=True):
    """A sentence, and the command that it is about, if there is one. FOLDER stands for the folder
    of the run."""

    text: str
    command: str = ""


def advice(record: RunRecord, results: Results) -> list[Advice]:
    """Return what to do next, the most useful first."""
    simulated = record.environment.simulated
    repeat = Advice(text="Repeat the run: the same seed injects the same faults.",
                    command=record.command)  # fmt: skip
    if simulated:
        repeat.text = "Repeat the run: the same seed and code produce an identical history."
    if results.valid is False:
        remedies = _outage(record) if _was_only_away(results) else _settings(record, results)
        settings = [*_without_the_bug(record), *remedies]
        smaller = [*_smaller(record)]
        found = [*settings[:1], *smaller[:1], repeat, *settings[1:], *smaller[1:]]
    elif results.valid == UNKNOWN:
        text = (
            "Each check with an unknown verdict says what evidence it lacks. A longer run "
            "(--time-limit) or more clients (--concurrency) often provide it."
        )
        found = [Advice(text=text), repeat]
    else:
        found = [*_another_seed(record), repeat]
    if simulated:
        text = "Replay the simulation and show the first difference from this run, if any."
        found.append(Advice(text=text, command="harness replay FOLDER"))
    return found


def _without_the_bug(record: RunRecord) -> Iterator[Advice]:
    if record.spec.bug is not None:
        text = f"The bug {record.spec.bug} was enabled deliberately. Repeat the run without it."
        yield Advice(text=text, command=record.command.replace(f" --bug {record.spec.bug}", ""))


def _was_only_away(results: Results) -> bool:
    broken = {name for name, its in results.claims.items() if its.judged and its.valid is False}
    return "availability" in broken and all(type_of(name).rank == "time" for name in broken)


def _outage(record: RunRecord) -> Iterator[Advice]:
    """Yield what would make an outage shorter."""
    if record.sooner:
        yield Advice(text=record.sooner, command=_with_options(record, record.sooner))
    yield Advice(
        text="To read the server logs from the outage, select it on the report's timeline."
    )


def _settings(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield what would have lost less, by the settings of the target: first why it lost
    anything."""
    if record.volatile is not None and results.by_settings:
        yield Advice(text=f"{record.volatile}.", command=_with_options(record, record.volatile))
    if results.violations and all(
        type_of(each.kind, each.id).rank == "crash" for each in results.violations
    ):
        return  # the settings for durability are no remedy for a crash
    for text in sorted(record.remedies, key=lambda each: bool(_options(record, each))):
        yield Advice(text=text, command=_with_options(record, text))


def _options(record: RunRecord, sentence: str) -> dict[str, str]:
    stored = record.suggested_options
    return options_of(sentence) if stored is None else stored.get(sentence, {})


def _with_options(record: RunRecord, sentence: str) -> str:
    """Return the command with the options that a sentence suggests; empty if there are none."""
    options = _options(record, sentence)
    if not options:
        return ""
    words = shlex.split(record.command)
    replaced = {
        at + each
        for at, (flag, value) in enumerate(pairwise(words))
        if flag == "--option" and value.partition("=")[0] in options
        for each in (0, 1)
    }
    kept = [word for at, word in enumerate(words) if at not in replaced]
    added = [word for name, value in options.items() for word in ("--option", f"{name}={value}")]
    return shlex.join([*kept, *added])


def _smaller(record: RunRecord) -> Iterator[Advice]:
    """Yield how to get the same with less."""
    if record.environment.simulated:
        text = "Minimize the run to the fewest faults, operations and clients that still fail."
        yield Advice(text=text, command="harness shrink FOLDER")
    elif len(record.faults) > 1:
        for kind in record.faults:
            yield Advice(
                text=f"Repeat the run with only {kind} faults to isolate the cause.",
                command=_with_faults(record, kind),
            )


def _another_seed(record: RunRecord) -> Iterator[Advice]:
    words = shlex.split(record.command)
    if "--seed" in words:
        words[words.index("--seed") + 1] = str(record.spec.seed + 1)
        yield Advice(text="Try another seed, or add --nemesis all to inject every kind of fault.",
                     command=shlex.join(words))  # fmt: skip


def _with_faults(record: RunRecord, kind: str) -> str:
    words = shlex.split(record.command)
    if "--nemesis" not in words:
        return ""
    words[words.index("--nemesis") + 1] = kind
    return shlex.join(words)
