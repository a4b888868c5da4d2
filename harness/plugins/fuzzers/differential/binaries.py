"""Compares two binaries, and confirms each difference on further instances of both.

A replay on the same process would not do, because hash order is fixed when a process starts.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from msgspec.structs import replace

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import Action, name_of, quoted
from harness.plugins.fuzzers.differential.differences import (
    REPLY,
    STATE,
    TTL_FIELDS,
    StepDifference,
    differences,
)
from harness.plugins.fuzzers.differential.events import REPLIES, RoundsCompared
from harness.plugins.fuzzers.differential.generation.contexts import Context, contexts
from harness.plugins.fuzzers.differential.node import Node
from harness.plugins.fuzzers.differential.reply_rules import describe
from harness.plugins.fuzzers.differential.transcripts import (
    PAUSE,
    Step,
    Transcriber,
    Transcript,
    steps_of,
)
from harness.plugins.fuzzers.differential.variation import ABSENT
from harness.redis.resp import Command

# Hash order passes for a difference at most once in 8 million cases, and a random choice, which
# each execution makes anew, once in 500 billion.
INSTANCES, EXECUTIONS = 12, 20
SCREENINGS: Final = 3  # executions of whole batches, which dismiss most variation cheaply
# Calls with other options may have another bug, but options such as LEFT and RIGHT share bugs.
MAX_VARIANTS: Final = 3
_LAZY_EXPIRY: Final = b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0"


@dataclass
class _Case:
    """Steps, and their transcripts from each execution so far."""

    steps: Sequence[Step]
    expected: list[list[Transcript]] = field(default_factory=list)
    actual: list[list[Transcript]] = field(default_factory=list)


class Binaries:
    """Executes cases on pairs of servers. Its methods raise `Interrupted`.

    Args:
        pair: Returns a numbered instance of the run's binary and of the second binary.

    Attributes:
        varying: What was ignored because it varies between instances, by command.
        commands: The commands that have each confirmed difference, by its title.
        lacking: What is not compared, because one binary lacks the commands for it.
        contexts: The ways in which both binaries can receive a call.
    """

    def __init__(self, pair: Callable[[int], Awaitable[Sequence[Node]]]) -> None:
        self.varying: dict[str, set[str]] = defaultdict(set)
        self.commands: dict[str, set[str]] = {}
        self.lacking: Sequence[str] = ()
        self.contexts: Sequence[Context] = ()
        self._pair = pair
        self._transcriber: Transcriber | None = None
        self._reference = ""
        # A difference is confirmed only once, so it must survive a crash in the rest of its batch.
        self._unreported: dict[Mismatch, list[Action]] = {}
        # An error may quote any argument, so the second binary's text also identifies a change.
        self._titles_by_error: dict[object, str] = {}
        self._variants: dict[str, dict[str, set[str]]] = defaultdict(dict)  # titles and options

    async def start(self) -> None:
        """Start the first pair, and find out what can be compared."""
        nodes = await self._pair(0)
        self._reference = (await nodes[1].reader.version()).capitalize() or "The second binary"
        self._transcriber = await Transcriber.of(nodes)
        self.lacking = self._transcriber.lacking
        self.contexts = contexts(self._transcriber.lacking_modes)

    def close(self) -> None:
        """Close all connections. They reconnect on their next use."""
        if self._transcriber is not None:
            self._transcriber.close()

    def added_to(self, totals: RoundsCompared) -> RoundsCompared:
        """Return the totals of a run with what this comparison has ignored or grouped."""
        return replace(
            totals,
            not_compared=[*totals.not_compared, *self.lacking],
            varying={name: sorted(parts) for name, parts in sorted(self.varying.items())},
            shared={title: sorted(each) for title, each in self.commands.items() if len(each) > 1},
        )

    async def compare_cases(
        self, preamble: Sequence[Action], cases: Sequence[Sequence[Action]]
    ) -> dict[Mismatch, list[Action]]:
        """Compare the last command of each case; return new differences with their actions."""
        suspects = [(a, _Case(steps_of(_commands(a), observes_all=False))) for a in cases]
        for number in range(SCREENINGS):
            await self._execute(number, _commands(preamble), [case for _, case in suspects])
            suspects = [each for each in suspects if self._candidates(each[1], self.commands)]
            if not suspects:
                break
        for actions, case in suspects:
            if self._candidates(case, self.commands):  # the cause may be in the setup
                self._unreported |= await self.compare([*preamble, *actions])
        found, self._unreported = self._unreported, {}
        return found

    async def compare(
        self, actions: Sequence[Action], *, is_replay: bool = False
    ) -> dict[Mismatch, list[Action]]:
        """Compare every command. Return the new differences, or in a replay the confirmed ones."""
        case = _Case(steps_of(_commands(actions), observes_all=True))
        if is_replay and Step((PAUSE,)) in case.steps and _LAZY_EXPIRY not in _commands(actions):
            return {}  # a user who types this script would never meet the expired data
        for number in range(EXECUTIONS):
            await self._execute(number, (), [case])
            found = self._candidates(case, () if is_replay else self.commands)
            if is_replay:
                found = [(at, each) for at, each in found if each.title in self.commands]
            # Shrinking could turn a difference into variation, unless the command has none.
            if not found or (is_replay and not any(_name(d) in self.varying for _, d in found)):
                break
        time_ms = max((each.time_ms for each in actions), default=0)
        results = {}
        for at, each in {each.title: (at, each) for at, each in reversed(found)}.values():
            self.commands.setdefault(each.title, {_name(each)})
            if each.harm in ("data", "reply"):
                variants = self._variants[each.variant_of or each.title]
                variants.setdefault(each.title, _options(each))
            if each.is_error_text:
                self._titles_by_error.setdefault(each.deviation.expected, each.title)
            groups = [g for s in case.steps[: at + 1] for g in (*zip(s.opening), s.commands)]
            results[self._mismatch(each)] = [Action(group, time_ms=time_ms) for group in groups]
        return results

    async def _execute(
        self, number: int, preamble: Sequence[Command], cases: Sequence[_Case]
    ) -> None:
        assert self._transcriber is not None
        nodes = await self._pair(number % INSTANCES)
        pipelines = self._transcriber.pack(preamble, [case.steps for case in cases])
        order = -1 if number % 2 else 1  # or one binary would always execute a little earlier
        transcripts = await self._transcriber.record(nodes[::order], pipelines)
        actual, expected = map(iter, transcripts[::order])
        for case in cases:
            count = sum(step.is_observed for step in case.steps)
            case.actual.append(list(islice(actual, count)))
            case.expected.append(list(islice(expected, count)))

    def _candidates(self, case: _Case, known: Container[str]) -> list[tuple[int, StepDifference]]:
        """Return the differences that all executions so far have had, and count the others."""
        found: list[tuple[int, StepDifference]] = []
        if len(case.actual) == 1 and case.actual == case.expected:
            return found
        for at, difference in differences(case.steps, case.expected, case.actual):
            each = self._grouped(difference)
            if each.deviation.varies:
                is_ttl = each.deviation.field in TTL_FIELDS  # which pass during any command
                self.varying["TTL" if is_ttl else _name(each)].add(_varying_part(each))
            elif each.title not in known:
                found.append((at, each))
            elif (each.part, each.harm) != (STATE, "form"):  # any write reads such a value back
                self.commands[each.title].add(_name(each))
        return found

    def _grouped(self, found: StepDifference) -> StepDifference:
        """Give a difference the title of the confirmed difference that explains it, if any."""
        if variants := self._variants.get(found.title):
            own = _options(found)
            title = next((t for t, each in variants.items() if each <= own or own <= each), "")
            if not title and len(variants) < MAX_VARIANTS:
                title = f"{found.title} (with {', '.join(sorted(own))})"
            return found._replace(title=title or found.title, variant_of=found.title)
        if found.title in self.commands or not found.is_error_text:
            return found
        title = self._titles_by_error.get(found.deviation.expected, found.title)
        return found._replace(title=title)

    def _mismatch(self, found: StepDifference) -> Mismatch:
        deviation, call = found.deviation, " ".join(map(quoted, found.step.call))
        place = f" in {deviation.field}" if deviation.field and deviation.actual != ABSENT else ""
        if found.part == STATE:
            place = f" as the key's {deviation.field or 'value'}"
        context = " in a transaction" if len(found.step.commands) > 1 else ""
        if found.step.call not in found.step.commands:
            context = " in a script"
        return Mismatch(
            comparison=REPLIES,
            reference=self._reference,
            type=found.harm,
            aspect=found.title,
            key=next(iter(found.step.keys), b"").decode("latin-1"),
            expected=describe(deviation.expected),
            actual=f"{describe(deviation.actual)}{place} for {call:.120}{context}",
        )


def _commands(actions: Sequence[Action]) -> list[Command]:
    return [command for each in actions for command in each.commands]


def _name(found: StepDifference) -> str:
    return name_of(found.step.call)


def _options(found: StepDifference) -> set[str]:
    arguments = found.step.call[len(_name(found).split()) :]
    options = {each.decode() for each in arguments if each.isalpha() and each.isupper()}
    options = {"an expiry" if each in ("EX", "PX", "EXAT", "PXAT") else each for each in options}
    return options.union(["expired data"] if found.step.meets_expired else [])


def _varying_part(found: StepDifference) -> str:
    what = found.deviation.field or found.deviation.property
    return f"{what} of the {found.part}" if found.part in (REPLY, STATE) else found.part
