"""One round on the scratch servers, with all comparisons that the server supports."""

import random
from itertools import chain, cycle
from typing import Final

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import QUIET, Action, commands_of
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome
from harness.plugins.fuzzers.differential.continuation import continued_round
from harness.plugins.fuzzers.differential.events import CONTINUED, REPLIES
from harness.plugins.fuzzers.differential.generation import Round, Scope
from harness.plugins.fuzzers.differential.generation.round import kinds_of
from harness.plugins.fuzzers.differential.rounds import RoundPlan, Source, reply_round
from harness.plugins.fuzzers.differential.signals import SUPPRESSED
from harness.plugins.fuzzers.differential.trials import Trials
from harness.plugins.fuzzers.known_triggers import to_avoid

SIGNALS: Final = ("signals",)
# The final comparisons of successive rounds. The AOF is replayed before another reload changes it.
SCHEDULE: Final = (
    ("aof", "rdb", "aof-rewrite"),
    SIGNALS,
    ("aof", "restore", "aof-preamble"),
    (REPLIES,),
    ("rdb",),
    (REPLIES,),
    ("aof", "aof-rewrite"),
    (REPLIES,),
    ("restore",),
    (CONTINUED,),
    (REPLIES,),
)
# The first rounds of signals cover all kinds of data. Later rounds take one kind, to save time.
FIRST_SIGNAL_ROUNDS: Final = 3
# The kinds of key that a client can wait for, by the kind of data whose writes can create them.
AWAITED_KINDS: Final = {
    "list": ("list",),
    "set": ("list", "stream"),
    "sorted-set": ("sorted-set",),
    "geo": ("sorted-set",),
}


class ScratchRounds:
    """Generates and executes one round after another."""

    def __init__(self, trials: Trials, source: Source, rng: random.Random, prefix: bytes) -> None:
        self._trials, self._source, self._rng, self._prefix = trials, source, rng, prefix
        self.started = 0
        self._focus = "" if source.focus in trials.omitted else source.focus
        # Every check needs evidence, so even a focused run makes each comparison once.
        self._schedule = chain(SCHEDULE, cycle([(self._focus,)] if self._focus else SCHEDULE))
        kinds = kinds_of(source.grammar.keyed + source.grammar.privileged)
        rng.shuffle(kinds)
        first = [kinds[at::FIRST_SIGNAL_ROUNDS] for at in range(FIRST_SIGNAL_ROUNDS)]
        self._watched_kinds = chain(first, cycle([kind] for kind in kinds))

    async def run_next(self) -> list[Mismatch]:
        """Run a round up to its first mismatch. Raises as the methods of `Trials` do."""
        trials = self._trials
        final = tuple(each for each in next(self._schedule) if each not in trials.omitted)
        self.started += 1
        if REPLIES in final:
            return await self._run_replies()
        if CONTINUED in final:
            return await self._run_continued()
        if final == SIGNALS and self.started > len(SCHEDULE) and self._focus:
            return await self._watch_all_writes()
        plan = RoundPlan(self._source, self._rng, self._prefix, scratch=True)
        await trials.reset()
        if final == SIGNALS:
            now_ms = await trials.primary.time_ms()
            actions = [each for _ in range(plan.left) for each in (*plan.batch(now_ms), QUIET)]
            return await self._run_watched(actions) or await self._watch_all_writes()
        if "aof" in final:
            await trials.truncate_aof()
        if found := await self._run_batches(plan):
            return found
        for comparison in final:
            if found := self._counted(comparison, await trials.compare_reloaded(comparison)):
                break
        return found

    async def _run_replies(self) -> list[Mismatch]:
        trials, source = self._trials, self._source
        await trials.reset()
        actions = reply_round(source, self._rng, self._prefix, await trials.primary.time_ms())
        totals = await trials.compare_replies(actions)
        source.count_replies(totals)
        return list(totals.mismatches)

    async def _run_continued(self) -> list[Mismatch]:
        await self._trials.reset()
        now_ms = await self._trials.primary.time_ms()
        actions = continued_round(self._source, self._rng, self._prefix, now_ms)
        return self._counted(CONTINUED, await self._trials.compare_continued(actions))

    async def _watch_all_writes(self) -> list[Mismatch]:
        """Try every write on the next kinds of data, which random rounds would take long to do."""
        trials, source = self._trials, self._source
        excluded = source.missing.union(source.avoided)
        for kind in next(self._watched_kinds):
            scope = Scope(
                self._prefix,
                owned=True,
                databases=source.databases,
                excluded=excluded,
                dense=self._rng.random() < 0.5,
            )
            await trials.reset()
            now_ms, actions = await trials.primary.time_ms(), []
            # Clients block on a second kind of key, which the writes may create or replace.
            awaited = self._rng.choice(AWAITED_KINDS.get(kind, ("stream",)))
            round_ = Round(source.grammar, self._rng, scope, list(dict.fromkeys((kind, awaited))))
            for case in round_.signal_cases(now_ms):
                if case.setup:
                    actions.append(Action(case.setup, time_ms=now_ms))
                if blocks := case.blocked and "blocked" not in trials.omitted:
                    actions.append(Action((case.blocked,), "blocked"))
                actions += [Action(case.write, time_ms=now_ms), *([QUIET] if blocks else [])]
            actions = list(filter(self._is_safe, actions))
            source.commands += sum(len(each.commands) for each in actions)
            if found := await self._run_watched(actions):
                return found
        return []

    def _is_safe(self, action: Action) -> bool:
        bugs = (to_avoid(c, self._source.versions[0]) for c in commands_of([action]))
        return all(bug is None or bug in SUPPRESSED for bug in bugs)

    async def _run_watched(self, actions: list[Action]) -> list[Mismatch]:
        outcome, changes = await self._trials.execute_watched(actions)
        self._counted("blocked", ComparisonOutcome(), self._blocked_clients(actions))
        return self._counted("signals", outcome, changes)

    def _blocked_clients(self, actions: list[Action]) -> int:
        if "blocked" in self._trials.omitted:
            return 0
        return sum(a.where == "blocked" for a in actions)

    async def _run_batches(self, plan: RoundPlan) -> list[Mismatch]:
        trials, outcome = self._trials, ComparisonOutcome()
        while plan.left:
            now_ms = await trials.primary.time_ms()
            batch = plan.deletions(outcome) + plan.batch(now_ms)
            served = await trials.execute(batch, plan.observe)
            if found := self._counted("blocked", served, self._blocked_clients(batch)):
                return found
            compared = await trials.compare_replica()
            if found := self._counted("replica", compared):
                return found
            outcome = compared or ComparisonOutcome()
        if outcome.excused or plan.database:  # reads use database 0
            return []
        return self._counted("reads", await trials.compare_reads(plan.reads(now_ms)))

    def _counted(
        self, comparison: str, outcome: ComparisonOutcome | None, count: int = 1
    ) -> list[Mismatch]:
        if outcome is None:
            return []
        self._source.count(comparison, outcome, count)
        return outcome.mismatches
