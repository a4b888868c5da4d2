"""Arbitrary commands: all replies against a model of the server's version."""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Any, Protocol

from harness.checkers.datatypes.expiry import ClockErrors, check_expiring
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import freeze
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.models.base import Model
from harness.redis.checkers.unexplained_writes import without_tainted
from harness.violations import TYPES

SILENT = "LTRIM"  # answers OK in any case
ENOUGH = 10
WATCHED = "watched"  # the kind of operation that is a transaction on a watched key
UNLIKE = TYPES["unexplained-reply"]


class ServerModel(Model, Protocol):
    """A model of a server, as these claims use it."""

    slack_ms: int
    is_engine: bool

    def time_to_live_ms(self, words: Sequence[str]) -> int | None:
        """Return the time to live that a command may give to its keys, None if it gives none."""
        ...

    def keys_of(self, words: Sequence[str]) -> list[str]:
        """Return the keys that a command names."""
        ...

    def had_effect(self, words: Sequence[Any], seen: Any) -> bool:
        """Return whether a reply is one that absent keys do not give."""
        ...

    def name_of(self, words: Sequence[Any]) -> str:
        """Return the name of a command, with that of its subcommand."""
        ...

    def followed(self, state: Any, f: str, value: Any) -> Any:
        """Return the state after an operation that has ended, as far as it is known."""
        ...

    def could_answer(self, words: Sequence[str], seen: Any) -> bool:
        """Return whether a command may have a reply of this kind in some state."""
        ...


class LinearizableCommands:
    """The claim that all replies of commands are linearizable, with the expiries of their keys.

    Replies of a kind that the command has in no state are left out: they are a difference between
    the server and its model, not between two replies; `UnlikeTheModel` counts them. Not so where
    the server claims to execute commands as the model does: there is no such difference then.

    A write with such a reply may have done anything to its keys. If the history is still not
    linearizable without the reply, what the write may have influenced is left out as well.
    """

    def __init__(
        self, model: ServerModel, left_out: Callable[[Hashable], bool] = lambda group: False
    ) -> None:
        """`left_out`: whether the commands of a group are not judged."""
        self._model = model
        self._left_out = left_out
        self.unlike: list[Pair] = []  # looked for where the replies contradict each other
        self.unchecked = 0  # other replies that unexplained writes may have influenced

    def check(self, recorded: Recorded, /) -> Verdict:
        model = self._model
        self.unlike, self.unchecked = [], 0
        model.slack_ms = math.ceil(ClockErrors(recorded).since(0) / 1e6)

        def expiries(p: Pair) -> Iterator[tuple[Any, int]]:
            words, _, *times = p.invoke.value[1]
            ttl_ms = model.time_to_live_ms(words) if times else None
            if ttl_ms is None or p.invoke.time + ttl_ms * 1_000_000 > recorded.ended_at:
                return
            for key in model.keys_of(words):
                yield [key, times[0] + ttl_ms - model.slack_ms], ttl_ms

        judged = [p for p in recorded.primary_pairs if not self._left_out(p.invoke.value[0])]
        verdict = check_expiring(recorded, model, expiries, pairs=judged, optional=True)
        if verdict.valid is not False or model.is_engine:
            return verdict
        self.unlike = unlike_the_model(judged, model)
        odd = {p.invoke.index for p in self.unlike}
        pairs = [Pair(p.invoke) if p.invoke.index in odd else p for p in judged]
        if odd:
            verdict = check_expiring(recorded, model, expiries, pairs=pairs, optional=True)
        sources = self._unexplained_writes(judged) if verdict.valid is False else []
        if not sources:
            return verdict
        rest = without_tainted(pairs, sources, self._keys_of, lambda p: p.invoke.f != "read")
        verdict = check_expiring(recorded, model, expiries, pairs=rest, optional=True)
        self.unchecked = sum(p.type == "ok" for p in pairs) - sum(p.type == "ok" for p in rest)
        if verdict.valid is not False:
            verdict.why += f"; {unchecked_after_writes(self.unchecked, 'operation')}"
        return verdict

    def _unexplained_writes(self, pairs: Sequence[Pair]) -> list[Pair]:
        """Return the writes whose effects the model does not know: those that were accepted with
        an unexpected or unreadable reply, and commands of the same names that got no reply and that
        the model refuses. An error reply means, as elsewhere, the usual effect or none."""
        model = self._model
        accepted = [
            (p, words, seen)
            for p in self.unlike
            for words, seen in _commands_in(p.invoke.f, *p.value[1][:2])
            if not error_in(seen) and not model.could_answer(words, freeze(seen))
        ]
        found = [p for p, *_ in accepted] + [p for p in pairs if p.done and p.done.is_wrong_reply]
        examples = {model.name_of(words): seen for _, words, seen in accepted}
        for p in pairs:
            words = p.invoke.value[1][0]
            name = model.name_of(words) if p.type == "info" else None
            if name in examples and not model.could_answer(words, freeze(examples[name])):
                found.append(p)
        return [p for p in found if p.invoke.f != "read"]

    def _keys_of(self, pair: Pair) -> list[tuple[Hashable, str]]:
        """Return the keys that an operation may use, each with its group. All arguments count for
        a script, and for a command with a wrong number of arguments."""
        group, (words, *_) = pair.invoke.value
        f, keys = pair.invoke.f, []
        for each in words[2:] if f == WATCHED else [words]:
            named = [] if f == "script" else self._model.keys_of(each)
            keys += named or [word for word in each[1 + 2 * (f == "script") :] if type(word) is str]
        return [(group, key) for key in [*keys, *(words[1:2] if f == WATCHED else ())]]


def unchecked_after_writes(count: int, what: str) -> str:
    """Return the clause that says how many operations, or dialogues, were left out."""
    return (
        f"{counted(count, what)} could not be checked, because an earlier write to the same keys "
        "got an unexpected reply and its effect is unknown"
    )


def as_unknown(verdict: Verdict, unchecked: int, what: str) -> Verdict:
    """Return the verdict on replies that the model cannot explain. They prove no violation, as the
    model may be wrong. They make the run unknown if other replies were left out because of them."""
    verdict.judged, verdict.valid = unchecked > 0, UNKNOWN
    if unchecked:
        verdict.why += f"; {unchecked_after_writes(unchecked, what)}"
    return verdict


class UnlikeTheModel:
    """Tells the replies that `linearizable` left out, as their commands have none of their kind in
    any state of the server's version: they are measured, as the model may be wrong."""

    def __init__(self, linearizable: LinearizableCommands) -> None:
        self._linearizable = linearizable

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        for p in self._linearizable.unlike:
            words, seen = p.value[1][:2]
            findings.report(
                UNLIKE, [(p, told(words))], wrong=p, command=told(words), reply=shown(seen)
            )
        if findings:
            return as_unknown(findings.verdict({}), self._linearizable.unchecked, "operation")
        return Verdict(
            valid=True,
            judged=False,
            why=(
                "every reply is one that its command can return, according to the harness's model "
                "of this server version"
            ),
        )


def effects_of(recorded: Recorded, model: ServerModel) -> dict[str, int]:
    """Return how often each command returned something that absent keys would not give, or changed
    something; 0 for those that never did. WATCH had an effect where EXEC did not happen."""
    found: dict[str, int] = {}
    silent = []
    for p in recorded.pairs:
        if p.type != "ok" or p.done is None:
            continue
        words, seen = p.done.value[1][:2]
        if p.invoke.f == WATCHED:
            name, effect = ("WATCH", True) if seen[1] is None else ("EXEC", True)
        else:
            name, effect = model.name_of(words), model.had_effect(words, seen)
        found[name] = found.get(name, 0) + effect
        if name == SILENT:
            silent.append(p)
    if silent:
        found[SILENT] = _changes(recorded, model, silent)
    return dict(sorted(found.items()))


def _changes(recorded: Recorded, model: ServerModel, silent: Sequence[Pair]) -> int:
    """Return how many of these operations changed something, up to `ENOUGH`. Their replies do not
    tell: it takes the states of their keys, about as the answers came."""
    changes = 0
    keys: dict[Any, set[Any]] = {}  # by group
    for p in silent:
        keys.setdefault(p.invoke.value[0], set()).update(model.keys_of(p.invoke.value[1][0]))
    ops: dict[Any, list[Op]] = {group: [] for group in keys}
    for p in sorted(recorded.pairs, key=lambda p: p.done.index if p.done else -1):
        group = p.invoke.value[0]
        if p.type == "ok" and p.done is not None and group in keys:
            named = model.keys_of(p.invoke.value[1][0])
            if not keys[group].isdisjoint(named):
                ops[group].append(p.done)
    for of_group in ops.values():
        state = model.init()
        for op in of_group:
            if changes >= ENOUGH:
                return changes
            value: Any = freeze(op.value[1])
            after = model.followed(state, op.f, value)
            changes += value[0][0] == SILENT and after != state
            state = after
    return changes


def unlike_the_model(pairs: Iterable[Pair], model: ServerModel) -> list[Pair]:
    """Return the operations whose replies are of a kind that their commands have in no state."""
    found = []
    known: dict[Any, bool] = {}
    for p in pairs:
        if p.type != "ok":
            continue
        for words, seen in _commands_in(p.invoke.f, *p.value[1][:2]):
            key = (freeze(words), freeze(seen) if isinstance(seen, list | tuple) else type(seen))
            if key not in known:
                known[key] = model.could_answer(words, freeze(seen))
            if not known[key]:
                found.append(p)
                break
    return found


def _commands_in(f: str, words: Any, seen: Any) -> list[tuple[Any, Any]]:
    """Return the commands that an operation executed, each with its reply."""
    if f != WATCHED:
        return [(words, seen)]
    return [(words[2], seen[0]), *((words[3], reply) for reply in seen[1] or ())]


def told(words: Any) -> str:
    """Return a command as people read it; of bytes that are given by rule, the rule."""
    return " ".join(
        _word(word) if isinstance(word, str) else told(map(repr, word)) for word in words
    )


def _word(text: str) -> str:
    return text if text and text.isprintable() else repr(text)


def error_in(seen: Any) -> str | None:
    """Return the code of the error that a reply is, None if it is none."""
    if isinstance(seen, list | tuple) and len(seen) == 1:
        (only,) = seen
        if isinstance(only, list | tuple) and len(only) == 2 and only[0] == "error":
            return str(only[1])
    return None


def shown(seen: Any) -> str:
    """Return a reply as people read it."""
    if error := error_in(seen):
        return f"the error {error}"
    return "nil" if seen is None else _word(str(seen)[:80])
