"""Suggests next steps after a run, such as commands that reproduce or minimize a failure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from itertools import pairwise

import msgspec

from harness.history.record import Results, RunRecord
from harness.inputs.fault_parameters import format_nemesis
from harness.inputs.suggestions import options_of
from harness.verdicts import UNKNOWN
from harness.violations import type_of

OUTAGE_LOGS = "To read the server logs from the outage, select it on the report's timeline."


class Advice(msgspec.Struct, kw_only=True):
    """A suggestion, with an optional command. FOLDER in a command is the run's folder."""

    text: str
    command: str = ""


def advice(record: RunRecord, results: Results) -> list[Advice]:
    """Return the suggested next steps after a run, the most useful first."""
    simulated = record.environment.simulated
    repeat = Advice(text="Repeat the run: the same seed injects the same faults.",
                    command=record.command)  # fmt: skip
    if simulated:
        repeat.text = "Repeat the run: the same seed and code produce an identical history."
    if results.valid is False:
        remedies = (
            _outage_advice(record)
            if _is_outage_only(results)
            else _settings_advice(record, results)
        )
        settings = [*_disable_bug_advice(record), *_loss_policy_advice(record, results), *remedies]
        smaller = [*_minimization_advice(record)]
        steps = [*settings[:1], *smaller[:1], repeat, *settings[1:], *smaller[1:]]
    elif results.valid == UNKNOWN:
        text = (
            "Each check with an unknown verdict says what evidence it lacks. A longer run "
            "(--time-limit) or more clients (--concurrency) often provide it."
        )
        steps = [Advice(text=text), repeat]
    elif results.application is not None and results.application.valid is not True:
        steps = [repeat]
    else:
        steps = [*_another_seed_advice(record), repeat]
    for_application = [*_application_advice(record, results)]
    steps = steps + for_application if results.valid is False else for_application + steps
    if simulated:
        text = "Replay the simulation and show the first difference from this run, if any."
        steps.append(Advice(text=text, command="harness replay FOLDER"))
    return steps


def _application_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield the next steps for an application that did not pass."""
    application = results.application
    if application is None or application.valid is True:
        return
    if record.spec.application is not None:
        yield Advice(
            text="Read the application's output.", command="cat FOLDER/logs/application.log"
        )
    if not application.required and any(
        results.claims[n].of_application for n in application.checks
    ):
        yield Advice(
            text=f"Let the {application.subject}'s result decide the exit code too.",
            command=f"{record.command} --application-must-pass",
        )


def _loss_policy_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield the options that accept an application's lost writes, unless the target is durable."""
    kept = results.claims.get("kept-writes")
    is_durable = record.asked is not None and "fenced" in (record.asked.promises or ())
    if kept is None or kept.valid is not False or is_durable:
        return
    confirm = "confirm important writes with WAIT and pass --write-concern, "
    yield Advice(
        text=f"Declare the loss that you accept: {'' if record.spec.driver else confirm}list "
        "expendable keys with --may-lose, or limit the loss window with --max-loss. See "
        "docs/red-to-green.md."
    )


def _disable_bug_advice(record: RunRecord) -> Iterator[Advice]:
    if record.spec.bug is not None:
        text = f"The bug {record.spec.bug} was enabled deliberately. Repeat the run without it."
        yield Advice(text=text, command=record.command.replace(f" --bug {record.spec.bug}", ""))


def _is_outage_only(results: Results) -> bool:
    """Return whether the availability check failed, and only checks of timing failed."""
    failed = {
        name for name, check in results.claims.items() if check.judged and check.valid is False
    }
    return "availability" in failed and all(type_of(name).rank == "time" for name in failed)


def _outage_advice(record: RunRecord) -> Iterator[Advice]:
    """Yield suggestions for shortening an outage."""
    if record.sooner:
        yield Advice(text=record.sooner, command=_command_with_options(record, record.sooner))
    yield Advice(text=OUTAGE_LOGS)


def _settings_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield target settings that would reduce data loss, starting with the cause of the loss."""
    if record.volatile is not None and results.by_settings:
        yield Advice(
            text=f"{record.volatile}.", command=_command_with_options(record, record.volatile)
        )
    if results.violations and all(
        type_of(each.kind, each.id).rank == "crash" for each in results.violations
    ):
        return  # durability settings do not prevent a crash
    if results.violations and all(
        v.kind in ("fails-over", "responsive") for v in results.violations
    ):
        yield Advice(text=OUTAGE_LOGS)
        return
    for text in sorted(record.remedies, key=lambda each: bool(_suggested_options(record, each))):
        yield Advice(text=text, command=_command_with_options(record, text))


def _suggested_options(record: RunRecord, sentence: str) -> dict[str, str]:
    """Return the target options (name to value) that the advice `sentence` recommends."""
    stored = record.suggested_options
    return options_of(sentence) if stored is None else stored.get(sentence, {})


def _command_with_options(record: RunRecord, sentence: str) -> str:
    """Return the run's command with the options that `sentence` suggests, or "" without any."""
    options = _suggested_options(record, sentence)
    if not options:
        return ""
    argv = shlex.split(record.command)
    replaced = {
        at + each
        for at, (flag, value) in enumerate(pairwise(argv))
        if flag == "--option" and value.partition("=")[0] in options
        for each in (0, 1)
    }
    remaining = [arg for at, arg in enumerate(argv) if at not in replaced]
    added = [arg for name, value in options.items() for arg in ("--option", f"{name}={value}")]
    return shlex.join([*remaining, *added])


def _minimization_advice(record: RunRecord) -> Iterator[Advice]:
    """Yield ways to reproduce the failure with a smaller run."""
    if record.environment.simulated:
        text = "Minimize the run to the fewest faults, operations and clients that still fail."
        yield Advice(text=text, command="harness shrink FOLDER")
    elif len(record.faults) > 1:
        for kind in record.faults:
            yield Advice(
                text=f"Repeat the run with only {kind} faults to isolate the cause.",
                command=_command_with_fault(record, kind),
            )


def _another_seed_advice(record: RunRecord) -> Iterator[Advice]:
    argv = shlex.split(record.command)
    if "--seed" in argv:
        argv[argv.index("--seed") + 1] = str(record.spec.seed + 1)
        yield Advice(text="Try another seed, or add --nemesis all to inject every kind of fault.",
                     command=shlex.join(argv))  # fmt: skip


def _command_with_fault(record: RunRecord, kind: str) -> str:
    """Return the run's command with `kind` as the only fault, or "" if it has no --nemesis."""
    argv = shlex.split(record.command)
    if "--nemesis" not in argv:
        return ""
    argv[argv.index("--nemesis") + 1] = format_nemesis(kind, record.spec.fault_parameters)
    return shlex.join(argv)


def next_step(record: RunRecord, results: Results) -> Advice | None:
    """Return the step to print with the verdict, if there is one."""
    return next(_another_seed_advice(record), None) if results.valid is True else None
