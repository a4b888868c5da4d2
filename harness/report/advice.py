"""Suggests next steps after a run, such as commands that reproduce or minimize a failure.

A suggested run is a change to the run's `Spec`, and is omitted unless the changed spec is valid.
Changes of the faults or the workload were also validated by `running.building.follow_ups`.
"""

import math
from collections.abc import Container, Iterator
from typing import Any

import msgspec

from harness.account.blocked_failovers import LOSS_WARNING
from harness.checkers.coverage import AlwaysFailed, FaultCount
from harness.checkers.findings import findings_of
from harness.checkers.health.crashes import REFUSED_AFTER_ZEROS
from harness.checkers.health.longest_outage import blocked_failover_of
from harness.history.limit_durations import LimitDurations
from harness.history.record import RunRecord
from harness.history.results import Results, Verdict
from harness.history.schema.reasons import Reason
from harness.inputs.suggestions import options_of
from harness.judging.restarts import fsync_remedies
from harness.spec import ALL, Spec
from harness.verdicts import PASSED, UNDECIDED, UNKNOWN
from harness.violations import type_of
from harness.wording.advice import QUOTA, Advice, suggest
from harness.wording.conclusion import conclude
from harness.wording.remedies import Purpose
from harness.wording.runs import wording_of

MIN_LONGER_RUN_S = 30.0
REQUIRED_MARGIN = 1.2  # a suggested run aims this far above --require-ok
FUTILE_ATTEMPTS = 4  # after this many faults of a kind without an effect, suggest no longer run
OUTAGE_LOGS = "To read the server logs from the outage, select it on the report's timeline."


def advice(record: RunRecord, results: Results) -> list[Advice]:
    """Return the suggested next steps after a run, the most useful first."""
    if repair := record.deployment and record.deployment.repair:
        # Another run would take the changed roles for the original ones.
        return [Advice(text=repair.text, command="; ".join(repair.commands))]
    simulated, wording = record.environment.simulated, wording_of(record.spec)
    repeat = Advice(
        text="Repeat the run: the same seed injects the same faults.", command=record.command
    )
    if simulated:
        inputs = "seed and code" if record.environment.runs_models else "seed, code and binary"
        repeat.text = f"Repeat the run: the same {inputs} produce an identical history."
    if record.spec.requested_failovers:
        repeat.text = f"Repeat the run. {QUOTA}"
    if record.minimized:
        repeat.text += " These commands work in the run's folder."
    minimization = [*minimization_advice(record, results.gated_claims.get(conclude(results).check))]
    if results.valid is False:
        remedies = (
            _outage_advice(record, results)
            if _is_outage_only(results)
            else _settings_advice(record, results)
        )
        settings = [*_disable_bug_advice(record), *wording.loss_advice(record, results), *remedies]
        settings = [*zero_tail_advice(record, results)] or settings
        is_diagnosed = is_explained_loss(results) and any(each.states_cause for each in settings)
        smaller = [*minimization]
        if not is_diagnosed:
            smaller += _isolation_advice(record)
        steps = [*settings[:1], *smaller[:1], repeat, *settings[1:], *smaller[1:]]
    elif results.valid == UNKNOWN:
        steps = [*_missing_evidence_advice(record, results), repeat]
    elif not _passed_besides_verdict(results):
        steps = [*minimization, repeat]
    elif record.spec.requested_failovers:  # the provider decides the timing, not the seed
        steps = [*_untested_advice(record, results), repeat]
    else:
        text = "Try another seed, which changes the operations and the timing of faults."
        another_seed = suggest(record, text, seed=record.spec.seed + 1)
        steps = [*_untested_advice(record, results), *another_seed, repeat]
    steps = [*(each for each in _requirement_advice(record, results) if each not in steps), *steps]
    failover = [*_failover_advice(record, results)]
    steps = failover + steps if failover_step(record, results) else steps + failover
    own = [*wording.own_advice(record, results)]
    steps = steps + own if results.valid is False else own + steps
    if simulated:
        text = "Replay the simulation and show the first difference from this run, if any."
        steps.append(Advice(text=text, command="harness replay FOLDER"))
    return steps


def next_step(record: RunRecord, results: Results) -> Advice | None:
    """Return the most important thing that a valid run did not test or an unknown run lacks."""
    if record.deployment and record.deployment.repair:
        return None
    if results.valid == UNKNOWN and (step := next(_missing_evidence_advice(record, results), None)):
        return step
    if step := next(_requirement_advice(record, results), None):
        return step
    if results.valid is True and _passed_besides_verdict(results):
        return next(_untested_advice(record, results), None)
    return None


def failover_step(record: RunRecord, results: Results) -> Advice | None:
    """Return the remedy for a delayed failover, unless the run has a more important next step."""
    blocked = blocked_failover_of(results.claims)
    if blocked is None or (record.deployment and record.deployment.repair):
        return None
    if any(Reason.INCOMPLETE_RUN in each.reasons for each in results.claims.values()):
        return None
    is_late = all(type_of(each.kind, each.id).rank == "time" for each in results.violations)
    if results.valid is False and is_late:
        return next(_failover_advice(record, results), None)
    # An unexpected violation matters more than an outage.
    is_foremost = results.valid is not False or (blocked.blocks and results.is_expected)
    return next(_failover_advice(record, results), None) if is_foremost else None


def _failover_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield the run with the options that bring a delayed failover about, if there are any."""
    blocked = blocked_failover_of(results.claims)
    if blocked is not None and blocked.options:
        text = "Repeat the run with the remedy for the delayed failover."
        text += f" The failover {LOSS_WARNING}." if blocked.may_lose_writes else ""
        yield from suggest(record, text, options=record.spec.options | blocked.options)


def is_explained_loss(results: Results) -> bool:
    """Return whether the worst violation is a loss that the target's design allows."""
    if not results.violations:
        return False
    worst = results.violations[0]
    return type_of(worst.kind, worst.id).rank == "lost" and results.is_expected


def _passed_besides_verdict(results: Results) -> bool:
    """Return whether the gate and the other results next to the verdict passed, if any."""
    if results.gate and results.exit_code != PASSED:
        return False
    return all(each.valid is True for each in results.side_results)


def _follow_up(record: RunRecord, purpose: str, text: str) -> Iterator[Advice]:
    return suggest(record, text, **record.follow_ups.get(purpose, {}))


def _untested_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield the runs that test what a valid run did not, the most important first."""
    failovers = results.tested.failovers if results.tested else None
    replace_it = "Test whether acknowledged writes survive the replacement of the primary."
    # A node may be the only one of its shard, although the database has several.
    if record.found is None or any(len(shard.nodes) > 1 for shard in record.found.shards):
        if not record.faults:
            yield from _follow_up(record, Purpose.FAILOVER, f"No fault was injected. {replace_it}")
        elif failovers is not None and not any(each.at_risk for each in failovers):
            gap = "No failover put a write at risk" if failovers else "No failover occurred"
            yield from _follow_up(record, Purpose.FAILOVER, f"{gap}. {replace_it}")
        if record.faults and "staleness" not in results.claims:
            text = "The staleness of replicas was not measured. Compare replica and primary reads."
            yield from _follow_up(record, Purpose.STALENESS, text)
    yield from _follow_up(record, Purpose.CRASH, "No kill fault was injected. Test crash recovery.")
    # Partitions separate the nodes of a database, so a single node gives them nothing to test.
    if len(record.nodes or range(record.spec.node_count)) > 1:
        text = "No partition was injected. Add partitions."
        yield from _follow_up(record, Purpose.PARTITION, text)


def _requirement_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield the run that would test each option for whose lack of a test the run did not pass."""
    if results.exit_code != UNDECIDED or record.spec.is_background:
        return
    for name, check in results.deciding_checks.items():
        if check.valid != UNKNOWN or not (check.occasions == 0 or check.unreached_limit):
            continue
        limit = check.unreached_limit
        subject = limit.option if limit else f"the check {name}"
        changes = (limit.changes if limit else {}) or _changes_for_occasion(record, check)
        if limit is not None and (limit.option == "--must-keep" or not changes):
            yield Advice(text=f"To test {subject}, {limit.remedy}.")
        elif "max_recovery_s" in changes:  # it replaces the limit, and so its check
            gate = tuple(dict.fromkeys("recovers" if n == name else n for n in results.gate))
            text = "Limit only the time after the healing, with --max-recovery."
            yield from suggest(record, text, gate=gate, **changes)
        else:
            yield from suggest(record, f"Test {subject}.", gate=results.gate, **changes)


def _changes_for_occasion(record: RunRecord, check: Verdict) -> dict[str, Any]:
    """Return the changes that give a check its occasion, with the default schedule."""
    spec, occasion = record.spec, check.occasion or "failover"
    length_s = max(MIN_LONGER_RUN_S, LimitDurations.of(spec.max_loss_s, None).rest_s * 4)
    changes = spec.lasting(max(length_s, 0 if spec.runs_once else 2 * spec.time_limit_s))
    changes |= {"storm": False, "hold_s": None, "rest_s": None, "interval_s": None}
    if "failover" not in occasion:
        return changes | ({} if record.faults else record.follow_ups.get(Purpose.CRASH, {}))
    purposes = [Purpose.FAILOVER, *([Purpose.CRASH] if "restart" in occasion else [])]
    faults = next((record.follow_ups[each] for each in purposes if each in record.follow_ups), {})
    return faults | changes


def _missing_evidence_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield the remedies for the reasons of an unknown verdict, causes before symptoms."""
    if record.spec.is_background:
        return
    unknown = [each for each in results.claims.values() if each.judged and each.valid == UNKNOWN]
    reasons = {reason for check in unknown for reason in check.reasons}
    # An early end or a failed request explains all other reasons, so it is the only advice.
    if Reason.INCOMPLETE_RUN in reasons:
        yield Advice(text="The run ended early. Repeat it to its end.", command=record.command)
    elif Reason.REQUEST_FAILED in reasons:
        yield Advice(text="The request was not retried. Resolve its error before the next run.")
    elif (coverage := results.claims.get("coverage")) and Reason.NOT_RECOVERED in coverage.reasons:
        yield from _setup_advice(record, reasons)
        yield _recovery_advice(record, results)
    else:
        yield from _setup_advice(record, reasons)
        if reasons == {Reason.NOT_TESTED}:
            return  # see `_requirement_advice`
        yield from _coverage_advice(record, results, reasons)


def _recovery_advice(record: RunRecord, results: Results) -> Advice:
    """Return the step for a database that stayed down, which a longer run would not change."""
    has_postmortem = any(each.postmortem for each in results.claims.values())
    evidence = "the damaged files and logged errors" if has_postmortem else "the servers' logs"
    text = f"The database did not recover. To find the cause, read {evidence} in the report."
    if record.spec.max_recovery_s is None:
        text += " To make this a failure, set a limit with --max-recovery."
    return Advice(text=text)


def _setup_advice(record: RunRecord, reasons: Container[str]) -> Iterator[Advice]:
    """Yield a remedy for each problem with the run's configuration, load or memory."""
    spec = record.spec
    if Reason.REPAIRED_CONFIGURATION in reasons:
        text = "Follow the findings about your configuration, and repeat the run."
        yield Advice(text=text, command=record.command)
    controls_load = spec.application is None  # an application sets its own rate and concurrency
    if controls_load and Reason.OVERLOAD in reasons:
        text = "The machine was overloaded. Stop other programs, or lower the rate."
        yield from suggest(record, text, rate=spec.rate / 2 or Spec().rate)
    if controls_load and Reason.BUDGET in reasons:
        text = "The checker exceeded its budget. Fewer clients make the history easier to check."
        yield from suggest(record, text, concurrency=max(3, spec.concurrency // 2))
    if Reason.EVICTION in reasons:
        yield from _memory_advice(record, "Evicted keys cannot be distinguished from lost writes.")


def _coverage_advice(
    record: RunRecord, results: Results, reasons: Container[str]
) -> Iterator[Advice]:
    """Yield at most one remedy for too few effective faults or successful operations.

    A longer run is the last resort, because more time removes none of the other obstacles.
    """
    coverage, blocked = results.claims.get("coverage"), blocked_failover_of(results.claims)
    is_short_of_operations = Reason.TOO_FEW_OPERATIONS in reasons
    if (kind := _forbidden_fault(record, results)) is not None:
        text = f"The servers do not seem to permit {kind}. Allow it, or choose another fault."
        yield Advice(text=text)
    elif Reason.INEFFECTIVE_FAULTS in reasons and record.spec.requested_failovers:
        yield from _pending_failover_advice(record, results)
    elif blocked and 2 * blocked.blocked_s > record.spec.time_limit_s and is_short_of_operations:
        text = "A blocked failover took most of the run, and would recur in a longer run."
        yield Advice(text=f"{text} Remedy: {blocked.remedy}." if blocked.remedy else text)
    elif coverage is not None and "always_failed" in coverage.evidence:
        failed = msgspec.convert(coverage.evidence["always_failed"], AlwaysFailed)
        yield from _always_failed_advice(record, failed)
    elif coverage is not None and (kind := _futile_fault(record, coverage)) is not None:
        yield Advice(
            text=f"No {kind} fault had an effect in at least {FUTILE_ATTEMPTS} attempts. Change "
            "its parameters, or choose another fault."
        )
    else:
        yield from _longer_run_advice(record, results)


def _forbidden_fault(record: RunRecord, results: Results) -> str | None:
    """Return the first kind of fault that the servers refused and that never had an effect."""
    injected = results.tested.faults if results.tested else {}
    for kind in record.deployment.refused_faults if record.deployment else ():
        if kind not in injected or not injected[kind].effective:
            return kind
    return None


def _futile_fault(record: RunRecord, coverage: Verdict) -> str | None:
    """Return the first named kind of fault that was tried often, and never had an effect."""
    counts = msgspec.convert(coverage.evidence.get("faults", {}), dict[str, FaultCount])
    for kind, count in counts.items() if record.spec.faults not in ("plan", ALL) else ():
        if not count.effective and count.injected + count.skipped + count.failed >= FUTILE_ATTEMPTS:
            return kind
    return None


def _pending_failover_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield a warning if a failover was requested, because the provider may still perform it."""
    faults = results.tested.faults if results.tested else {}
    if any(kind in faults and faults[kind].injected for kind in record.spec.requested_failovers):
        yield Advice(
            text="Check the provider's events before another request, because a failover may "
            "still be in progress. If the provider is slow, raise the fault's timeout."
        )


def _always_failed_advice(record: RunRecord, failed: AlwaysFailed) -> Iterator[Advice]:
    """Yield the remedy for a kind of operation that always failed with the same error."""
    text = f"Every {failed.operation} operation failed in the same way, so more time will not help."
    if failed.error.startswith("OOM "):  # the server's error code
        yield from _memory_advice(record, text)
    else:
        yield Advice(text=f"{text} Check the client and the server's settings and logs.")


def _longer_run_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield a longer run, if more time could provide the missing faults or operations."""
    if shortage := _shortage(record, results):
        spec = record.spec
        succeeded = sum(results.tested.operations.values()) if results.tested else 0
        factor = max(2, math.ceil(REQUIRED_MARGIN * spec.require_ok / max(1, succeeded)))
        length_s = 0 if spec.runs_once else factor * spec.time_limit_s
        longer = spec.lasting(max(MIN_LONGER_RUN_S, length_s))
        yield from suggest(record, f"{shortage}. Try a longer run.", **longer)


def _memory_advice(record: RunRecord, problem: str) -> Iterator[Advice]:
    """Yield the remedy for a server that reached its memory limit."""
    options = {name: value for name, value in record.spec.options.items() if name != "maxmemory"}
    if options == record.spec.options:
        yield Advice(text=f"{problem} Raise maxmemory with CONFIG SET, or write less data.")
    else:
        yield from suggest(record, f"{problem} Remove the memory limit.", options=options)


def _shortage(record: RunRecord, results: Results) -> str:
    """Return what a run had too little of, if more time could provide it; otherwise ""."""
    spec, tested = record.spec, results.tested
    if tested is None or not tested.operations or record.operations is not None:
        return ""
    # A plan has the same faults however long the run is.
    for kind in (*record.faults, *record.no_room) if spec.faults not in ("plan", ALL) else ():
        effective = tested.faults[kind].effective if kind in tested.faults else 0
        if effective < spec.require_faults.get(kind, 1):
            return f"Too few {kind} faults had an effect"
    for f, needed in ((record.asked.minimum if record.asked else None) or {}).items():
        if tested.operations.get(f, 0) < needed:
            return f"Too few {f} operations succeeded"
    is_short = sum(tested.operations.values()) < spec.require_ok
    return "Too few operations succeeded" if is_short else ""


def _disable_bug_advice(record: RunRecord) -> Iterator[Advice]:
    if record.spec.bug is not None:
        text = f"The bug {record.spec.bug} was enabled deliberately. Repeat the run without it."
        yield from suggest(record, text, bug=None)


def zero_tail_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield the target's advice on syncs, if a server refused a file that ends with zeros."""
    crashes = results.claims.get("crashes")
    if crashes is not None and REFUSED_AFTER_ZEROS in crashes.evidence:
        for text in fsync_remedies(record):
            yield Advice(text=text, command=_command_with_options(record, text), states_cause=True)


def _is_outage_only(results: Results) -> bool:
    """Return whether the availability check failed, and only checks of timing failed."""
    failed = {
        name for name, check in results.claims.items() if check.judged and check.valid is False
    }
    return "availability" in failed and all(type_of(name).rank == "time" for name in failed)


def _outage_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield suggestions for shortening an outage that has no remedy of its own."""
    blocked = blocked_failover_of(results.claims)
    has_remedy = blocked is not None and bool(blocked.blocks or blocked.options)
    if record.sooner and not has_remedy and not _is_applied(record, record.sooner):
        yield Advice(text=record.sooner, command=_command_with_options(record, record.sooner))
    yield Advice(text=OUTAGE_LOGS)


def _settings_advice(record: RunRecord, results: Results) -> Iterator[Advice]:
    """Yield target settings that would reduce data loss, starting with the cause of the loss."""
    if record.volatile and results.by_settings and not _is_applied(record, record.volatile):
        command = _command_with_options(record, record.volatile)
        yield Advice(text=f"{record.volatile}.", command=command, states_cause=True)
    if results.violations and all(
        type_of(each.kind, each.id).rank == "crash" for each in results.violations
    ):
        return  # durability settings do not prevent a crash
    if results.violations and all(v.id == "unfenced-update-lost" for v in results.violations):
        text = "No lease can stop a paused owner from writing. Let the resource check the tokens."
        yield from suggest(record, text, workload_options={"resource": "fenced"})
        return
    if results.violations and all(
        v.kind in ("fails-over", "responsive") for v in results.violations
    ):
        yield Advice(text=OUTAGE_LOGS)
        return
    persistence = _suggested_options(record, record.volatile or "")
    for text in sorted(record.remedies, key=lambda each: bool(_suggested_options(record, each))):
        options = _suggested_options(record, text)
        is_about_persistence = persistence.keys() & options or text in fsync_remedies(record)
        if not _is_applied(record, text) and (results.by_settings or not is_about_persistence):
            yield Advice(text=text, command=_command_with_options(record, text), states_cause=True)


def _is_applied(record: RunRecord, sentence: str) -> bool:
    """Return whether advice suggests options, all of which the run already has."""
    in_force = record.spec.options | record.target.common_settings
    suggested, given = (
        {(name.lower(), value.lower()) for name, value in options.items()}
        for options in (_suggested_options(record, sentence), in_force)
    )
    return bool(suggested) and suggested <= given


def _suggested_options(record: RunRecord, sentence: str) -> dict[str, str]:
    """Return the target options (name to value) that the advice `sentence` recommends."""
    stored = record.suggested_options
    return options_of(sentence) if stored is None else stored.get(sentence, {})


def _command_with_options(record: RunRecord, sentence: str) -> str:
    """Return the run's command with the options that `sentence` suggests, or "" without any."""
    spec = record.spec.changed(options=record.spec.options | _suggested_options(record, sentence))
    return spec.command() if spec and not spec.requested_failovers else ""


def minimization_advice(record: RunRecord, failed: Verdict | None) -> Iterator[Advice]:
    """Yield the advice to minimize a run, if `harness shrink` can reduce its `failed` check."""
    if failed is None or failed.valid is not False or failed.of_application or record.minimized:
        return
    is_reduced = any(each.reproduction for each in findings_of(failed))
    if record.environment.simulated or (record.spec.starts_local_servers and not is_reduced):
        text = "Minimize the run to the fewest faults, operations and clients that still fail."
        yield Advice(text=text, command="harness shrink FOLDER")


def _isolation_advice(record: RunRecord) -> Iterator[Advice]:
    for kind in record.faults:
        text = f"Repeat the run with only {kind} faults to isolate the cause."
        yield from _follow_up(record, f"{Purpose.ONLY} {kind}", text)
