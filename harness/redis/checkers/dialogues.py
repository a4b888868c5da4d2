"""Dialogues: each is judged by itself, as nobody else uses its keys."""

from __future__ import annotations

import math
from bisect import bisect_left
from typing import Any, Final, NamedTuple

from harness.checkers.datatypes.expiry import ClockErrors
from harness.checkers.durability.promotions import terms_of_primaries
from harness.checkers.findings import Findings, Row
from harness.checkers.verdict import UNKNOWN as UNDECIDED
from harness.checkers.verdict import Verdict
from harness.history.dialogues import HANG_UP, Heard, steps_of, transcript_of
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.redis.checkers.commands import as_unknown, shown, told, unchecked_after_writes
from harness.redis.checkers.commit_time import SlowSyncs
from harness.redis.checkers.dialogue_actions import (
    FLUSHES,
    UNKNOWN,
    Impossible,
    actions_of,
)
from harness.redis.checkers.dialogue_flushes import Flushes
from harness.redis.checkers.dialogue_search import Circumstances, Search, TooHard
from harness.violations import TYPES, ViolationType

WRONG: Final = TYPES["dialogue-contradiction"]
OUTLIVED: Final = TYPES["reply-after-clusterdown"]
UNLIKE: Final = TYPES["dialogue-unexplained-reply"]
EARLY: Final = TYPES["dialogue-visible-before-durable"]
LAG_US: Final = 40_000  # of a simulated network that no fault disturbs, with room to spare
SYNCS: Final = 3  # in a row at most, until a replica has a write; each up to twice the least
ROUNDED_MS: Final = 3  # all that a simulated clock errs by without a fault
HARD_PERCENT: Final = 5  # of the dialogues may be too hard for the search


class ExplainedDialogues:
    """The claim that one server could have given the replies of each dialogue. `logged`: it
    promises that what it shows is durable. `closes`: and that it answers nothing more on a
    connection on which it has said that the cluster is down. `unlike`: replies that were left out,
    see `UnlikeInDialogues`."""

    def __init__(self, model: Any, *, logged: bool, closes: bool = False) -> None:
        self._model = model
        self._closes = closes
        self._logged = logged
        self.unlike: Findings | None = None
        self.unchecked = 0  # dialogues that hold only without the replies about tainted keys

    def check(self, recorded: Recorded, /) -> Verdict:
        clocks, syncs, findings = ClockErrors(recorded), SlowSyncs(recorded), Findings(recorded)
        self._model.slack_ms = math.ceil(clocks.since(0) / 1e6)
        is_simulated = recorded.record is not None and recorded.record.environment.simulated
        run = _Run(
            Flushes(recorded), syncs if self._logged else None, _calm_until(recorded, syncs),
            max(0, clocks.usual // 10**6 - ROUNDED_MS) if is_simulated else 0,
            _prompt_until(recorded, syncs) if self._logged else 0, self._closes,
        )  # fmt: skip
        self.unlike, self.unchecked = Findings(recorded), 0
        judged = hard = replies = wrote = 0
        for pair in recorded.pairs:
            if pair.type != "ok" or pair.value[1].get("demoted"):
                continue
            dialogue = _Dialogue(self._model, pair, run)
            try:
                wrote += dialogue.judge(findings, self.unlike)
            except TooHard:
                hard += 1
                continue
            if dialogue.is_excused:
                self.unchecked += 1
                continue
            judged += 1
            replies += len(dialogue.answered)
        evidence = {"dialogues": judged, "replies": replies, "undecided": hard}
        if findings:
            return findings.verdict(evidence)
        unchecked = unchecked_after_writes(self.unchecked, "scenario")
        if not wrote or hard * 100 > (judged + hard) * HARD_PERCENT:
            why = (
                f"{counted(hard, 'multi-connection scenario')} had too many interleavings to "
                "check, so the verdict is unknown"
                if hard
                else (
                    "no multi-connection scenario contained an acknowledged write, so there was "
                    "nothing to check"
                )
            )
            why = unchecked if self.unchecked and not hard else why
            return Verdict(valid=UNDECIDED, why=why, evidence=evidence)
        why = (
            f"all {replies:,} replies in {counted(judged, 'multi-connection scenario')} are "
            "consistent with a single server that executes one command at a time"
        )
        why += (
            (f"; {counted(hard, 'other scenario')} had too many interleavings to check")
            if hard
            else ""
        )
        why += f"; {unchecked}" if self.unchecked else ""
        return Verdict(valid=True, why=why, evidence=evidence)


class UnlikeInDialogues:
    """Tells the replies that `dialogues` left out, as their commands have none of their kind in any
    state of the server's version: they are measured, as the model may be wrong."""

    def __init__(self, dialogues: ExplainedDialogues) -> None:
        self._dialogues = dialogues

    def check(self, recorded: Recorded, /) -> Verdict:
        if not self._dialogues.unlike:
            why = (
                "every reply is one that its command can return, according to the harness's model "
                "of this server version"
            )
            return Verdict(valid=True, judged=False, why=why)
        return as_unknown(self._dialogues.unlike.verdict({}), self._dialogues.unchecked, "scenario")


def _calm_until(recorded: Recorded, syncs: SlowSyncs) -> int:
    """Return when the first fault began that does more than to slow down disks, or a primary was
    last known to be the first of its shard."""
    times = [b.time for b, _ in recorded.events.faults() if b.what.number not in syncs.faults]
    first: dict[str, str] = {}
    for _, shard, node in terms_of_primaries(recorded):
        if node is not None and first.setdefault(shard, node) != node and not times:
            return 0  # nobody knows what had preceded that
    return min(times, default=recorded.ended_at)


def _prompt_until(recorded: Recorded, syncs: SlowSyncs) -> int:
    """Return until when all messages came soon: in a simulation with the usual network, while
    faults did no more than to slow down disks and to move slots."""
    record = recorded.record
    if record is None or not record.environment.simulated or record.spec.world is not None:
        return 0
    others = [
        began.time
        for began, _ in recorded.events.faults()
        if began.what.number not in syncs.faults and began.what.fault != "move-slots"
    ]
    first: dict[str, str | None] = {}
    terms = terms_of_primaries(recorded)
    # What made a primary go may have begun well before.
    changed = [time - 10**9 for time, shard, node in terms if first.setdefault(shard, node) != node]
    return min(others + changed, default=recorded.ended_at)


class _Run(NamedTuple):
    """What the dialogues of a run have in common. `syncs`: if what is shown must be durable.
    `calm_until`, `prompt_until`: in ns. `spare_ms`: see `Circumstances`. `closes`: see
    `ExplainedDialogues`."""

    flushes: Flushes
    syncs: SlowSyncs | None
    calm_until: int
    spare_ms: int
    prompt_until: int
    closes: bool


class _Dialogue:
    """One that was answered. `answered`: its steps that were, by the time of that.
    `is_excused`: it holds only if the keys of unexplained writes are not checked afterwards."""

    def __init__(self, model: Any, pair: Pair, run: _Run) -> None:
        assert pair.done is not None
        self._model = model
        self._pair = pair
        self._syncs, self._spare_ms = run.syncs, run.spare_ms
        self._steps, self._transcript = steps_of(pair.invoke.value), transcript_of(pair.value)
        self._began = pair.done.time - self._transcript.took * 1000
        self._is_calm = pair.done.time < run.calm_until
        self._closes = run.closes
        self._tainting: list[tuple[int, Any]] = []
        self.is_excused = False
        self._lag_us = None
        if run.syncs is not None and pair.done.time < run.prompt_until:
            self._lag_us = LAG_US + 2 * SYNCS * run.syncs.longest // 1000
        self._flushes = run.flushes.beside(pair, self._transcript)
        self._heard = {at: its for at, its in enumerate(self._transcript.heard) if its is not None}
        times = {at: its.answered for at, its in self._heard.items() if its.answered is not None}
        self.answered = sorted(times, key=lambda at: (times[at], at))

    def judge(self, findings: Findings, unlike: Findings) -> bool:
        """Add the first reply that no order explains, if there is one, and those that were left
        out. Return whether a write was answered. Raises `TooHard`."""
        if self._closes and self._transcript.outlived is not None:
            self._report(findings, OUTLIVED, self._transcript.outlived)
        try:
            search = self._search(len(self.answered))
        except Impossible as e:
            self._report(findings, WRONG, e.step, required=e.expected)
            return False
        holds, unlike_steps = search.succeeds(), search.unlike
        if not holds and search.unexplained_writes:
            self._tainting = list(search.unexplained_writes)
            search = self._search(len(self.answered))
            holds = self.is_excused = search.succeeds()
            self._tainting = list(search.unexplained_writes)
            unlike_steps = unlike_steps | search.unlike
        if not holds:
            self._explain(findings)
        for at in unlike_steps:
            self._report(unlike, UNLIKE, at)
        return search.wrote

    def _explain(self, findings: Findings) -> None:
        count = len(self.answered)
        enough = bisect_left(range(count), True, key=lambda n: not self._search(n).succeeds())
        at, at_any_time = self.answered[enough - 1], self._search(enough, timed=False)
        if at_any_time.succeeds():
            self._report_early(findings, at)
            return
        expected = list(at_any_time.expected.get(at, ()))[-2:]
        words = [e if isinstance(e, str) else self._expected(at, *e) for e in expected]
        self._report(findings, WRONG, at, required=None, expected=words)

    def _search(self, replies: int, *, timed: bool = True) -> Search:
        """Return the search that knows of the first so many replies. Raises `Impossible`."""
        heard, transcript = list(self._transcript.heard), self._transcript
        for at in self.answered[replies:]:
            heard[at] = Heard(self._heard[at].sent)
        circumstances = Circumstances(
            transcript.began_ms,
            self._durable if timed else int,
            self._is_calm,
            transcript.several,
            self._spare_ms,
            self._lag_us,
        )
        lines = list(actions_of(self._steps, heard).values())
        return Search(self._model, lines, self._flushes, circumstances, self._tainting)

    def _durable(self, sent: int) -> int:
        if self._syncs is None:
            return sent
        return max(sent, (self._syncs.durable(self._time(sent - 1)) - self._began) // 1000 - 1)

    def _time(self, us: int) -> int:
        """Return a time of the dialogue as one of the history."""
        return self._began + us * 1000

    # --- in words

    def _expected(self, at: int, words: Any, reply: Any) -> str:
        is_alone = self._said(at) == told(words)
        return shown(reply) if is_alone else f"{shown(reply)} for {told(words)}"

    def _report_early(self, findings: Findings, at: int) -> None:
        answered = self._heard[at].answered or 0
        least_ms = max(self._durable(its.sent) - its.sent for its in self._heard.values()) / 1000
        open_ones = [
            (self._said(other), (answered - its.sent) / 1000)
            for other, its in self._heard.items()
            if its.sent <= answered < self._durable(its.sent) and self._may_write(other)
        ]
        self._report(findings, EARLY, at, writes=open_ones[-2:], sync_ms=least_ms)

    def _may_write(self, at: int) -> bool:
        commands = () if self._steps[at].name == HANG_UP else self._steps[at].commands
        return any(w[0] in FLUSHES or not self._model.reads("read", (w,)) for w in commands)

    def _said(self, at: int) -> str:
        step = self._steps[at]
        commands = ", ".join(map(told, step.commands))
        return f"a script of {commands}" if step.script else commands

    def _reply(self, at: int) -> str:
        reply = self._heard[at].reply
        return ", ".join(map(shown, reply["of"])) if isinstance(reply, dict) else shown(reply)

    def _report(self, findings: Findings, type: ViolationType, at: int, **fields: Any) -> None:
        """Add a violation, with the steps until its reply."""
        nodes, answered = self._transcript.nodes, self._heard[at].answered or 0
        rows = [
            Row(
                begin_s=self._time(its.sent) / 1e9,
                end_s=None if its.answered is None else self._time(its.answered) / 1e9,
                who=f"connection {self._steps[other].line} to {nodes[self._steps[other].line]}",
                what=self._said(other),
                outcome=UNKNOWN if its.answered is None else self._reply(other),
            )
            for other, its in self._heard.items()
            if its.sent <= answered
        ]
        findings.report(
            type, [(self._pair, f"dialogue {self._pair.value[0]}")], more=rows,
            nodes=[nodes[self._steps[at].line]], time=self._time(answered),
            command=self._said(at), reply=self._reply(at), **fields,
        )  # fmt: skip
