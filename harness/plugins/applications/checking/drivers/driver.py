"""Checks a driver (client library) by comparing its callers' calls with the recorded traffic.

A driver may retry a command that got no reply, or return the wrong reply. A call then takes effect
twice, or its caller gets an incorrect result, although the database behaved correctly. A call that
returns an error is not a violation, because its caller knows that the outcome is unknown.
"""

import hashlib
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final

from harness.checkers.findings import Findings, seconds
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.drivers.driver_effects import (
    EffectInference,
    command_of,
    is_answered,
    reply_to,
    reports_change,
)
from harness.plugins.applications.checking.formatting import connection_label, describe_reply
from harness.plugins.applications.history.application import DriverCall, DriverCalled, TrafficSeen
from harness.redis.history.recorded_commands import KeyGroup, group_of
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

APPLIED_TWICE: Final = TYPES["call-applied-twice"]
EFFECT_DENIED: Final = TYPES["call-effect-denied"]
REPLY_INVENTED: Final = TYPES["call-reply-invented"]
MAX_ARGUMENT_CHARS: Final = 40


def calls_of(recorded: Recorded) -> list[DriverCall]:
    """Return the calls of the driver, in order."""
    return [call for event in recorded.events.of(DriverCalled) for call in event.what.calls]


def recorded_command(call: DriverCall) -> tuple[str, ...]:
    """Return a call's command as the recorder stores it: EVAL becomes EVALSHA."""
    first, *others = call.command
    if first == "EVAL":
        return ("EVALSHA", hashlib.sha1(others[0].encode()).hexdigest(), *others[1:])
    return first, *others


def _format_call(call: DriverCall) -> str:
    return " ".join(
        arg if len(arg) <= MAX_ARGUMENT_CHARS else f"{arg[:MAX_ARGUMENT_CHARS]}…"
        for arg in call.command
    )


class AtMostOnceChecker:
    """Checks that each call to a client library took effect at most once.

    The call must also have returned a reply that a server really sent.
    """

    def __init__(self, analyzer: Analyzer, repeatable: Collection[str] = ()) -> None:
        """Configure the check.

        Args:
            analyzer: The analysis of what the database did.
            repeatable: The command names and scripts of idempotent calls.
        """
        self._analyzer = analyzer
        self._repeatable = repeatable

    def check(self, recorded: Recorded, /) -> Verdict:
        sent: dict[tuple[str, ...], list[Pair]] = {}
        for p in recorded.pairs:
            if p.type != "fail":  # skip rejected and redirected commands
                sent.setdefault(command_of(p), []).append(p)
        effects = self._effect_inference_by_key(recorded)
        complete = all(event.what.whole for event in recorded.events.of(TrafficSeen))
        findings = Findings(recorded)
        counts = Counter(calls=0, sent_again=0, failed=0, failed_but_done=0, perhaps_twice=0)
        suspect: DriverCall | None = None
        for call in calls_of(recorded):
            attempts = sent.get(recorded_command(call), [])
            attempt_effects = [effects[group_of(p.invoke)].took_effect(p) for p in attempts]
            known, unknown = attempt_effects.count(True), attempt_effects.count(None)
            reported_no_effect = (
                call.error is None and call.returned is not None and not reports_change(call.value)
            )
            counts["calls"] += 1
            counts["sent_again"] += len(attempts) > 1
            counts["failed"] += call.error is not None
            counts["failed_but_done"] += call.error is not None and known > 0
            if known > 1:
                _report_call_violation(findings, APPLIED_TWICE, call, attempts)
            elif reported_no_effect and known:
                _report_call_violation(findings, EFFECT_DENIED, call, attempts)
            elif complete and _is_fabricated_reply(call, attempts):
                _report_call_violation(findings, REPLY_INVENTED, call, attempts)
            # A second attempt may have taken effect. That is harmless if the call is idempotent.
            elif known + unknown + reported_no_effect > 1 and not {*call.command[:2]} & {
                *self._repeatable
            }:
                counts["perhaps_twice"] += 1
                suspect = suspect or call
        return _at_most_once_verdict(findings, counts, suspect, complete=complete)

    def _effect_inference_by_key(self, recorded: Recorded) -> dict[KeyGroup, EffectInference]:
        """Return, for each key, an object that infers which commands on that key took effect."""
        found = self._analyzer.of(recorded).found
        uncertain_until: dict[KeyGroup, int] = {}
        # After a lost write, the key's state proves nothing until a read revealed the loss.
        for lost in found.lost:
            key = group_of(lost.write.pair.invoke)
            uncertain_until[key] = max(uncertain_until.get(key, -1), lost.shown.pair.invoke.index)
        unclear_keys = [group_of(done.pair.invoke) for done in found.wrong]
        unclear_keys += [key.decode("latin-1") for keys in found.undecided for key in keys]
        uncertain_until |= dict.fromkeys(unclear_keys, OPEN)
        by_key: dict[KeyGroup, list[Pair]] = {}
        for p in recorded.pairs:
            by_key.setdefault(group_of(p.invoke), []).append(p)
        return {
            key: EffectInference(pairs, uncertain_until.get(key, -1))
            for key, pairs in by_key.items()
        }


def _is_fabricated_reply(call: DriverCall, sent: Iterable[Pair]) -> bool:
    """Return whether a call returned a result that no server sent in reply to it."""
    if call.error is not None or call.returned is None:
        return False
    answered = [p for p in sent if p.type == "ok"]
    return all(is_answered(p) and str(reply_to(p)) != str(call.value) for p in answered)


def _report_call_violation(
    findings: Findings, type: ViolationType, call: DriverCall, sent: Sequence[Pair]
) -> None:
    findings.report(
        type,
        [(p, f"{_format_call(call)}: {_describe_outcome(p)}") for p in sent],
        time=call.called,
        call=call,
        command=_format_call(call),
        attempts=[_describe_attempt(p) for p in sent],
    )


def _describe_attempt(sent: Pair) -> str:
    return f"at {seconds(sent.invoke.time)} on {connection_label(sent)} ({_describe_outcome(sent)})"


def _describe_outcome(sent: Pair) -> str:
    return f"reply: {describe_reply(sent)}" if is_answered(sent) else "no reply"


def _at_most_once_verdict(
    findings: Findings, counts: Counter[str], suspect: DriverCall | None, *, complete: bool
) -> Verdict:
    """Return the verdict. `suspect` is a call that may have taken effect twice, if any."""
    evidence: dict[str, Any] = dict(counts)
    if findings:
        return findings.verdict(evidence, f"in {format_count(counts['calls'], 'library call')}, ")
    if not counts["calls"] or not complete:
        why = (
            "no call to the client library was recorded, so there was nothing to check"
            if complete
            else (
                "some of the library's traffic was not recorded, so it is unknown whether a call "
                "took effect twice"
            )
        )
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
    if suspect is not None:
        why = (
            f"{format_count(counts['perhaps_twice'], 'library call')} may have taken "
            "effect twice, or "
            "may have taken effect while reporting no effect, but the history does not prove it; "
            f"an example is {_format_call(suspect)} at {seconds(suspect.called)}"
        )
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
    why = f"none of {format_count(counts['calls'], 'library call')} took effect twice"
    if counts["sent_again"]:
        why += f"; the library retried {counts['sent_again']:,} of them"
    if counts["failed_but_done"]:
        why += (
            f"; {counts['failed_but_done']:,} of "
            f"{format_count(counts['failed'], 'call')} that returned "
            "an error still took effect"
        )
    return Verdict(valid=True, why=why, evidence=evidence)
