"""The cases of the sweep: single calls on keys in known states.

The full product of options, values and states has millions of cases. The sweep combines each option
with each state, with each other option and with each value, and each value with several states.
"""

from collections.abc import Iterator, Sequence
from itertools import chain, cycle, product
from typing import Final, NamedTuple

from harness.plugins.fuzzers.differential.generation.calls import INVALID_VALUES, may_block
from harness.plugins.fuzzers.differential.generation.contexts import Context
from harness.plugins.fuzzers.differential.generation.forms import (
    Form,
    Key,
    Template,
    Templates,
    forms_of,
)
from harness.plugins.fuzzers.differential.generation.grammar import Grammar
from harness.plugins.fuzzers.differential.generation.key_states import (
    DISTANT_IDS,
    EXPIRED_FIELDS,
    KEY,
    MISSING,
    STATES,
    STREAM_IDS,
    KeyState,
)
from harness.plugins.fuzzers.differential.generation.scope import Command
from harness.plugins.fuzzers.generation.docs import Argument, CommandDoc
from harness.plugins.fuzzers.generation.shapes import has_conflict
from harness.plugins.fuzzers.generation.values import INT64_MAX, kinds_for

_ENCODINGS: Final = (False, True)


class Case(NamedTuple):
    """A call, and the state of each of its keys.

    Attributes:
        name: The name of the command that the case belongs to.
        is_large: Whether the keys have the encodings of large values.
        is_retry: Whether the setup ends with the same call.
        context: How the call is sent, in a case that only two binaries execute.
    """

    name: str
    template: Template
    states: tuple[KeyState, ...] = ()
    is_large: bool = False
    is_retry: bool = False
    context: Context | None = None

    def commands(self, prefix: bytes) -> tuple[list[Command], Command]:
        """Return the setup and the call, with keys that start with a prefix."""
        setup: list[Command] = []
        for number, state in enumerate(self.states):
            setup += state.commands(b"%s%d" % (prefix, number), is_varied=number == 1)
        call = [a if isinstance(a, bytes) else b"%s%d" % (prefix, a.number) for a in self.template]
        return setup + ([tuple(call)] if self.is_retry else []), tuple(call)


def sweep_cases(
    grammar: Grammar, prefix: bytes, contexts: Sequence[Context] = ()
) -> Iterator[list[Case]]:
    """Yield the cases of each command. They depend only on the arguments."""
    names = {name.split()[0].encode() for name in grammar.names}
    states = [s for s in STATES + EXPIRED_FIELDS if all(c[0] in names for c in s.commands(KEY))]
    for command in grammar.keyed:
        cases = _CommandCases(command, states, prefix)
        yield [*dict.fromkeys(cases.all()), *cases.in_contexts(contexts)]
    for command in grammar.privileged:
        cases = _CommandCases(command, states, prefix)
        is_data = command.group.startswith("module") or command.words == ("MOVE",)
        own = dict.fromkeys(cases.all() if is_data else cases.harmless())
        has_effect = is_data or command.group in ("flushes", "databases")
        yield [*own, *cases.in_contexts(contexts if has_effect else ())]


def controls(cases: Sequence[Case]) -> list[Case]:
    """Return nameless cases that only create the states of other cases."""
    states = dict.fromkeys(state for case in cases for state in case.states if state.kind)
    return [Case("", (b"TYPE", Key(0)), (s,), large) for s, large in product(states, _ENCODINGS)]


class _CommandCases:
    """Enumerates the cases of one command."""

    def __init__(self, command: CommandDoc, states: Sequence[KeyState], prefix: bytes) -> None:
        self._command, self._name = command, " ".join(command.words)
        self._words = tuple(word.encode() for word in command.words)
        kinds = ("string", "number") if command.group == "bitmap" else kinds_for(command)
        self._expired = [each for each in states if each in EXPIRED_FIELDS and each.kind in kinds]
        states = [each for each in states if each not in EXPIRED_FIELDS] or [MISSING]
        self._own = [each for each in states if each.kind in kinds] or states
        self._plain, self._volatile = self._own[0], self._own[:2][-1].with_ttl()
        typical = {each.kind: each for each in reversed(states)}
        self._foreign = [each for each in typical.values() if each not in self._own]
        self._rotation = cycle(product(self._own, _ENCODINGS))
        self._foreign_rotation = cycle(self._foreign or self._own)
        self._templates = Templates(command, self._plain.kind, prefix)
        self._tried: set[object] = set()

    def all(self) -> Iterator[Case]:
        for number, form in enumerate(forms_of(self._command)):
            parts = self._templates.typical(form.shape)
            call = self._joined(parts)
            yield self._case(call, self._plain)
            yield self._case(call, self._volatile, True)
            if form.is_main or not may_block(call):  # waiting for a timeout is slow
                yield self._case(call, MISSING)
            if not number:
                yield self._case(call, self._plain.expired())
            if not form.is_main:
                continue
            yield from self._on_each_state(call)
            if self._command.writes and not may_block(call):
                yield self._case(call, self._plain)._replace(is_retry=True)
            if not has_conflict(self._command.words[0], form.shape) and b"BLOCK" not in call:
                yield from self._with_each_value(form, parts)
            # Only the documented forms of a module's commands are known to be safe.
            if not self._command.group.startswith("module"):
                yield from self._invalid(form, parts)

    def harmless(self) -> Iterator[Case]:
        """Yield only invalid calls, for a command that would affect the keys of other cases."""
        for form in forms_of(self._command):
            parts = self._templates.typical(form.shape)
            for call in self._joined([*parts, (b"x",)]), *self._corrupted(form, parts):
                yield self._case(call, self._plain)

    def in_contexts(self, contexts: Sequence[Context]) -> Iterator[Case]:
        """Yield a valid call in each context, and a stream command's calls on distant ids."""
        if not contexts:
            return
        shapes = [form.shape for form in forms_of(self._command) if form.is_main]
        valid = [each for each in shapes if not has_conflict(self._command.words[0], each)]
        calls = [self._joined(self._templates.typical(each)) for each in valid or shapes]
        states = self._case(calls[0], self._plain).states or (self._plain,)
        yield from (Case(self._name, calls[0], states, context=each) for each in contexts)
        if self._plain.kind != "stream":
            return
        ids = [b"%d-%d" % each for each in STREAM_IDS]
        varied = (tuple(new if a in ids else a for a in call) for call in calls for new in ids)
        for call in dict.fromkeys(varied):
            yield self._case(call, DISTANT_IDS)._replace(context=contexts[0])

    def _joined(self, parts: Sequence[Template]) -> Template:
        return *self._words, *chain.from_iterable(parts)

    def _case(self, call: Template, state: KeyState, is_large: bool = False) -> Case:
        """Return a case whose sources are in one state, and whose destinations are missing."""
        keys = dict.fromkeys(each for each in call if isinstance(each, Key))
        states = tuple([MISSING if key.is_destination else state for key in keys])
        return Case(self._name, call, states, is_large)

    def _is_new(self, *feature: object) -> bool:
        is_new = feature not in self._tried
        self._tried.add(feature)
        return is_new

    def _on_each_state(self, call: Template) -> Iterator[Case]:
        for state in self._own:
            yield self._case(call, state)
            yield self._case(call, state.with_ttl(), True)
        for state in self._foreign:
            yield self._case(call, state)
        for state, is_large in product(self._expired, _ENCODINGS):
            yield self._case(call, state, is_large)
        usual = self._case(call, self._plain).states
        if len(usual) < 2:
            return
        same = tuple(Key(0) if isinstance(each, Key) else each for each in call)
        others = [MISSING, self._volatile]
        if self._is_new("keys", len(usual)):
            others += self._own + self._foreign
        for state, is_large in product(others, _ENCODINGS):
            yield self._case(same, state, is_large)
            for at in range(len(usual)):
                yield Case(self._name, call, (*usual[:at], state, *usual[at + 1 :]), is_large)
        # An empty result must delete an existing destination.
        yield Case(self._name, call, tuple(MISSING if s.kind else self._volatile for s in usual))

    def _with_each_value(self, form: Form, parts: Sequence[Template]) -> Iterator[Case]:
        for at, argument in enumerate(form.shape):
            if not isinstance(argument, Argument) or argument.type == "key":
                continue
            is_second = argument in form.shape[:at]
            if form.is_repeated and not (is_second and self._is_new("second", argument)):
                continue
            for value in self._templates.candidates(form.shape, argument):
                call = self._joined([*parts[:at], value, *parts[at + 1 :]])
                if self._is_new(argument, value):
                    yield self._case(call, self._plain)
                    yield self._case(call, self._volatile, True)
                    if not may_block(call):
                        yield self._case(call, MISSING)
                elif argument.name.endswith(
                    "seconds"
                ):  # options such as GT depend on the current TTL
                    yield self._case(call, self._plain, True)
                    yield self._case(call, self._volatile)
                else:
                    yield self._case(call, *next(self._rotation))

    def _invalid(self, form: Form, parts: Sequence[Template]) -> Iterator[Case]:
        """Yield calls with too few, too many and malformed arguments."""
        calls = [
            self._joined(parts[:at])
            for at, part in enumerate(form.shape)
            if self._is_new("without", part, form.is_repeated)
        ]
        if not may_block(whole := self._joined(parts)) and self._is_new("after", form.shape[-1]):
            calls.append((*whole, Key(0, self._case(whole, self._plain).states[0] == MISSING)))
        for call in whole, *calls:  # cluster routing and ACLs have a parser of their own
            yield Case(self._name, (b"COMMAND", b"GETKEYS", *call))
        for call in *calls, *self._corrupted(form, parts):
            yield self._case(call, self._plain)
            if (b"x" in call or call in calls) and not may_block(call):
                yield self._case(call, MISSING)
                yield self._case(call, next(self._foreign_rotation))

    def _corrupted(self, form: Form, parts: Sequence[Template]) -> Iterator[Template]:
        for at, part in enumerate(form.shape):
            if isinstance(parts[at][0], Key) or not self._is_new("corrupted", part):
                continue
            values: Sequence[bytes] = INVALID_VALUES
            if isinstance(part, int):
                values = b"x", b"-1", b"%d" % (part - 1), b"%d" % (part + 1), INT64_MAX
            elif isinstance(part, bytes) or parts[at] == (b"a",):  # a token, or arbitrary text
                values = (b"x",)
            for value in values:
                yield self._joined([*parts[:at], (value,), *parts[at + 1 :]])
