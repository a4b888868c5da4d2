"""The state of one differential run: its shards, its scratch servers and its findings."""

import asyncio
import math
from collections import Counter
from pathlib import Path
from typing import Final

from harness.errors import UsageError
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.plugins.fuzzers.differential.actions import last_write, name_of, script_of
from harness.plugins.fuzzers.differential.aging import unexpired_copies
from harness.plugins.fuzzers.differential.binaries import Binaries
from harness.plugins.fuzzers.differential.checker import NODE_FILES, SCRATCH_COMPARISONS
from harness.plugins.fuzzers.differential.connection import Interrupted, NoReply, Rejected
from harness.plugins.fuzzers.differential.events import REPLIES, RoundsCompared
from harness.plugins.fuzzers.differential.reloading import allowed_copies
from harness.plugins.fuzzers.differential.rounds import EVENT_NAMES, Source
from harness.plugins.fuzzers.differential.scratch_rounds import SCHEDULE, ScratchRounds
from harness.plugins.fuzzers.differential.scratch_servers import (
    PeerNotStarted,
    ScratchServers,
    why_no_scratch_servers,
)
from harness.plugins.fuzzers.differential.shard_rounds import ShardRounds
from harness.plugins.fuzzers.differential.sweep import Found, Sweep
from harness.plugins.fuzzers.differential.sweep_plan import Part
from harness.plugins.fuzzers.differential.triage import Observation, Triage
from harness.plugins.fuzzers.differential.trials import Trials
from harness.random_streams import stream
from harness.running.context import RunContext
from harness.topology import Shard

# With faults, the scratch servers rest this many times as long as they work, because a run without
# faults tests them just as well.
REST_UNDER_FAULTS: Final = 5
FINAL_SHRINK_S: Final = 20.0
FINAL_TIMEOUT_S: Final = 40.0
MIN_AGING_RUN_S: Final = 5.0  # a shorter run has no time to wait until copied values expire
IDLE_S: Final = 0.05
MAX_SWEEP_INTERRUPTIONS: Final = 5  # each may have taken several timeouts


class Session:
    """Runs rounds on the scratch servers in the background, and records the results at the end."""

    def __init__(self, run: RunContext, source: Source, *, cluster: bool) -> None:
        self.run, self._source, self._cluster = run, source, cluster
        self._triage = Triage(source)
        self._shards: dict[str, ShardRounds] = {}
        self._omitted: dict[str, str] = {}
        self._refused_settings: set[str] = set()
        self._problems: dict[str, str] = {}
        self._task: asyncio.Task[None] | None = None
        self._binaries: Binaries | None = None
        self._sweep: Sweep | None = None
        self._is_sweeping = False
        self._is_finishing = self._is_recorded = False
        run.undo.callback(self.record)  # an interrupted run retains its findings

    def rounds_on(self, shard: Shard) -> ShardRounds:
        if shard.name not in self._shards:
            rng = stream(self.run.spec.seed, f"differential/{shard.name}")
            rounds = ShardRounds(self.run, self._source, self._triage, rng, cluster=self._cluster)
            self._shards[shard.name] = rounds
            self.run.undo.callback(rounds.close)
        return self._shards[shard.name]

    async def start(self, peer: Path | None = None, part: Part | None = None) -> None:
        """Start the scratch servers and their rounds. `peer` is a second binary to compare."""
        run = self.run
        if (why := why_no_scratch_servers(run)) is not None:
            if peer is not None:
                raise UsageError(f"--workload-option compare-with: {why}")
            self._omitted = dict.fromkeys(SCRATCH_COMPARISONS, why)
            return
        servers, prefix = ScratchServers(run, peer), run.parts.prefix.encode()
        run.undo.push_async_callback(servers.close)
        trials = Trials(servers, self._source.versions[0], prefix, run.spec.answers_as)
        if trials.binaries is not None:
            self._binaries = trials.binaries
            run.undo.callback(trials.binaries.close)
        try:
            await trials.probe()
        except PeerNotStarted as e:
            raise UsageError(
                f"--workload-option compare-with: {peer} must be a Redis-compatible server "
                f"that accepts --bind, --port and --dir ({str(e).strip(': ')})"
            ) from e
        except Interrupted as e:
            self._note_problem(e)
            return
        self._omitted, self._refused_settings = trials.omitted, servers.refused_settings
        rng = stream(run.spec.seed, "differential/scratch")
        rounds = ScratchRounds(trials, self._source, rng, prefix)
        if part is not None:
            order = stream(run.spec.seed, "differential/sweep")
            self._sweep = Sweep(trials, self._source, order, part, self._add_swept)
            self._is_sweeping = True
        self._task = asyncio.create_task(self._fuzz(trials, rounds))
        run.undo.push_async_callback(self._stop)

    def _add_swept(self, found: Found) -> None:
        mismatch, actions, origin = found
        self._triage.add(Observation(mismatch, actions, self.run.now(), origin=origin))

    async def _run_sweep(self, trials: Trials, sweep: Sweep) -> None:
        now = asyncio.get_running_loop().time
        end, interruptions = now() + sweep.part.time_s, 0
        while now() < end and interruptions < MAX_SWEEP_INTERRUPTIONS:
            try:
                if self._triage.pending:
                    await self._triage.shrink_next(trials)
                elif sweep.is_finished:
                    break
                else:
                    await sweep.run_next()
            except Interrupted as e:
                interruptions += 1
                self._note_problem(e)
        sweep.report_unexplained()
        self._is_sweeping = False

    async def _await_sweep(self) -> None:
        shown = None
        while self._is_sweeping and self._sweep and self._task and not self._task.done():
            done = self._sweep.coverage()
            share = 10 * (done.tried + done.skipped) // max(1, done.planned) * 10
            if share != shown:
                self.run.begin("read-again", f"finishing the sweep of all commands ({share}%)")
            shown = share
            await asyncio.sleep(IDLE_S)

    async def _fuzz(self, trials: Trials, rounds: ScratchRounds) -> None:
        now = asyncio.get_running_loop().time
        end, resume = now() + self.run.spec.time_limit_s, 0.0
        if not self.run.faults and self.run.spec.time_limit_s >= MIN_AGING_RUN_S:
            await self._age_copies(trials)
        if self._sweep is not None:
            await self._run_sweep(trials, self._sweep)
            if trials.binaries is not None and self._sweep.is_finished:
                # The sweep may outlast the time limit, but some differences need longer sequences.
                end = max(end, now() + min(self.run.spec.time_limit_s, FINAL_SHRINK_S) / 2)
        latest_end = end + FINAL_SHRINK_S / 2
        while now() < self._triage.deadline:
            began = now()
            if self._triage.pending:
                try:
                    await self._triage.shrink_next(trials)
                except NoReply as e:
                    await self._diagnose(trials, e)
                if not self.run.faults:  # or shallow bugs would leave no time for the others
                    end = min(end + now() - began, latest_end)
            elif rounds.started < len(SCHEDULE) or resume <= now() < end:
                try:
                    found = await trials.guarded(rounds.run_next())
                    # Wrong replies are independent; other mismatches may follow from the first.
                    for each in [m for m in found if m.comparison == REPLIES] or found[:1]:
                        self._triage.add(
                            Observation(each, trials.actions_until(each), self.run.now())
                        )
                except NoReply as e:
                    await self._diagnose(trials, e)
                    end += now() - began  # the timeouts may outlast the whole time limit
                    latest_end += now() - began
                except Interrupted as e:
                    self._note_problem(e)
                rest = REST_UNDER_FAULTS if self.run.faults else 0
                resume = now() + (now() - began) * rest
            elif self._is_finishing:
                return
            else:
                await asyncio.sleep(IDLE_S)

    async def _age_copies(self, trials: Trials) -> None:
        async def age() -> list[Mismatch]:
            await trials.reset()
            copies, at = allowed_copies(self._source.missing), self.run.now()
            for found in await unexpired_copies(trials.primary, copies, trials.prefix, at):
                self._triage.store(found)
            return []

        try:
            for crash in await trials.guarded(age()):
                self._triage.store(MismatchFound(mismatch=crash, at=self.run.now()))
        except Interrupted as e:
            self._note_problem(e)

    async def _diagnose(self, trials: Trials, error: NoReply) -> None:
        """Name and avoid the command that a server hangs on. A timeout proves no violation."""
        self._note_problem(error)
        if (action := await trials.unanswered()) and (command := last_write([action])):
            self._source.avoided.add(name_of(command))
            self._note_problem(f"{error}, twice, after {'; '.join(script_of([action])):.300}")

    def _note_problem(self, error: Interrupted | str) -> None:
        self._problems |= dict.fromkeys(SCRATCH_COMPARISONS, f"on the scratch servers: {error}")

    async def _stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def finish(self) -> None:
        """Compare the healed nodes, and shrink the remaining mismatches."""
        for shard in self.run.target.topology().shards:
            rounds = self.rounds_on(shard)
            if why := await rounds.compare_healed(shard):
                self._problems["replica"] = f"after the faults were healed: {why}"
                self._omitted[NODE_FILES] = "a reload could hide the divergence of a replica"
            else:
                await self._compare_files(shard)
            await rounds.clear(shard, is_compared=not why)
        await self._await_sweep()
        self._is_finishing = True
        if self._task is not None:
            self._triage.deadline = asyncio.get_running_loop().time() + FINAL_SHRINK_S
            await asyncio.wait([self._task], timeout=FINAL_TIMEOUT_S)
            await self._stop()
            if not self._task.cancelled():
                self._task.result()

    async def _compare_files(self, shard: Shard) -> None:
        try:
            await self.rounds_on(shard).compare_files(shard)
        except Rejected as e:
            self._omitted[NODE_FILES] = f"{e!s:.100}"
        except Interrupted as e:
            self._problems[NODE_FILES] = f"while the healed nodes reloaded their files: {e}"

    def record(self) -> None:
        """Write the findings and the totals to the history, once."""
        if self._is_recorded:
            return
        self._is_recorded = True
        if not any(each.replicas for each in self.run.target.topology().shards):
            self._omitted |= {"replica": self._omitted["reads"]} if "reads" in self._omitted else {}
        source, findings = self._source, self._triage.findings()
        is_unlimited = self._sweep is not None and self._sweep.part.time_s == math.inf
        totals = RoundsCompared(
            commands=source.commands,
            compared=dict(+source.compared),
            replicas=dict(sum((each.compared for each in self._shards.values()), Counter[str]())),
            known=dict(sum(source.known.values(), source.avoided_bugs)),
            occurred={name: dict(bugs) for name, bugs in source.known.items() if bugs},
            avoided_bugs=dict(source.avoided_bugs),
            not_compared=sorted(source.not_compared),
            avoided=sorted({*source.avoided, *(EVENT_NAMES[e] for e in source.avoided_events)}),
            repeated=dict(self._triage.repeated),
            discarded=sum(each.discarded for each in self._shards.values()),
            not_generated=sorted(source.grammar.omitted),
            omitted=self._omitted,
            problems=source.unverified | self._problems,
            sweep=self._sweep.coverage() if self._sweep else None,
            requires_sweep=source.has_peer and is_unlimited,
            refused_settings=sorted(self._refused_settings),
        )
        if self._binaries is not None:
            totals = self._binaries.added_to(totals)
        self.run.recorder.interrupt(self.run.now())
        for found in findings:
            self.run.recorder.note(found, self.run.now())
        if self._is_finishing:
            self.run.recorder.note(totals, self.run.now())
