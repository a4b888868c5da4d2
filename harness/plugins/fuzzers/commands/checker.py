"""Checks the replies to arbitrary Redis commands against a model of the server's version."""

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple, Protocol

from harness.checkers.datatypes.expiry import (
    ClockErrors,
    check_expiring,
    unknown_if_migrations_explain,
)
from harness.checkers.findings import Findings
from harness.checkers.linearizability.outcome import default_budget
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import freeze
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.exemptions import REPLY, Excuse, exempt, with_exemptions
from harness.history.values.keyed_values import key_of, payload_of
from harness.models.base import Model
from harness.plugins.fuzzers.commands.reply_causes import with_causes
from harness.plugins.fuzzers.commands.tainted_keys import without_tainted
from harness.redis.checkers.newer_servers import unknown_if_newer
from harness.redis.history.recorded_commands import command_of
from harness.redis.known_bugs import KnownBug
from harness.redis.version import Version
from harness.violations import TYPES
from harness.wording.sentences import format_count

SILENT_COMMAND = "LTRIM"  # replies OK whether or not it changed anything
MAX_COUNTED_CHANGES = 10  # stop replaying once this many effective LTRIMs are found
WATCHED = "watched"  # the kind of operation that is a transaction on a watched key
UNEXPLAINED = TYPES["unexplained-reply"]

# Each step of the search executes a command in Python, in about 0.3 ms. Without a limit on steps,
# 30 indeterminate writes to one key group kept the check of a 9 s run busy for over 7 minutes.
MIN_STEPS, STEPS_PER_OPERATION = 100_000, 64


class GeneratedCommand(NamedTuple):
    """A command of the workload `commands`. A `watched` operation nests commands in `args`."""

    args: list[str]
    reply: object


def generated_command_of(op: Op | Pair) -> GeneratedCommand:
    return GeneratedCommand(*op.value[1][:2])


class ServerModel(Model, Protocol):
    """The part of a server model that the command checkers use.

    Attributes:
        slack_ms: The clock error that the model allows for in expiry times.
        is_engine: Whether the server runs the same command engine as the model.
    """

    slack_ms: int
    is_engine: bool

    @property
    def is_too_new(self) -> bool:
        """Whether the server is newer than the last version whose replies the model knows."""
        ...

    @property
    def avoided_bugs(self) -> Sequence[KnownBug]:
        """The known bugs whose triggers are never generated."""
        ...

    def assume_fixed(self, *bugs: KnownBug) -> Sequence[KnownBug]:
        """Imitate all known bugs except `bugs`; return the list of those met from now on."""
        ...

    def time_to_live_ms(self, args: Sequence[str]) -> int | None:
        """Return the TTL that a command may set on its keys, or None."""
        ...

    def keys_of(self, args: Sequence[str]) -> list[str]:
        """Return the keys that a command names."""
        ...

    def had_effect(self, args: Sequence[Any], reply_value: Any) -> bool:
        """Return whether a reply differs from what the command returns if its keys do not exist."""
        ...

    def name_of(self, args: Sequence[Any]) -> str:
        """Return the name of a command, including its subcommand if it has one."""
        ...

    def followed(self, state: Any, f: str, value: Any) -> Any:
        """Return the state after a completed operation, as far as the model can determine it."""
        ...

    def is_possible_reply_kind(self, args: Sequence[str], reply_value: Any) -> bool:
        """Return whether the command can return this type of reply in any state of its keys."""
        ...


class LinearizableCommands:
    """Checks that commands are linearizable together with the expiries of their keys.

    A reply of a kind that its command returns in no state is *unexplained*. It shows a difference
    between the server and the model, rather than a contradiction between replies, so it is ignored
    here and reported by `UnexplainedReplies`. The exception is a server that runs the model's own
    engine, where no such difference can exist.

    A write with an unexplained reply may have done anything to its keys. If the history is still
    not linearizable without the reply, everything that the write may have influenced is ignored
    too.
    """

    def __init__(
        self,
        model: ServerModel,
        left_out: Callable[[Hashable], bool] = lambda group: False,
        avoided: Sequence[KnownBug] = (),
    ) -> None:
        """Create the checker.

        Args:
            left_out: Returns whether a key group is excluded, because its hash fields expire.
            avoided: The bugs that the workload avoids besides those of the model, to list them.
        """
        self._model = model
        self._left_out = left_out
        self._avoided = avoided
        # The operations with a type of reply that the model never returns. Computed only if the
        # first linearizability search fails.
        self.unexplained: list[Pair] = []
        # The number of replies that were ignored, because a write whose effect the model does not
        # know may have influenced them.
        self.unchecked = 0

    @unknown_if_migrations_explain
    def check(self, recorded: Recorded, /) -> Verdict:
        verdict = self._check_included(recorded)
        if verdict.valid is not False:
            left_out = sum(
                p.type == "ok" and self._left_out(key_of(p.invoke)) for p in recorded.primary_pairs
            )
            exemptions = exempt(Excuse.FIELD_TTL, "unchecked", left_out, "operation")
            verdict.why = with_exemptions(verdict.why, exemptions)
            verdict.exemptions += exemptions
        return unknown_if_newer(verdict, self._model)

    def _check_included(self, recorded: Recorded) -> Verdict:
        if self._model.is_engine:  # the server imitates known bugs on purpose
            return with_causes(self._search(recorded), recorded)
        met = self._model.assume_fixed()
        verdict = with_causes(self._search(recorded), recorded)
        # The search also tries orders that did not happen, so meeting a trigger proves nothing.
        occurred = [bug for bug in met if verdict.valid is True and self._needs(bug, recorded)]
        if occurred:
            verdict.evidence["known_bugs"] = {bug.label: 1 for bug in occurred}
            verdict.why += f", apart from known bugs: {', '.join(bug.label for bug in occurred)}"
            verdict.exemptions += exempt(Excuse.KNOWN_BUG, "violated", len(occurred), "known bug")
        if verdict.valid is True and (ignored := len(self.unexplained) + self.unchecked):
            why = (
                f"{format_count(ignored, 'reply', 'replies')} could not be checked "
                "(see the check `unlike-the-model`)"
            )
            verdict.strict = StrictResult(valid=UNKNOWN, why=why)
            verdict.exemptions += exempt(Excuse.UNKNOWN_EFFECT, "unchecked", ignored, REPLY)
        # The model has no patch level, so it also avoids bugs that the server's release has fixed.
        server = Version.parse(recorded.record.target.version if recorded.record else "")
        verdict.evidence["avoided_bugs"] = {
            bug.label: 1
            for bug in (*self._model.avoided_bugs, *self._avoided)
            if bug.affects(server) or not bug.affects(server._replace(patch=0))
        }
        return verdict

    def _needs(self, bug: KnownBug, recorded: Recorded) -> bool:
        """Return whether a valid history is impossible for a server without a bug."""
        if "lag" in bug.aspects:
            return False  # histories omit the lag, which differs after a failover
        other = LinearizableCommands(self._model, self._left_out)
        self._model.assume_fixed(bug)
        is_invalid = other._search(recorded).valid is False
        self._model.assume_fixed()
        return is_invalid or len(other.unexplained) > len(self.unexplained)

    def _search(self, recorded: Recorded) -> Verdict:
        model = self._model
        self.unexplained, self.unchecked = [], 0
        model.slack_ms = ClockErrors(recorded).against_client_ms()

        def expiries(p: Pair) -> Iterator[tuple[Any, int]]:
            args, _, *times = p.invoke.value[1]
            ttl_ms = model.time_to_live_ms(args) if times else None
            if ttl_ms is None or p.invoke.time + ttl_ms * 1_000_000 > recorded.ended_at:
                return
            for key in model.keys_of(args):
                yield [key, times[0] + ttl_ms - model.slack_ms], ttl_ms

        checked = [p for p in recorded.primary_pairs if not self._left_out(key_of(p.invoke))]
        budget = default_budget(len(checked), max(MIN_STEPS, STEPS_PER_OPERATION * len(checked)))
        check = partial(check_expiring, recorded, model, expiries, optional=True, budget=budget)
        verdict = check(pairs=checked)
        if verdict.valid is not False or model.is_engine:
            return verdict
        self.unexplained = unexplained_replies(checked, model)
        unexplained = {p.invoke.index for p in self.unexplained}
        # A pair without its completion is indeterminate, so its reply constrains nothing.
        pairs = [Pair(p.invoke) if p.invoke.index in unexplained else p for p in checked]
        if unexplained:
            verdict = check(pairs=pairs)
        sources = self._unexplained_writes(checked) if verdict.valid is False else []
        if not sources:
            return verdict
        rest = without_tainted(pairs, sources, self._keys_of, lambda p: p.invoke.f != "read")
        verdict = check(pairs=rest)
        self.unchecked = sum(p.type == "ok" for p in pairs) - sum(p.type == "ok" for p in rest)
        if verdict.valid is not False:
            verdict.why += f"; {describe_unchecked_count(self.unchecked, 'operation')}"
        return verdict

    def _unexplained_writes(self, pairs: Sequence[Pair]) -> list[Pair]:
        """Return the writes whose effects the model does not know.

        These are writes that were accepted with an unexpected or unreadable reply, and
        indeterminate commands of the same names that the model rejects. As elsewhere, an error
        reply means the usual effect or none.
        """
        model = self._model
        accepted = [
            (p, args, reply_value)
            for p in self.unexplained
            for args, reply_value in _commands_in(p.invoke.f, *generated_command_of(p))
            if not error_in(reply_value)
            and not model.is_possible_reply_kind(args, freeze(reply_value))
        ]
        found = [p for p, *_ in accepted] + [p for p in pairs if p.done and p.done.is_wrong_reply]
        examples = {model.name_of(args): reply_value for _, args, reply_value in accepted}
        for p in pairs:
            args = generated_command_of(p.invoke).args
            name = model.name_of(args) if p.type == "info" else None
            if name in examples and not model.is_possible_reply_kind(args, freeze(examples[name])):
                found.append(p)
        return [p for p in found if p.invoke.f != "read"]

    def _keys_of(self, pair: Pair) -> list[tuple[Hashable, str]]:
        """Return (group of keys, key) for each key that an operation may use.

        For a script, or a command with the wrong number of arguments, every argument counts as a
        key.
        """
        group, (args, *_) = pair.invoke.value
        f, keys = pair.invoke.f, []
        for each in args[2:] if f == WATCHED else [args]:
            named = [] if f == "script" else self._model.keys_of(each)
            first = 3 if f == "script" else 1
            keys += named or [arg for arg in each[first:] if type(arg) is str]
        return [(group, key) for key in [*keys, *(args[1:2] if f == WATCHED else ())]]


def describe_unchecked_count(count: int, what: str) -> str:
    """Return a clause that says how many operations or scenarios could not be checked."""
    return (
        f"{format_count(count, what)} could not be checked, because an earlier write "
        "to the same keys "
        "got an unexpected reply and its effect is unknown"
    )


def mark_verdict_unknown(
    verdict: Verdict, unchecked: int, what: str, recorded: Recorded
) -> Verdict:
    """Turn a verdict on replies that the model never returns into unknown: the model may be wrong.

    The verdict affects the run's verdict only if other replies went unchecked because of those
    replies, or if the run is a compatibility test (--answers-as).
    """
    must_match = recorded.record is not None and recorded.record.spec.answers_as is not None
    verdict.judged, verdict.valid = unchecked > 0 or must_match, UNKNOWN
    if unchecked:
        verdict.why += f"; {describe_unchecked_count(unchecked, what)}"
    return verdict


class UnexplainedReplies:
    """Reports the replies of a type that the model never returns for their command.

    `LinearizableCommands` ignores them. They are not violations, because the model may be wrong.
    """

    def __init__(self, linearizable: LinearizableCommands) -> None:
        self._linearizable = linearizable

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        for p in self._linearizable.unexplained:
            args, reply_value = generated_command_of(p)
            findings.report(
                UNEXPLAINED,
                [(p, format_command(args))],
                wrong=p,
                command=format_command(args),
                reply=format_reply(reply_value),
            )
        if findings:
            names = sorted({command_of(p).name for p in self._linearizable.unexplained})
            verdict = findings.verdict({})
            if len(names) > 1:
                verdict.why += f" (commands concerned: {','.join(names)})"
            return mark_verdict_unknown(
                verdict, self._linearizable.unchecked, "operation", recorded
            )
        return Verdict(
            valid=True,
            judged=False,
            why=(
                "every reply is one that its command can return, according to the harness's model "
                "of this server version"
            ),
        )


def count_command_effects(recorded: Recorded, model: ServerModel) -> dict[str, int]:
    """Return how often each command had an effect, including zero counts.

    A command had an effect if it changed something, or if its reply differs from the reply for
    absent keys. WATCH had an effect if EXEC was aborted.
    """
    effect_counts: dict[str, int] = {}
    trims = []
    for p in recorded.pairs:
        if p.type != "ok" or p.done is None:
            continue
        args, reply_value = p.done.value[1][:2]
        if p.invoke.f == WATCHED:
            name, effect = ("WATCH", True) if reply_value[1] is None else ("EXEC", True)
        else:
            name, effect = model.name_of(args), model.had_effect(args, reply_value)
        effect_counts[name] = effect_counts.get(name, 0) + effect
        if name == SILENT_COMMAND:
            trims.append(p)
    if trims:
        effect_counts[SILENT_COMMAND] = _count_effective_trims(recorded, model, trims)
    return dict(sorted(effect_counts.items()))


def _count_effective_trims(recorded: Recorded, model: ServerModel, trims: Sequence[Pair]) -> int:
    """Return how many LTRIM operations changed their list, up to `MAX_COUNTED_CHANGES`.

    The reply to LTRIM does not show this, so the commands on the trimmed keys are replayed in order
    of completion.
    """
    changes = 0
    keys: dict[Any, set[Any]] = {}  # the keys of the LTRIMs, by group of keys
    for p in trims:
        keys.setdefault(key_of(p.invoke), set()).update(
            model.keys_of(generated_command_of(p.invoke).args)
        )
    ops: dict[Any, list[Op]] = {group: [] for group in keys}
    for p in sorted(recorded.pairs, key=lambda p: p.done.index if p.done else -1):
        group = key_of(p.invoke)
        if p.type == "ok" and p.done is not None and group in keys:
            named = model.keys_of(generated_command_of(p.invoke).args)
            if not keys[group].isdisjoint(named):
                ops[group].append(p.done)
    for group_ops in ops.values():
        state = model.init()
        for op in group_ops:
            if changes >= MAX_COUNTED_CHANGES:
                return changes
            after = model.followed(state, op.f, freeze(payload_of(op)))
            changes += generated_command_of(op).args[0] == SILENT_COMMAND and after != state
            state = after
    return changes


def unexplained_replies(pairs: Iterable[Pair], model: ServerModel) -> list[Pair]:
    """Return the operations whose reply has a type that the model never returns for the command."""
    unexplained = []
    is_possible: dict[Any, bool] = {}
    for p in pairs:
        if p.type != "ok":
            continue
        for args, reply_value in _commands_in(p.invoke.f, *generated_command_of(p)):
            # Cache the model's answer. For a scalar reply, only the type is part of the cache key.
            key = (
                freeze(args),
                freeze(reply_value) if isinstance(reply_value, list | tuple) else type(reply_value),
            )
            if key not in is_possible:
                is_possible[key] = model.is_possible_reply_kind(args, freeze(reply_value))
            if not is_possible[key]:
                unexplained.append(p)
                break
    return unexplained


def _commands_in(f: str, args: Any, reply_value: Any) -> list[tuple[Any, Any]]:
    """Return the commands that an operation executed, each with its reply."""
    if f != WATCHED:
        return [(args, reply_value)]
    return [(args[2], reply_value[0]), *((args[3], reply) for reply in reply_value[1] or ())]


def format_command(args: Any) -> str:
    """Format a command for display. A large generated value appears as its pattern and size."""
    return " ".join(
        _format_argument(arg) if isinstance(arg, str) else format_command(map(repr, arg))
        for arg in args
    )


def _format_argument(text: str) -> str:
    return text if text and text.isprintable() else repr(text)


def error_in(reply_value: Any) -> str | None:
    """Return the error code of a reply, or None if the reply is not an error."""
    if isinstance(reply_value, list | tuple) and len(reply_value) == 1:
        (only,) = reply_value
        if isinstance(only, list | tuple) and len(only) == 2 and only[0] == "error":
            return str(only[1])
    return None


def format_reply(reply_value: Any) -> str:
    """Format a reply for display."""
    if error := error_in(reply_value):
        return f"the error {error}"
    return "nil" if reply_value is None else _format_argument(str(reply_value)[:80])
