"""Derives the verdicts of the workload `differential` from its recorded events."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import asdict

from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.plugins.fuzzers.differential.events import (
    CONTINUED,
    EXTRA_REPLY,
    MODEL_OF,
    REPLIES,
    STALLED_REPLY,
    UNFINISHED_REPLY,
    RoundsCompared,
    depends_on_command,
)
from harness.plugins.fuzzers.differential.wording import difference_of
from harness.plugins.fuzzers.server_info import model_of
from harness.redis.checkers.newer_servers import NEWER_SERVER, unproven
from harness.redis.track_record import RedisBugs
from harness.violations import TYPES
from harness.wording.sentences import format_count, join_with_and

NODE_FILES: Final = "node-files"
CHECKS: Final[Mapping[str, Sequence[str]]] = {
    "replication": ("replica", "reads"),
    "persistence": ("rdb", "aof", "aof-rewrite", "aof-preamble", "restore", CONTINUED, NODE_FILES),
    "execution": ("signals", "blocked", "empty", "crash", "protocol"),
    "semantics": (REPLIES,),
}
# The comparisons that are counted, each with the name of what it examines.
SUBJECTS: Final = {
    "replica": "replica",
    "reads": "replica's replies",
    "rdb": "reloaded RDB",
    "aof": "replayed AOF",
    "aof-rewrite": "rewritten AOF",
    "aof-preamble": "rewritten AOF with preamble",
    "restore": "restored DUMP",
    CONTINUED: "later commands on a copy",
    "signals": "signals of a changed key",
    "blocked": "blocked client",
    REPLIES: "results of commands",
    NODE_FILES: "files of the run's nodes",
}
SCRATCH_COMPARISONS: Final = tuple(each for each in SUBJECTS if each not in ("replica", NODE_FILES))
_OPTIONAL: Final = ("reads", "blocked", CONTINUED, NODE_FILES)  # a short run may have none
AFTER_INTERRUPTION: Final = (
    "after an interrupted batch, because the replicas are not known to be read-only"
)
MAX_NAMES: Final = 5  # in a verdict; its evidence lists all commands
MAX_SHARING: Final = 20  # commands named in one finding
_TYPE_IDS: Final = {
    "replica": "replica-mismatch",
    "reads": "replica-mismatch",
    "signals": "change-not-signalled",
    "blocked": "blocked-client-not-served",
    "empty": "empty-collection",
    "crash": "command-crashed-server",
    "protocol": "extra-reply",
    UNFINISHED_REPLY: "unfinished-reply",
    CONTINUED: "copy-behaves-differently",
    REPLIES: "reply-mismatch",
}


class NoMismatches:
    """Checks that some kinds of comparison were performed, and that none found a mismatch."""

    def __init__(self, comparisons: Sequence[str]) -> None:
        self._comparisons = comparisons

    def check(self, recorded: Recorded, /) -> Verdict:
        findings, doubts = Findings(recorded), []
        totals = next((event.what for event in recorded.events.of(RoundsCompared)), None)
        server = recorded.record.target.version if recorded.record else ""
        for event in recorded.events.of(MismatchFound):
            if self._covers(event.what.mismatch):
                _report(findings, event.what, server, totals or RoundsCompared())
                doubts.append(
                    _innocent_explanation(event.what.mismatch, totals or RoundsCompared())
                )
        evidence = {} if totals is None else self._evidence(totals)
        notes = [] if totals is None else self._notes(totals, evidence, server)
        if findings:
            failed = findings.verdict(evidence | {"notes": "; ".join(notes)})
            return unproven(failed, doubts[0]) if all(doubts) else failed
        if totals is None:
            return Verdict(
                valid=UNKNOWN,
                why="the run ended before its last comparison",
                reasons=(Reason.INCOMPLETE_RUN,),
            )
        if totals.occurred is None and REPLIES in self._comparisons:
            return Verdict(
                valid=UNKNOWN,
                judged=False,
                why="the run predates this check",
                reasons=(Reason.NOT_RECORDED,),
            )
        if REPLIES in self._comparisons and (why := _why_sweep_is_insufficient(totals)):
            reasons = (Reason.INSUFFICIENT_EVIDENCE,)
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence, reasons=reasons)
        compared, omitted = evidence["comparisons"], self._own(totals.omitted)
        problems = list(self._own(totals.problems).values()) or [
            f"no comparison of the {SUBJECTS[each]} was conclusive"
            for each in self._own(SUBJECTS)
            if each not in (*compared, *omitted, *_OPTIONAL)
        ]
        if problems:
            return Verdict(valid=UNKNOWN, why=problems[0], evidence=evidence)
        gaps = [
            f"not checked: {join_with_and([SUBJECTS[c] for c in omitted if omitted[c] == why])} "
            f"({why})"
            for why in dict.fromkeys(omitted.values())
        ]
        if not totals.compared:  # other checks would pass the run, although they saw only markers
            why = "; ".join(["the run made no comparison at all", *gaps])
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if not compared:
            return Verdict(valid=UNKNOWN, judged=False, why="; ".join(gaps), evidence=evidence)
        counts = ", ".join(f"{SUBJECTS[each]} {count:,}" for each, count in compared.items())
        why = f"no mismatch in {format_count(totals.commands, 'command')}; comparisons: {counts}"
        if REPLIES in compared:
            why = f"no mismatch in the results of {format_count(compared[REPLIES], 'command')}"
        return Verdict(valid=True, why="; ".join([why, *gaps, *notes]), evidence=evidence)

    def _covers(self, mismatch: Mismatch) -> bool:
        # A crash or a broken reply also violates `execution` if a comparison of replies met it.
        is_broken = mismatch.failure or mismatch.type == "protocol"
        is_execution = is_broken and mismatch.comparison == REPLIES
        return mismatch.comparison in self._comparisons or (
            is_execution and "crash" in self._comparisons
        )

    def _notes(self, totals: RoundsCompared, evidence: Mapping[str, Any], server: str) -> list[str]:
        """Return what the comparisons covered, excused and omitted."""
        notes = [str(totals.sweep)] if totals.sweep and REPLIES in self._comparisons else []
        if known := evidence.get("known_bugs"):
            fixes = {
                label: f" (fixed by {fix})" for label, fix in RedisBugs().fixes(server).items()
            }
            bugs = sorted(label.partition(" ")[0] + fixes.get(label, "") for label in known)
            ids = join_with_and(bugs, MAX_NAMES)
            count = format_count(len(known), "known bug")
            verb = "excused or avoided" if totals.occurred is None else "excused"
            notes.append(f"{verb} {count}: {ids} (see known_bugs in results.json)")
        if varying := evidence.get("ignored_as_varying"):
            commands = join_with_and(sorted(varying), MAX_NAMES)
            notes.append(f"ignored what also varies between instances of one binary: {commands}")
        if refused := evidence.get("refused_settings"):
            settings = join_with_and(refused, MAX_NAMES)
            notes.append(f"the second binary refused {settings}")
        if "commands_not_compared" in evidence:
            notes.append(
                f"some calls not compared: {join_with_and(totals.not_compared, MAX_NAMES)}"
            )
        if discarded := evidence.get("discarded_comparisons"):
            count = format_count(discarded, "comparison")
            notes.append(f"discarded {count} {AFTER_INTERRUPTION}")
        if totals.avoided:
            notes.append(f"avoided: {join_with_and(totals.avoided, MAX_NAMES)}")
        if names := totals.not_generated:
            notes.append(f"write commands not generated: {join_with_and(names, MAX_NAMES)}")
        return notes

    def _own(self, by_comparison: Mapping[str, Any]) -> dict[str, Any]:
        return {each: by_comparison[each] for each in self._comparisons if each in by_comparison}

    def _evidence(self, totals: RoundsCompared) -> dict[str, Any]:
        known = sum(map(Counter, self._own(totals.occurred or {}).values()), Counter[str]())
        if totals.occurred is None and {"replica", "rdb"}.intersection(self._comparisons):
            known.update(totals.known)
        optional = {
            "comparisons_by_node": totals.replicas if "replica" in self._comparisons else None,
            "discarded_comparisons": totals.discarded if "replica" in self._comparisons else None,
            "sweep": totals.sweep and asdict(totals.sweep),
            "known_bugs": dict(known),
            "avoided_bugs": totals.avoided_bugs,
            "commands_not_compared": "; ".join(totals.not_compared)
            if REPLIES in self._comparisons
            else "",
            "ignored_as_varying": REPLIES in self._comparisons and totals.varying,
            "shared_differences": REPLIES in self._comparisons and totals.shared,
            "refused_settings": REPLIES in self._comparisons and totals.refused_settings,
            "not_checked": self._own(totals.omitted),
            "commands_not_generated": "; ".join(totals.not_generated),
            "similar_mismatches": self._own(totals.repeated),
            "avoided_after_a_mismatch": "; ".join(totals.avoided),
        }
        evidence = {"commands": totals.commands, "comparisons": self._own(totals.compared)}
        return evidence | {name: value for name, value in optional.items() if value}


def _innocent_explanation(mismatch: Mismatch, totals: RoundsCompared) -> str:
    """Return why a correct server may differ from the model or the second binary; else ""."""
    if mismatch.comparison != REPLIES or mismatch.failure or mismatch.type == "protocol":
        return ""
    if mismatch.reference.startswith(MODEL_OF):
        is_newer = model_of(mismatch.reference.removeprefix(MODEL_OF)).is_too_new
        return NEWER_SERVER if is_newer else ""
    if not totals.refused_settings:
        return ""
    settings = join_with_and(totals.refused_settings, MAX_NAMES)
    return (
        f"the configuration may explain this, because the second binary refused {settings}; "
        "compare the binaries with settings that both accept"
    )


def _why_sweep_is_insufficient(totals: RoundsCompared) -> str:
    """Two binaries may differ in any case that was not tried."""
    if not totals.requires_sweep or totals.sweep is None or totals.sweep.is_complete:
        return ""
    advice = "repeat the run, and if a command interrupts it again, exclude that with --without"
    return "; ".join(filter(None, [str(totals.sweep), totals.problems.get(REPLIES), advice]))


def _report(findings: Findings, found: MismatchFound, server: str, totals: RoundsCompared) -> None:
    mismatch = found.mismatch
    of_file = "saved-data-unloadable" if mismatch.failure else "reloaded-data-mismatch"
    copy = "replica" if mismatch.comparison == "reads" else SUBJECTS.get(mismatch.comparison, "")
    if found.reproduced:
        replays = f"reproduced in {found.reproduced} of {found.trials} replays without faults"
    else:
        tried = f"not reproduced in {found.trials} replays without faults"
        where = "history.jsonl has the commands" if found.script else "the commands are unknown"
        replays = f"{tried if found.trials else 'not replayed'}; {where}"
    if mismatch.logged:
        replays = f"the replica logged {mismatch.logged}; {replays}"
    trigger = found.event or (found.last_write if mismatch.comparison != "reads" else "")
    kind = mismatch.comparison
    if mismatch.aspect in (UNFINISHED_REPLY, STALLED_REPLY):
        kind = UNFINISHED_REPLY
    elif mismatch.failure and kind == REPLIES:  # the second binary may have failed
        kind = "protocol" if mismatch.aspect == EXTRA_REPLY else "crash"
    id, after = _TYPE_IDS.get(kind, of_file), f" after {trigger}" if trigger else ""
    notes = [] if found.reproduced == found.trials > 0 and not mismatch.logged else [replays]
    if len(commands := totals.shared.get(mismatch.aspect, [])) > 1:
        notes.append(f"seen with {join_with_and(commands, MAX_SHARING)}")
    difference = difference_of(found, id, copy=copy, after=after, server=server, notes=notes)
    findings.report(
        TYPES[id],
        failed_comparison=difference,
        key=mismatch.key or None,
        nodes=found.nodes,
        time=found.at,
        cause=_cause(found),
        reproduction=found.script if found.reproduced else [],
        noun="library" if mismatch.type == "function" else "key",
        mismatch=mismatch,
        copy=(" " if copy == "replica" else " of ").join([copy, *found.nodes[:1]]),
        what=f"{mismatch.type} {mismatch.aspect}".strip(),
        where=f" in database {mismatch.db}" if mismatch.db > 0 else "",
        after=after,
        replays=replays,
    )


def _cause(found: MismatchFound) -> str:
    """Return a text that is equal for the mismatches that one bug causes in different runs."""
    mismatch = found.mismatch
    if mismatch.failure:
        # An assertion or a stack frame identifies a bug, but a signal alone does not.
        vague = rf"signal .*|SIG\w+|{UNFINISHED_REPLY}|{STALLED_REPLY}"
        is_vague = re.fullmatch(vague, mismatch.aspect) and found.last_write
        return f"{mismatch.aspect} after {found.last_write}" if is_vague else mismatch.aspect
    if mismatch.logged and (found.reproduced or not mismatch.key):
        return f"the replica logged {mismatch.logged}"
    if mismatch.reference:
        return mismatch.aspect
    if found.event:
        return f"{mismatch.comparison}: data after {found.event}"
    is_named = found.last_write and depends_on_command(mismatch) and mismatch.comparison != "reads"
    # Commands such as RENAME and PERSIST treat all types alike.
    is_generic = is_named and mismatch.aspect in ("existence", "expiry", "type")
    what = f"{'key' if is_generic else mismatch.type} {mismatch.aspect}".strip()
    return f"{mismatch.comparison}: {what}" + (f" after {found.last_write}" if is_named else "")
