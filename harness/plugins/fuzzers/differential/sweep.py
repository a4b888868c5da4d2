"""Executes the cases of the sweep in batches, with every comparison that the server supports."""

import contextlib
import random
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import Action, action, script_of
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome
from harness.plugins.fuzzers.differential.connection import NoReply
from harness.plugins.fuzzers.differential.events import (
    REPLIES,
    SweepCoverage,
    command_family,
    depends_on_command,
    signature_of,
)
from harness.plugins.fuzzers.differential.generation import Command, Step
from harness.plugins.fuzzers.differential.generation.cases import Case, controls, sweep_cases
from harness.plugins.fuzzers.differential.generation.scope import Exclusions
from harness.plugins.fuzzers.differential.generation.settings import LARGE_ENCODINGS
from harness.plugins.fuzzers.differential.reloading import RELOADS
from harness.plugins.fuzzers.differential.reply_rules import UNSPECIFIED, is_specified
from harness.plugins.fuzzers.differential.rounds import PAUSES, Source
from harness.plugins.fuzzers.differential.sweep_plan import Part
from harness.plugins.fuzzers.differential.trials import Trials
from harness.plugins.fuzzers.known_triggers import to_avoid
from harness.redis.command_table import COMMANDS

BATCH_CASES: Final = 2000
MAX_FAILURES: Final = 3  # of one command, because each failure costs a restart
MAX_ORIGINS: Final = 12  # more commands with one kind of mismatch presumably share its cause


class Found(NamedTuple):
    """A mismatch, the actions that reproduce it, and the name of the swept command if known."""

    mismatch: Mismatch
    actions: Sequence[Action]
    origin: str = ""


class _Call(NamedTuple):
    """A case with the names of its keys."""

    case: Case
    setup: Sequence[Command]
    command: Command
    prefix: bytes

    def actions(self) -> list[Action]:
        last: list[Step] = [(self.command,)]
        if self.case.context:
            keys = [b"%s%d" % (self.prefix, at) for at in range(len(self.case.states))]
            last = self.case.context.around(self.command, keys)
        pause = PAUSES[: any(each.expires for each in self.case.states)]
        return [*(Action((each,)) for each in self.setup), *pause, *map(Action, last)]


class _Stage(NamedTuple):
    """Comparisons that share one execution of the cases which they accept."""

    accepts: Callable[[Command], bool]
    compare: Callable[[Sequence[_Call]], Awaitable[None]]


class _Batch(NamedTuple):
    """Cases with equal encodings, and the index of their next stage."""

    cases: Sequence[Case]
    stage: int = 0


class _Failure(NamedTuple):
    """A failure of several calls, and the number of batches that were queued behind them."""

    mismatch: Mismatch
    calls: Sequence[_Call]
    queued: int


class Sweep:
    """Runs a part of the sweep, with its commands in a random order.

    A command stays in the sweep after a mismatch, because the cases are independent.
    """

    def __init__(
        self,
        trials: Trials,
        source: Source,
        rng: random.Random,
        part: Part,
        report: Callable[[Found], None],
    ) -> None:
        self._trials, self._source, self.part, self._report = trials, source, part, report
        self._excluded = Exclusions(source.missing.union(source.avoided))
        self._unspecified = Exclusions(UNSPECIFIED)
        self._modelled = {each.words[0].encode() for each in source.grammar.keyed}
        self._reads = {" ".join(each.words) for each in source.grammar.keyed if not each.writes}
        contexts = trials.binaries.contexts if trials.binaries else ()
        # Dealing the commands by size gives parts of nearly equal size.
        commands = sorted(sweep_cases(source.grammar, trials.prefix, contexts), key=len)
        own = commands[part.number - 1 :: part.parts]
        rng.shuffle(own)
        self._total, self._planned = sum(map(len, commands)), sum(map(len, own))
        cases = [case for each in own for case in each if not case.context]
        # These come last, so that a difference which needs no context is reported without one.
        later = [case for each in own for case in each if case.context]
        self._batches = deque(_batches(controls(cases)) + _batches(cases) + _batches(later))
        compare = self._compare_binaries if trials.binaries else self._compare_with_model
        self._stages = (
            _Stage(self._compares_reply, compare),
            _Stage(self._suits_copies, self._check_effects),
        )[REPLIES in trials.omitted :]
        self._tried = self._skipped = 0
        self._failures: Counter[tuple[int, str]] = Counter()  # by stage and command
        self._fatal: dict[int, set[object]] = defaultdict(set)  # templates and states, by stage
        self._isolating: list[_Failure] = []
        self._origins: dict[object, set[object]] = defaultdict(set)  # by signature
        self._faulty_states: dict[object, set[object]] = defaultdict(set)  # by signature

    @property
    def is_finished(self) -> bool:
        return not self._batches

    def coverage(self) -> SweepCoverage:
        return SweepCoverage(
            part=str(self.part),
            total=self._total,
            planned=self._planned,
            tried=self._tried,
            skipped=self._skipped,
        )

    async def run_next(self) -> None:
        """Run one stage of a batch. Raises `Interrupted`, after which the sweep can continue."""
        cases, stage = self._batches.popleft()
        allowed = self._allowed(cases, stage)
        batch = _Batch([each.case for each in allowed], stage)
        calls = [c for c in allowed if self._stages[stage].accepts(c.command) or not c.case.name]
        if stage and self._trials.binaries is not None:
            # Copies would take most of a comparison's time.
            calls = _one_of_each_form([each for each in calls if not each.case.context])

        async def compare() -> list[Mismatch]:
            self._source.commands += sum(len(each.setup) + 1 for each in calls)
            await self._stages[stage].compare(calls)
            return []

        try:
            failures = await self._trials.guarded(compare()) if calls else []
        except NoReply as e:
            if len(calls) == 1:
                self._source.avoid(calls[0].case.name)
                self._drop(batch, calls[0].case, MAX_FAILURES)  # timeouts are too slow to repeat
                script = "; ".join(script_of(calls[0].actions()[-1:]))
                raise NoReply(f"{e}, repeatedly, after {script:.300}") from e
            self._split(batch, await self._suspects(calls))
        else:
            if failures:
                await self._isolate(failures[0], batch, calls)
            else:
                self._advance(batch)
        finally:
            self.report_unexplained(len(self._batches))

    def report_unexplained(self, queued: int = 0) -> None:
        """Report the failures that no single case has repeated, such as a rare crash."""
        while self._isolating and self._isolating[-1].queued >= queued:
            mismatch, calls, _ = self._isolating.pop()
            if not self._origins[signature_of(mismatch)]:
                self._found(mismatch, calls)

    def _advance(self, batch: _Batch) -> None:
        if batch.stage + 1 < len(self._stages):
            self._batches.appendleft(_Batch(batch.cases, batch.stage + 1))
        else:
            self._tried += sum(bool(each.name) for each in batch.cases)

    # --- the selection of cases

    def _allowed(self, cases: Sequence[Case], stage: int) -> list[_Call]:
        """Return the calls of the cases that may be sent, and count the others as skipped."""
        calls, prefix = [], self._trials.prefix
        # Only the comparison of two binaries deletes the keys of each case.
        shares_keys = self._stages[stage].compare == self._compare_binaries
        first_reads: dict[object, int] = {}  # reads of equal states share their keys
        for at, case in enumerate(cases):
            is_read = case.name in self._reads and not any(each.expires for each in case.states)
            number = first_reads.setdefault(case.states, at) if is_read else at
            keys = prefix + (b"key" if shares_keys else b"%d:" % number)
            call = _Call(case, *case.commands(keys), keys)
            if (not stage and self._is_avoided(call)) or self._resembles_failure(case, stage):
                self._skipped += bool(case.name)
            else:
                calls.append(call)
        return calls

    def _is_avoided(self, call: _Call) -> bool:
        sent = [c for a in call.actions() for c in a.commands] if call.case.context else call.setup
        if any(map(self._excluded.has, (*sent, call.command))):
            return True
        if (bug := to_avoid(call.command, self._source.versions[0])) is None:
            return False
        if bug.has_checkable_replies and self._compares_reply(call.command):
            return False
        self._source.avoided_bugs[bug.label] += 1
        return True

    def _resembles_failure(self, case: Case, stage: int) -> bool:
        return stage in self._fatal and (
            self._failures[stage, case.name] >= MAX_FAILURES
            or not self._fatal[stage].isdisjoint((case.template, *case.states))
        )

    def _compares_reply(self, command: Command) -> bool:
        if self._trials.binaries is not None or REPLIES in self._trials.omitted:
            return self._trials.binaries is not None
        is_modelled = command[0] in self._modelled and not self._unspecified.has(command)
        return is_modelled and is_specified(command)

    def _is_safe_write(self, command: Command) -> bool:
        return COMMANDS.find(command).may_write and not to_avoid(command, self._source.versions[0])

    def _suits_copies(self, command: Command) -> bool:
        """A read whose reply is not compared is still sent, because it may crash the server."""
        return self._is_safe_write(command) or not self._compares_reply(command)

    # --- the comparisons

    async def _compare_binaries(self, calls: Sequence[_Call]) -> None:
        cases = [each.actions() for each in calls]
        found = await self._trials.compare_cases(self._settings(calls), cases)
        self._source.compared[REPLIES] += len(cases)
        for mismatch, actions in found.items():
            self._report(Found(mismatch, actions))

    async def _compare_with_model(self, calls: Sequence[_Call]) -> None:
        await self._trials.reset()
        actions = self._actions(calls)
        totals = await self._trials.compare_replies(actions)
        self._source.count_replies(totals)
        before = sum(len(each.commands) for each in actions) - len(calls)
        for mismatch, end in totals.mismatches.items():
            self._found(mismatch, [calls[end - before - 1]] if end > before else calls)

    async def _check_effects(self, calls: Sequence[_Call]) -> None:
        """Compare every key with the replica. The other checks need each result only once."""
        trials, replies, differing = self._trials, dict[Command, object](), set[str]()

        def record(name: str, outcome: ComparisonOutcome | None, times: int = 1) -> None:
            if outcome is not None:
                self._source.count(name, outcome, times)
                for mismatch in outcome.mismatches:
                    # Further mismatches of a key, and a wrong total, may follow from the first.
                    if mismatch.key not in differing:
                        differing.update((mismatch.key, ""))
                        self._found(mismatch, calls)

        await trials.reset()
        if "aof" not in trials.omitted:
            await trials.truncate_aof()
        await trials.execute(self._actions(calls), replies.__setitem__)
        record("replica", await trials.compare_replica())
        values = await self._serialized(calls)
        writes = {
            (*c.case.states, *filter(bytes.isupper, c.command), *map(values.get, c.command)): c
            for c in reversed(calls)
            if not isinstance(replies[c.command], Exception) and self._is_safe_write(c.command)
        }.values()
        distinct = {*{value: key for key, value in values.items()}.values()}
        for name in (each for each in RELOADS if each not in trials.omitted):
            # An AOF depends on the command and its options, but a snapshot only on the value.
            written = [argument for c in writes for argument in c.command] if name == "aof" else ()
            await trials.primary.writer.call("DEL", "", *values.keys() - distinct.union(written))
            record(name, await trials.compare_reloaded(name))
        if writes and "signals" not in trials.omitted:
            await trials.reset()
            record("signals", *await trials.execute_watched(self._actions(list(writes))))

    async def _serialized(self, calls: Sequence[_Call]) -> dict[bytes, object]:
        """Return the value and the TTL of each key. Without DUMP, all results are unequal."""
        prefix = self._trials.prefix
        keys = dict.fromkeys(a for each in calls for a in each.command if a.startswith(prefix))
        reads = [(name, key) for key in keys for name in (b"DUMP", b"TTL")]
        replies = await self._trials.primary.writer.calls(*reads)
        return dict(zip(keys, zip(replies[::2], replies[1::2], strict=True), strict=True))

    def _settings(self, calls: Sequence[_Call]) -> list[Action]:
        """Large encodings are tried in RESP3, so that each option meets both protocols."""
        lines = ["DEBUG SET-ACTIVE-EXPIRE 0"]
        if calls[0].case.is_large:
            if "HELLO" not in self._source.missing:
                lines.append("HELLO 3")
            lines += [f"CONFIG SET {name} {value}" for name, value in LARGE_ENCODINGS.items()]
        return list(map(action, lines))

    def _actions(self, calls: Sequence[_Call]) -> list[Action]:
        """Return all setups before all calls, so that one pause ends all short TTLs."""
        commands = dict.fromkeys(command for each in calls for command in each.setup)
        setup = Action((*commands, *PAUSES[0].commands))
        return [*self._settings(calls), setup, *(Action((each.command,)) for each in calls)]

    # --- mismatches and failures

    def _found(self, mismatch: Mismatch, calls: Sequence[_Call]) -> None:
        """Report a kind of mismatch once for each command, unless the setup alone causes it."""
        key = mismatch.key.encode("latin-1")
        if key.startswith(self._trials.prefix):
            calls = [each for each in calls if key in each.command] or calls
        case, origins = calls[0].case, self._origins[signature_of(mismatch)]
        faulty_states = self._faulty_states[signature_of(mismatch)]
        if len(calls) == 1 and not case.name:
            faulty_states.update(case.states)
        elif len(calls) == 1 and not faulty_states.isdisjoint(case.states):
            return
        is_specific = depends_on_command(mismatch) and not mismatch.reference
        origin = command_family(case.name) if is_specific else ""
        if origin not in origins:
            origins.add(origin)
            actions = self._settings(calls) + [a for each in calls for a in each.actions()]
            self._report(Found(mismatch, actions, origin if len(origins) <= MAX_ORIGINS else ""))

    async def _isolate(self, failure: Mismatch, batch: _Batch, calls: Sequence[_Call]) -> None:
        """Report the failure of a single call, or queue the parts of a larger batch."""
        is_reload = failure.comparison in RELOADS
        if len(calls) == 1:
            # Finding the cause of a failed reload takes about ten restarts.
            self._drop(batch, calls[0].case, MAX_FAILURES if is_reload else 1)
            self._found(failure, calls)
            return
        self._isolating.append(_Failure(failure, calls, len(self._batches)))
        self._split(batch, calls[: len(calls) // 2] if is_reload else await self._suspects(calls))

    def _drop(self, batch: _Batch, case: Case, failures: int) -> None:
        """Continue without a fatal case, and without the cases that resemble it."""
        if case.name:
            self._fatal[batch.stage].add(case.template)
            self._failures[batch.stage, case.name] += failures
            self._tried += 1
        else:
            (state,) = case.states
            self._fatal[batch.stage] |= {state, state.with_ttl(), state.expired()}
        self._advance(batch._replace(cases=[each for each in batch.cases if each != case]))

    def _split(self, batch: _Batch, calls: Sequence[_Call]) -> None:
        suspects = {each.case for each in calls}
        for is_suspect in False, True:
            cases = [each for each in batch.cases if (each in suspects) == is_suspect]
            self._batches.appendleft(batch._replace(cases=cases))

    async def _suspects(self, calls: Sequence[_Call]) -> Sequence[_Call]:
        """Return the call at which the primary fails, or else the first half of the calls."""
        if calls[0].case.context:  # the primary's connection must stay in its mode
            return calls[: len(calls) // 2]
        trials, left = self._trials, deque(calls)

        async def send_singly() -> list[Mismatch]:
            await trials.reset()
            await trials.execute(self._settings(calls))
            while left:
                await trials.primary.execute([*left[0].actions(), action("FLUSHALL")], None)
                left.popleft()
            return []

        with contextlib.suppress(NoReply):
            await trials.guarded(send_singly())
        return [left[0]] if left else calls[: len(calls) // 2]


def _one_of_each_form(calls: Sequence[_Call]) -> list[_Call]:
    """Return the controls, and the first call of each command with each set of options."""
    forms: dict[object, _Call] = {}
    for each in calls:
        form = each.case.is_retry, *filter(bytes.isupper, each.command)
        forms.setdefault(form if each.case.name else each.case, each)
    return list(forms.values())


def _batches(cases: Sequence[Case]) -> list[_Batch]:
    return [
        _Batch([each for each in cases[at : at + BATCH_CASES] if each.is_large == is_large])
        for at in range(0, len(cases), BATCH_CASES)
        for is_large in (False, True)
    ]
