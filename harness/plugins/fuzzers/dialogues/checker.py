"""Checks multi-connection scenarios, which the history calls dialogues.

Each scenario uses its own keys, so each is checked separately.

Two further rules apply while message delays are bounded (see `_delays_bounded_until`). A client
that is blocked on a replica, or on a migrating slot, must not time out while an element is
available. And until the first fault other than slow fsync, a blocked client that has disconnected
must not consume an element.
"""

import contextlib
from bisect import bisect_left
from collections import Counter
from typing import Any, Final, NamedTuple

from harness.account.faults import Faults
from harness.account.promotions import terms_of_primaries
from harness.checkers.datatypes.expiry import ClockErrors, unknown_if_migrations_explain
from harness.checkers.finding_table import Row
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN as UNDECIDED
from harness.checkers.verdict import Verdict
from harness.history.faults import FaultFacts
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.results import StrictResult
from harness.history.schema.exemptions import Excuse, exempt, with_exemptions
from harness.history.values.keyed_values import key_of
from harness.plugins.fuzzers.commands.checker import (
    describe_unchecked_count,
    format_command,
    format_reply,
    mark_verdict_unknown,
)
from harness.plugins.fuzzers.dialogues.actions import (
    FLUSHES,
    UNKNOWN,
    ImpossibleReply,
    actions_of,
)
from harness.plugins.fuzzers.dialogues.flushes import Flushes
from harness.plugins.fuzzers.dialogues.history import HANG_UP, StepResult, steps_of, transcript_of
from harness.plugins.fuzzers.dialogues.search import (
    LinearizationSearch,
    ScenarioConditions,
    SearchTooLarge,
)
from harness.redis.checkers.commit_time import SlowFsyncIntervals
from harness.redis.checkers.newer_servers import unknown_if_newer
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

CONTRADICTION: Final = TYPES["dialogue-contradiction"]
REPLY_AFTER_CLUSTERDOWN: Final = TYPES["reply-after-clusterdown"]
UNEXPLAINED: Final = TYPES["dialogue-unexplained-reply"]
VISIBLE_BEFORE_DURABLE: Final = TYPES["dialogue-visible-before-durable"]
MAX_NETWORK_DELAY_US: Final = 40_000  # generous bound on delays in a fault-free simulated network
# A write reaches a replica after at most this many consecutive fsyncs. Each fsync takes up to twice
# its minimum duration.
MAX_SYNCS_TO_REPLICATE: Final = 3
SIMULATED_CLOCK_ERROR_MS: Final = 3  # the error of a simulated clock without faults
MAX_UNDECIDED_PERCENT: Final = 5  # share of scenarios that may exceed the search budget


class LinearizableScenarios:
    """Checks that a single server could have returned the replies of each scenario.

    Args:
        model: The model of the server.
        logged: The target guarantees that every write is durable before it is visible.
        closes: The target guarantees that a connection gets no further reply after CLUSTERDOWN.

    Attributes:
        unexplained: The replies that were ignored; see `UnexplainedScenarioReplies`.
    """

    def __init__(self, model: Any, *, logged: bool, closes: bool = False) -> None:
        self._model = model
        self._closes = closes
        self._logged = logged
        self.unexplained: Findings | None = None
        # How many scenarios pass only if keys are no longer checked after a write with a reply that
        # the model never returns.
        self.unchecked = 0

    @unknown_if_migrations_explain
    def check(self, recorded: Recorded, /) -> Verdict:
        clocks, syncs, findings = (
            ClockErrors(recorded),
            SlowFsyncIntervals(recorded),
            Findings(recorded),
        )
        self._model.slack_ms = clocks.against_client_ms()
        is_simulated = recorded.record is not None and recorded.record.environment.runs_models
        run = _SharedRunContext(
            Flushes(recorded),
            syncs if self._logged else None,
            _fault_free_until(recorded, syncs),
            max(0, clocks.usual // 10**6 - SIMULATED_CLOCK_ERROR_MS) if is_simulated else 0,
            _delays_bounded_until(recorded, syncs) if self._logged else 0,
            self._closes,
        )
        self.unexplained, self.unchecked = Findings(recorded), 0
        checked = undecided = replies = wrote = demoted = 0
        known = Counter[str]()
        for pair in recorded.pairs:
            if pair.type != "ok":
                continue
            if pair.value[1].get("demoted"):
                demoted += 1
                continue
            scenario = _CompletedScenario(self._model, pair, run)
            try:
                wrote += scenario.check(findings, self.unexplained)
            except SearchTooLarge:
                undecided += 1
                continue
            if scenario.is_excused:
                self.unchecked += 1
                continue
            checked += 1
            known.update(scenario.known_bugs)
            replies += len(scenario.answered)
        evidence: dict[str, Any] = {
            "dialogues": checked,
            "replies": replies,
            "undecided": undecided,
        }
        if known:
            evidence["known_bugs"] = dict(known)
        if findings:
            verdict = findings.verdict(evidence)
            rests_on_model = findings.counts.keys() == {CONTRADICTION.kind}
            return unknown_if_newer(verdict, self._model) if rests_on_model else verdict
        unchecked = describe_unchecked_count(self.unchecked, "scenario")
        if not wrote or undecided * 100 > (checked + undecided) * MAX_UNDECIDED_PERCENT:
            why = (
                f"{format_count(undecided, 'multi-connection scenario')} had too many "
                "interleavings to "
                "check, so the verdict is unknown"
                if undecided
                else (
                    "no multi-connection scenario contained an acknowledged write, so there was "
                    "nothing to check"
                )
            )
            why = unchecked if self.unchecked and not undecided else why
            return Verdict(valid=UNDECIDED, why=why, evidence=evidence)
        why = (
            f"all {replies:,} replies in {format_count(checked, 'multi-connection scenario')} are "
            "consistent with a single server that executes one command at a time"
        )
        why += f", apart from known bugs: {', '.join(known)}" if known else ""
        why += (
            (f"; {format_count(undecided, 'other scenario')} had too many interleavings to check")
            if undecided
            else ""
        )
        why += f"; {unchecked}" if self.unchecked else ""
        strict = None
        if undecided or self.unchecked or self.unexplained:
            strict = StrictResult(valid=UNDECIDED, why=f"ignoring some replies, {why}")
        on_replicas = exempt(Excuse.REPLICA, "unchecked", demoted, "scenario")
        exemptions = (
            *exempt(Excuse.KNOWN_BUG, "violated", len(known), "known bug"),
            *exempt(Excuse.UNKNOWN_EFFECT, "unchecked", self.unchecked, "scenario"),
            *on_replicas,
        )
        why = with_exemptions(why, on_replicas)
        return Verdict(valid=True, why=why, evidence=evidence, strict=strict, exemptions=exemptions)


class UnexplainedScenarioReplies:
    """Reports the replies that their commands return in no state of the model.

    `LinearizableScenarios` ignores them. They are not violations, because the model may be wrong.
    """

    def __init__(self, dialogues: LinearizableScenarios) -> None:
        self._scenario_checker = dialogues

    def check(self, recorded: Recorded, /) -> Verdict:
        if not self._scenario_checker.unexplained:
            why = (
                "every reply is one that its command can return, according to the harness's model "
                "of this server version"
            )
            return Verdict(valid=True, judged=False, why=why)
        return mark_verdict_unknown(
            self._scenario_checker.unexplained.verdict({}),
            self._scenario_checker.unchecked,
            "scenario",
            recorded,
        )


def _other_faults(recorded: Recorded, syncs: SlowFsyncIntervals) -> Faults:
    """Return the faults other than slow fsync. Even a skipped fault may have sent commands."""
    return Faults.of(recorded, with_skipped=True).where(lambda f: f.number not in syncs.faults)


def _fault_free_until(recorded: Recorded, syncs: SlowFsyncIntervals) -> int:
    """Return the start of the first fault other than slow fsync, or else the end of the run.

    Returns 0 if there was a failover without any such fault.
    """
    faults = _other_faults(recorded, syncs)
    first_primary: dict[str, str] = {}
    for _, shard, node in terms_of_primaries(recorded):
        if node is not None and first_primary.setdefault(shard, node) != node and not faults:
            return 0  # the cause of this unplanned failover may have begun at any time
    return faults.first_began()


def _only_migrates(facts: FaultFacts) -> bool:
    return facts.has("reshards") and facts.has("hands-over") and facts.keeps_memory


def _delays_bounded_until(recorded: Recorded, syncs: SlowFsyncIntervals) -> int:
    """Return the time until which message delays were bounded, or 0 if they never were.

    Delays are bounded in a simulation with the default network, as long as faults only slow down
    fsync or migrate slots.
    """
    record = recorded.record
    if record is None or not record.environment.runs_models or record.spec.world is not None:
        return 0
    if record.environment.zones is not None:
        return 0
    faults = _other_faults(recorded, syncs).where(lambda each: not _only_migrates(each.facts))
    first_primary: dict[str, str | None] = {}
    terms = terms_of_primaries(recorded)
    # The cause of a failover may have begun well before the failover, so go back one second.
    failover_times = [
        time - 10**9 for time, shard, node in terms if first_primary.setdefault(shard, node) != node
    ]
    return min([faults.first_began(), *failover_times])


class _SharedRunContext(NamedTuple):
    """The context that all scenarios of a run share.

    Attributes:
        flushes: The FLUSHDB and FLUSHALL commands of all scenarios.
        syncs: The slow-fsync intervals; None unless visible writes must be durable.
        calm_until: The time until which there was no fault other than slow fsync, in ns.
        spare_ms: By how much the model's expiry intervals exceed the actual clock error.
        prompt_until: The time until which message delays were bounded, in ns.
        closes: The target guarantees that a connection gets no further reply after CLUSTERDOWN.
    """

    flushes: Flushes
    syncs: SlowFsyncIntervals | None
    calm_until: int
    spare_ms: int
    prompt_until: int
    closes: bool


class _CompletedScenario:
    """Checks the replies of one completed multi-connection scenario.

    Attributes:
        answered: The indices of the steps that got a reply, in order of reply.
        is_excused: The scenario passes only if keys are not checked after a write to them whose
            reply the model never returns.
        known_bugs: The labels of the known bugs without which no order explains the replies.
    """

    def __init__(self, model: Any, pair: Pair, run: _SharedRunContext) -> None:
        assert pair.done is not None
        self._model = model
        self._pair = pair
        self._syncs, self._spare_ms = run.syncs, run.spare_ms
        self._steps, self._transcript = steps_of(pair.invoke.value), transcript_of(pair.value)
        self._began = pair.done.time - self._transcript.took * 1000
        self._is_fault_free = pair.done.time < run.calm_until
        self._closes = run.closes
        self._tainting_writes: list[tuple[int, Any]] = []
        self.is_excused = False
        self.known_bugs: list[str] = []
        self._lag_us = None
        if run.syncs is not None and pair.done.time < run.prompt_until:
            self._lag_us = (
                MAX_NETWORK_DELAY_US + 2 * MAX_SYNCS_TO_REPLICATE * run.syncs.longest // 1000
            )
        self._flushes = run.flushes.overlapping(pair, self._transcript)
        self._step_results = {
            step_index: step_result
            for step_index, step_result in enumerate(self._transcript.heard)
            if step_result is not None
        }
        times = {
            step_index: step_result.answered
            for step_index, step_result in self._step_results.items()
            if step_result.answered is not None
        }
        self.answered = sorted(times, key=lambda at: (times[at], at))

    def check(self, findings: Findings, unexplained: Findings) -> bool:
        """Report the first reply that no order of the commands explains.

        Replies that their command can never return are reported separately, in `unexplained`.

        Returns whether a write was acknowledged. Raises `SearchTooLarge`.
        """
        if self._closes and self._transcript.outlived is not None:
            self._report(findings, REPLY_AFTER_CLUSTERDOWN, self._transcript.outlived)
        try:
            search = self._build_search(len(self.answered))
        except ImpossibleReply as e:
            self._report(findings, CONTRADICTION, e.step, required=e.expected)
            return False
        is_linearizable, unexplained_steps = search.finds_linearization(), search.unexplained
        # A write with a reply that the model never returns may have done anything to its keys.
        # Search again without checking those keys after the write.
        if not is_linearizable and search.unexplained_writes:
            self._tainting_writes = list(search.unexplained_writes)
            search = self._build_search(len(self.answered))
            is_linearizable = self.is_excused = search.finds_linearization()
            self._tainting_writes = list(search.unexplained_writes)
            unexplained_steps = unexplained_steps | search.unexplained
        if not is_linearizable:
            self._report_first_contradiction(findings)
        elif not self._model.is_engine:
            for bug in search.tolerated:
                strict = self._build_search(len(self.answered))
                strict.denied = bug
                with contextlib.suppress(SearchTooLarge):  # the occurrence is then not proven
                    self.known_bugs += [] if strict.finds_linearization() else [bug.label]
        for step_index in unexplained_steps:
            self._report(unexplained, UNEXPLAINED, step_index)
        return search.wrote

    def _report_first_contradiction(self, findings: Findings) -> None:
        """Report the earliest reply at which the search fails, found by bisection."""
        count = len(self.answered)
        failing_count = bisect_left(
            range(count), True, key=lambda n: not self._build_search(n).finds_linearization()
        )
        step_index, untimed_search = (
            self.answered[failing_count - 1],
            self._build_search(failing_count, timed=False),
        )
        # If the replies are consistent without the fsync delays, a write was visible too early.
        if untimed_search.finds_linearization():
            self._report_visible_before_durable(findings, step_index)
            return
        expected = list(untimed_search.expected.get(step_index, ()))[-2:]
        descriptions = [
            e if isinstance(e, str) else self._describe_expected_reply(step_index, *e)
            for e in expected
        ]
        self._report(findings, CONTRADICTION, step_index, required=None, expected=descriptions)

    def _build_search(self, replies: int, *, timed: bool = True) -> LinearizationSearch:
        """Return a search that sees only the first `replies` replies.

        Args:
            timed: Whether a write may be visible only after the earliest time at which it can be
                durable.

        Raises:
            ImpossibleReply: If a reply is wrong in every order of the commands.
        """
        step_results, transcript = list(self._transcript.heard), self._transcript
        for step_index in self.answered[replies:]:
            step_results[step_index] = StepResult(self._step_results[step_index].sent)
        conditions = ScenarioConditions(
            transcript.began_ms,
            self._earliest_durable_us if timed else int,
            self._is_fault_free,
            transcript.several,
            self._spare_ms,
            self._lag_us,
        )
        actions_by_connection = list(actions_of(self._steps, step_results).values())
        return LinearizationSearch(
            self._model, actions_by_connection, self._flushes, conditions, self._tainting_writes
        )

    def _earliest_durable_us(self, sent: int) -> int:
        """Return the earliest time at which a write sent at `sent` can be durable.

        Both times are in µs since the start of the scenario.
        """
        if self._syncs is None:
            return sent
        return max(
            sent,
            (self._syncs.earliest_durable_time(self._to_history_ns(sent - 1)) - self._began) // 1000
            - 1,
        )

    def _to_history_ns(self, us: int) -> int:
        """Convert a time of the scenario, in µs, to a time of the history, in ns."""
        return self._began + us * 1000

    # --- messages

    def _describe_expected_reply(self, step_index: int, args: Any, reply: Any) -> str:
        is_whole_step = self._describe_step(step_index) == format_command(args)
        return (
            format_reply(reply)
            if is_whole_step
            else f"{format_reply(reply)} for {format_command(args)}"
        )

    def _report_visible_before_durable(self, findings: Findings, step_index: int) -> None:
        answered = self._step_results[step_index].answered or 0
        sync_ms = (
            max(
                self._earliest_durable_us(step_result.sent) - step_result.sent
                for step_result in self._step_results.values()
            )
            / 1000
        )
        pending_writes = [
            (self._describe_step(other), (answered - step_result.sent) / 1000)
            for other, step_result in self._step_results.items()
            if step_result.sent <= answered < self._earliest_durable_us(step_result.sent)
            and self._may_write(other)
        ]
        self._report(
            findings,
            VISIBLE_BEFORE_DURABLE,
            step_index,
            writes=pending_writes[-2:],
            sync_ms=sync_ms,
        )

    def _may_write(self, step_index: int) -> bool:
        commands = (
            () if self._steps[step_index].name == HANG_UP else self._steps[step_index].commands
        )
        return any(w[0] in FLUSHES or not self._model.reads("read", (w,)) for w in commands)

    def _describe_step(self, step_index: int) -> str:
        step = self._steps[step_index]
        commands = ", ".join(map(format_command, step.commands))
        return f"a script of {commands}" if step.script else commands

    def _describe_reply(self, step_index: int) -> str:
        reply = self._step_results[step_index].reply
        return (
            ", ".join(map(format_reply, reply["of"]))
            if isinstance(reply, dict)
            else format_reply(reply)
        )

    def _report(
        self, findings: Findings, type: ViolationType, step_index: int, **fields: Any
    ) -> None:
        """Report a violation at step `step_index`, with all steps sent before its reply."""
        nodes, answered = self._transcript.nodes, self._step_results[step_index].answered or 0
        rows = [
            Row(
                begin_s=self._to_history_ns(step_result.sent) / 1e9,
                end_s=None
                if step_result.answered is None
                else self._to_history_ns(step_result.answered) / 1e9,
                who=f"connection {self._steps[other].line} to {nodes[self._steps[other].line]}",
                what=self._describe_step(other),
                outcome=UNKNOWN if step_result.answered is None else self._describe_reply(other),
            )
            for other, step_result in self._step_results.items()
            if step_result.sent <= answered
        ]
        last = self._steps[step_index].commands[-1:]
        findings.report(
            type,
            [(self._pair, f"dialogue {key_of(self._pair)}")],
            more=rows,
            cause=str(last[0][0]) if last and type is CONTRADICTION else "",
            nodes=[nodes[self._steps[step_index].line]],
            time=self._to_history_ns(answered),
            command=self._describe_step(step_index),
            reply=self._describe_reply(step_index),
            **fields,
        )
