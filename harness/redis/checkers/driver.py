"""What a driver made of its callers' calls.

A driver may send a command again that it got no answer to, or hand out a wrong answer: then a call
is done twice, or its caller believes what is not so, though the database did all that it was told.
A call that fails is no violation: its caller knows that he does not know.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.checkers.findings import Findings, seconds
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.application_events import DriverCall, DriverCalled, TrafficSeen
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.redis.application.checking.checks import Analyzer
from harness.redis.application.checking.formatting import connection, describe_reply
from harness.redis.checkers.driver_effects import Effects, changed, is_answered, reply_to, words_of
from harness.violations import TYPES, ViolationType

TWICE: Final = TYPES["call-applied-twice"]
DENIED: Final = TYPES["call-effect-denied"]
INVENTED: Final = TYPES["call-reply-invented"]
SLOW_NS: Final = 500_000_000  # a call that takes so long counts as an interruption
WORD, ERROR = 40, 80  # characters of a word of a command, and of an error


def calls_of(recorded: Recorded) -> list[DriverCall]:
    """Return the calls of the driver, in order."""
    return [call for event in recorded.events.of(DriverCalled) for call in event.what.calls]


def _recorded_words(call: DriverCall) -> tuple[str, ...]:
    """Return the words of a call as recorded commands have them."""
    first, *others = call.command
    if first == "EVAL":
        return ("EVALSHA", hashlib.sha1(others[0].encode()).hexdigest(), *others[1:])
    return first, *others


def _told(call: DriverCall) -> str:
    return " ".join(word if len(word) <= WORD else f"{word[:WORD]}…" for word in call.command)


class OncePerCall:
    """The claim that each call took effect once at most, and that its caller was told what a server
    had answered."""

    def __init__(self, analyzer: Analyzer, repeatable: Collection[str] = ()) -> None:
        """`analyzer`: of what the database did. `repeatable`: first words, and scripts, of calls
        that change nothing when they are done again."""
        self._analyzer = analyzer
        self._repeatable = repeatable

    def check(self, recorded: Recorded, /) -> Verdict:
        sent: dict[tuple[str, ...], list[Pair]] = {}
        for p in recorded.pairs:
            if p.type != "fail":  # refused, or sent on
                sent.setdefault(words_of(p), []).append(p)
        effects = self._effects(recorded)
        whole = all(event.what.whole for event in recorded.events.of(TrafficSeen))
        findings = Findings(recorded)
        counts = Counter(calls=0, sent_again=0, failed=0, failed_but_done=0, perhaps_twice=0)
        perhaps: DriverCall | None = None
        for call in calls_of(recorded):
            its = sent.get(_recorded_words(call), [])
            took = [effects[p.invoke.value[0]].took(p) for p in its]
            known, unknown = took.count(True), took.count(None)
            nothing = call.error is None and call.returned is not None and not changed(call.value)
            counts["calls"] += 1
            counts["sent_again"] += len(its) > 1
            counts["failed"] += call.error is not None
            counts["failed_but_done"] += call.error is not None and known > 0
            if known > 1:
                _report(findings, TWICE, call, its)
            elif nothing and known:
                _report(findings, DENIED, call, its)
            elif whole and _is_invented(call, its):
                _report(findings, INVENTED, call, its)
            elif known + unknown + nothing > 1 and not {*call.command[:2]} & {*self._repeatable}:
                counts["perhaps_twice"] += 1
                perhaps = perhaps or call
        return _verdict(findings, counts, perhaps, whole=whole)

    def _effects(self, recorded: Recorded) -> dict[str, Effects]:
        """Return what happened to each key."""
        found = self._analyzer.of(recorded).found
        shaken: dict[str, int] = {}
        for lost in found.lost:  # until that was seen
            key = lost.write.pair.invoke.value[0]
            shaken[key] = max(shaken.get(key, -1), lost.shown.pair.invoke.index)
        unclear = [done.pair.invoke.value[0] for done in found.wrong]
        unclear += [key.decode("latin-1") for keys in found.undecided for key in keys]
        shaken |= dict.fromkeys(unclear, OPEN)
        by_key: dict[str, list[Pair]] = {}
        for p in recorded.pairs:
            by_key.setdefault(p.invoke.value[0], []).append(p)
        return {key: Effects(pairs, shaken.get(key, -1)) for key, pairs in by_key.items()}


def _is_invented(call: DriverCall, sent: Iterable[Pair]) -> bool:
    """Return whether the caller got an answer that no server has given to the call."""
    if call.error is not None or call.returned is None:
        return False
    answered = [p for p in sent if p.type == "ok"]
    return all(is_answered(p) and str(reply_to(p)) != str(call.value) for p in answered)


def _report(
    findings: Findings, type: ViolationType, call: DriverCall, sent: Sequence[Pair]
) -> None:
    findings.report(
        type, [(p, f"{_told(call)}: {_answer(p)}") for p in sent], time=call.called, call=call,
        command=_told(call), attempts=[_attempt(p) for p in sent],
    )  # fmt: skip


def _attempt(sent: Pair) -> str:
    return f"at {seconds(sent.invoke.time)} on {connection(sent)} ({_answer(sent)})"


def _answer(sent: Pair) -> str:
    return f"reply: {describe_reply(sent)}" if is_answered(sent) else "no reply"


def _verdict(
    findings: Findings, counts: Counter[str], perhaps: DriverCall | None, *, whole: bool
) -> Verdict:
    """Return the verdict. `perhaps`: a call that may have been done twice, if there is one."""
    evidence: dict[str, Any] = dict(counts)
    if findings:
        return findings.verdict(evidence, f"in {counted(counts['calls'], 'driver call')}, ")
    if not counts["calls"] or not whole:
        why = (
            "no call to the driver (the client library) was recorded, so there was nothing to check"
            if whole
            else (
                "some of the driver's traffic was not recorded, so it is unknown whether a call "
                "took effect twice"
            )
        )
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
    if perhaps is not None:
        why = (
            f"{counted(counts['perhaps_twice'], 'driver call')} may have taken effect twice, or "
            "may have taken effect while reporting no effect, but the history does not prove it; "
            f"an example is {_told(perhaps)} at {seconds(perhaps.called)}"
        )
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
    why = f"none of {counted(counts['calls'], 'driver call')} took effect twice"
    if counts["sent_again"]:
        why += f"; the driver retried {counts['sent_again']:,} of them"
    if counts["failed_but_done"]:
        why += (
            f"; {counts['failed_but_done']:,} of {counted(counts['failed'], 'call')} that returned "
            "an error still took effect"
        )
    return Verdict(valid=True, why=why, evidence=evidence)


class Outage(NamedTuple):
    """A time in which a caller's calls failed or took long. `until`: the first answer after it,
    None if there was none. In ns."""

    caller: int
    since: int
    until: int | None


def outages(calls: Sequence[DriverCall]) -> Iterator[Outage]:
    """Yield the outages of each caller, as they ended. Before the first answer to anybody, the
    driver was still being started."""
    started = min((c.returned for c in calls if c.returned and c.error is None), default=0)
    since: dict[int, int] = {}
    for call in calls:
        if call.called < started:
            continue
        answered = call.error is None and call.returned is not None
        if not answered or (call.returned or 0) - call.called >= SLOW_NS:
            since.setdefault(call.caller, call.called)
        if answered and call.caller in since:
            yield Outage(call.caller, since.pop(call.caller), call.returned)
    for caller, began in since.items():
        yield Outage(caller, began, None)


class CallersBack:
    """Measures for how long callers got no answer, and which of them never got one again."""

    def check(self, recorded: Recorded, /) -> Verdict:
        calls = calls_of(recorded)
        found = list(outages(calls))
        back = [(each.until - each.since, each) for each in found if each.until is not None]
        never = sorted(each.caller for each in found if each.until is None)
        errors = Counter(call.error for call in calls if call.error is not None)
        callers = len({call.caller for call in calls})
        longest_ns, longest = max(back, default=(0, None))
        parts = []
        if longest is not None:
            parts.append(
                f"{len({each.caller for _, each in back})} of {counted(callers, 'caller')} had "
                f"calls that failed or took {SLOW_NS / 1e9:g} s or longer; the longest "
                f"interruption lasted {seconds(longest_ns)} (caller {longest.caller}, starting at "
                f"{seconds(longest.since)})"
            )
        if never:
            parts.append(f"{counted(len(never), 'caller')} never got a successful reply again")
        if errors:
            ((most, _),) = errors.most_common(1)
            parts.append(
                f"{counted(errors.total(), 'call')} failed, most often with {most[:ERROR]}"
            )
        why = "; ".join(parts) or (
            f"none of the driver's {counted(callers, 'caller')} had a call that failed or took "
            f"{SLOW_NS / 1e9:g} s or longer"
        )
        evidence = {
            "longest_s": longest_ns / 1e9, "never": never, "errors": dict(errors.most_common(5)),
        }  # fmt: skip
        return Verdict(valid=bool(calls) or UNKNOWN, judged=False, why=why, evidence=evidence)
