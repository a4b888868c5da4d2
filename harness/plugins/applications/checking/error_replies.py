"""The check `error-replies`: whether the servers accepted most of an application's writes.

An application that ignores its errors can run to its end without storing anything. The other checks
then find no violation, although they tested almost nothing.
"""

import re
from collections import Counter
from collections.abc import Hashable, Iterator
from typing import Any, Final, NamedTuple

from harness.account.faults import Faults
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import freeze
from harness.history.operations import Op, Pair, unclassified
from harness.history.recorded import Recorded
from harness.inputs.known_secrets import conceal
from harness.plugins.applications.checking.formatting import is_error
from harness.plugins.applications.checking.symptoms.base import activity_of
from harness.plugins.applications.checking.symptoms.recovery import MIN_GRACE_NS, Recovery
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.client_activity import ClientActivity
from harness.plugins.applications.recording.command_classes import DATABASE_WIDE_COMMANDS
from harness.redis.history.recorded_commands import command_of, group_of
from harness.wording.sentences import format_count, join_with_and

MAX_LISTED_ERRORS: Final = 3
MAX_STORED_ERRORS: Final = 20
MAX_MESSAGE_CHARS: Final = 80
# A command that never succeeded makes a run unknown if it was refused at least this often, and in
# at least this fraction of all writes. Heartbeats may outnumber the writes that matter.
MIN_REFUSALS_OF_COMMAND: Final = 10
MIN_FRACTION_OF_COMMAND: Final = 0.1
# Errors that a client handles by sending the command again. EXECABORT may hide a redirection.
_ROUTINE: Final = frozenset({"ASK", "EXECABORT", "MOVED", "NOSCRIPT", "REDIRECT", "TRYAGAIN"})
# Errors that no outage causes.
_PERMANENT: Final = frozenset({"CROSSSLOT", "NOPERM", "WRONGTYPE"})
_ABORT_PREFIX: Final = "EXECABORT Transaction discarded because of: "  # the real error follows
_ERROR_CODE: Final = re.compile(r"[A-Z]{3,}\b")


class _Error(NamedTuple):
    """An error reply.

    Attributes:
        message: The reply's text, or only its code if the history has no text.
        is_result: The server executed the command, so the error may be intended, as BUSYGROUP is.
    """

    code: str
    message: str
    command: str
    pair: Pair
    is_result: bool = False

    @property
    def reply(self) -> Op:
        """The completion. `Pair.outcome` would return the invocation of a refused command."""
        assert self.pair.done is not None
        return self.pair.done


class ErrorReplies:
    """Counts the error replies, and is unknown if the servers refused most writes.

    A refusal does not count if a fault caused it, or if it is routine and a retry succeeded.

    Attributes:
        notes: The most frequent errors of the last valid history, to print with the verdict.
    """

    def __init__(self) -> None:
        self.notes: list[str] = []

    def applies_to(self, recorded: Recorded) -> bool:
        return bool(recorded.events.of(TrafficSeen))

    def check(self, recorded: Recorded, /) -> Verdict:
        errors = [error for pair in recorded.pairs for error in _errors_of(pair)]
        activity = activity_of(recorded) or ClientActivity()
        self.notes = []
        if not errors:
            evidence: dict[str, Any] = {"errors": [], "refused_writes": 0}
            return Verdict(valid=True, why="no command on a key got an error", evidence=evidence)
        writes = _Writes(recorded, Recovery(recorded, activity))
        refused = Counter((e.code, e.command) for e in errors if writes.is_refusal(e))
        counts = Counter((error.code, error.command) for error in errors)
        messages = {(error.code, error.command): error.message for error in reversed(errors)}
        evidence = {
            "errors": [
                {
                    "code": code,
                    "command": name,
                    "count": count,
                    "refused": refused[code, name],
                    "example": messages.get((code, name), code),
                }
                for (code, name), count in counts.most_common(MAX_STORED_ERRORS)
            ],
            "refused_writes": refused.total(),
        }
        intended = {(e.code, e.command) for e in errors if e.is_result and e.code not in _PERMANENT}
        total = refused.total() + writes.accepted
        # A poll may get ERR every time.
        hopeless = Counter(
            (code, name)
            for code, name in refused.elements()
            if name not in writes.commands and (code, name) not in intended
        )
        if refused.total() > writes.accepted:
            why = f"the servers refused {refused.total():,} of {format_count(total, 'write')}"
        elif hopeless.total() >= max(MIN_REFUSALS_OF_COMMAND, MIN_FRACTION_OF_COMMAND * total):
            names = join_with_and(sorted({name for _, name in hopeless}), MAX_LISTED_ERRORS)
            why, refused = f"the servers refused every {names}", hopeless
        else:
            self.notes = [f"the most frequent error replies were {_describe(counts)}"]
            return Verdict(valid=True, why=self.notes[0], evidence=evidence)
        why += f", so the run tested too little: {_describe(refused)}"
        if " " in (example := messages.get(refused.most_common(1)[0][0], "")):
            why += f"; for example, {example}"
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)


class _Writes:
    """The writes that the servers executed, from which it follows which errors are refusals.

    Attributes:
        accepted: The number of successful writes, including those that a large history omits.
        commands: The commands that were executed at least once.
        has_stopped: No write was executed in the last seconds in which the database worked.
    """

    def __init__(self, recorded: Recorded, recovery: Recovery) -> None:
        self._recovery = recovery
        verified = [event.what.verified for event in recorded.events.of(TrafficSeen)]
        omitted = (item for each in verified if each for item in each.omitted.items())
        self.accepted = sum(count for f, count in omitted if f != "read")
        polls = [each.omitted_polls for each in verified if each]
        self.accepted -= sum(filter(None, polls))
        self.commands: set[str] = set()
        self._last_by_target: dict[Hashable, int] = {}
        self._last_by_node: dict[str | None, int] = {}
        self._last_script = 0
        for pair in recorded.pairs:
            if pair.done is not None and pair.type == "ok" and pair.invoke.f != "read":
                self._add(pair, pair.done.node)
        self._last = max(self._last_by_node.values(), default=0)
        self.has_stopped = recovery.working_ns(self._last, recovery.until) >= MIN_GRACE_NS
        self._injected = [
            (each.began, each.possibly_until, code)
            for each in Faults.of(recorded).tagged("forges-replies")
            if (code := each.details.get("error"))
        ]

    def _add(self, pair: Pair, node: str | None) -> None:
        command, time = command_of(pair), pair.invoke.time
        # The history has a copy of a flush for each group of keys.
        if command.name.upper().encode() in DATABASE_WIDE_COMMANDS:
            return
        self._last_by_node[node] = self._last_by_target[_target(pair)] = time
        if pair.invoke.f != "write":
            self._last_script = time
        if not _has_only_errors(pair):
            self.commands.add(_label(pair))
            self.commands.update(str(args[0]).upper() for args in command.commands)
            # A poll of an empty queue stores nothing.
            self.accepted += command.reply is not None or pair.invoke.f != "write"

    def is_refusal(self, error: _Error) -> bool:
        """Return whether an error rejected a write for a reason that the run does not excuse."""
        code, time = error.code, error.pair.invoke.time
        if error.pair.invoke.f == "read":
            return False
        if error.is_result:
            # A command that sometimes succeeds may be a poll, as with RENAME.
            is_intended = code == "BUSYGROUP" or error.command in self.commands
            return _has_only_errors(error.pair) and (code in _PERMANENT or not is_intended)
        replied = error.reply.time
        if any(
            code == each and since <= replied and time <= end for since, end, each in self._injected
        ):
            return False
        if code in _PERMANENT or (self.has_stopped and time > self._last):
            return True
        return not (code in _ROUTINE and self._was_retried(error)) and not self._in_outage(replied)

    def _was_retried(self, error: _Error) -> bool:
        time = error.pair.invoke.time
        if error.code == "NOSCRIPT":  # the keys of a script are known only once it has run
            return self._last_script > time
        return self._last_by_target.get(_target(error.pair), 0) > time

    def _in_outage(self, time: int) -> bool:
        """Return whether a fault disabled the database at `time`, or shortly before."""
        recovery, since = self._recovery, time - MIN_GRACE_NS
        return any(fault.since <= time for fault in recovery.faults) and (
            any(fault.since <= time and since <= fault.down_until for fault in recovery.faults)
            or recovery.working_ns(since, time) < min(time, MIN_GRACE_NS)
        )


def _errors_of(pair: Pair) -> Iterator[_Error]:
    """Yield the errors in an operation's reply. A transaction may have several."""
    if pair.done is None:
        return
    if pair.done.error is not None:
        message = pair.done.error.removeprefix(unclassified("")).removeprefix(_ABORT_PREFIX)
        if code := _ERROR_CODE.match(message):
            yield _Error(code[0], conceal(message)[:MAX_MESSAGE_CHARS], _label(pair), pair)
    elif pair.type == "ok" and pair.invoke.f != "other":
        for args, reply in command_of(pair).results:
            if isinstance(reply, list | tuple) and is_error(reply):
                text = conceal(str(reply[0][1]))[:MAX_MESSAGE_CHARS]
                yield _Error(text, text, str(args[0]).upper(), pair, is_result=True)


def _has_only_errors(pair: Pair) -> bool:
    """Return whether a command, or every command of a transaction, got an error."""
    command = command_of(pair)
    replies = [reply for _, reply in command.results] if pair.invoke.f == "exec" else []
    return all(map(is_error, replies or [command.reply]))


def _label(pair: Pair) -> str:
    """Return the name of a command, or of a transaction with its first command."""
    command = command_of(pair)
    if command.name == "EXEC" and command.commands:
        return f"MULTI with {conceal(str(command.commands[0][0])).upper()}"
    return conceal(command.name).upper()


def _target(pair: Pair) -> Hashable:
    """Return a value that is equal for a write and its retry."""
    return freeze(group_of(pair))


def _describe(counts: Counter[tuple[str, str]]) -> str:
    """Describe the most frequent errors, as in `MOVED (90, mostly to SET) and OOM (1 to SET)`."""
    by_code: dict[str, Counter[str]] = {}
    for (code, command), count in counts.items():
        by_code.setdefault(code, Counter())[command] = count
    texts = []
    for code, commands in sorted(by_code.items(), key=lambda each: -each[1].total()):
        mostly = ", mostly" if len(commands) > 1 else ""
        texts.append(f"{code} ({commands.total():,}{mostly} to {commands.most_common(1)[0][0]})")
    return join_with_and(texts, MAX_LISTED_ERRORS)
