"""Executes actions and comparisons on the scratch servers, for new rounds and for replays."""

import asyncio
from collections.abc import Awaitable, Sequence
from itertools import groupby
from typing import Final

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import (
    CONTROL,
    LOCAL_WRITE,
    QUIET,
    RESTART,
    Action,
    commands_of,
    moved_to,
)
from harness.plugins.fuzzers.differential.binaries import Binaries
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome, Excuses, QuietPoint
from harness.plugins.fuzzers.differential.connection import (
    BadFraming,
    Interrupted,
    NoReply,
    Rejected,
)
from harness.plugins.fuzzers.differential.continuation import compare_continued
from harness.plugins.fuzzers.differential.events import CONTINUED, REPLIES, STALLED_REPLY
from harness.plugins.fuzzers.differential.node import Node, Observer
from harness.plugins.fuzzers.differential.reloading import (
    RELOADS,
    LoadFailed,
    await_children,
    reload,
)
from harness.plugins.fuzzers.differential.replies import ReplyTotals, compare_replies
from harness.plugins.fuzzers.differential.rounds import DISCONNECT, FULL_RESYNC, RESET
from harness.plugins.fuzzers.differential.scratch_servers import TIMEOUT_S, ScratchServers
from harness.plugins.fuzzers.differential.signals import check_blocked, missed_signals
from harness.redis.probes.state import ServerState
from harness.redis.version import Version

CATCH_UP_SLICE_S: Final = 0.05
CRASH_POLL_S: Final = 0.25
# A server runs its due timers between two replies, so load cannot shorten this wait.
EXPIRY_POLLS, EXPIRY_POLL_S = 300, 0.01
TYPING_PAUSE_S: Final = 0.002


class Trials:
    """Drives the scratch servers. Its methods raise `Interrupted`.

    Attributes:
        actions: The actions since the last `reset`.
        binaries: The comparison with a second binary, which replaces the model.
        omitted: Why the server does not support a comparison, by comparison.
    """

    def __init__(
        self, servers: ScratchServers, version: str, prefix: bytes, answers_as: str | None = None
    ) -> None:
        self.servers, self.primary = servers, servers.primary
        self.actions: list[Action] = []
        self.omitted: dict[str, str] = {}
        self._version, self.prefix = version, prefix
        self._modelled = (answers_as or version).replace("-", " ")
        self.binaries = Binaries(servers.pair) if servers.second_binary else None
        self._causes: dict[Mismatch, list[Action]] = {}
        self._defaults: dict[str, str] = {}
        self._is_running = False
        self._loading: str | None = None  # the comparison that a crash would belong to

    async def probe(self) -> None:
        """Start the servers, and find out which comparisons they support."""
        state = await self._reset_to_one_key()
        has_aof = (await self.primary.info("persistence")).get("aof_enabled") == "1"
        if isinstance(reply := await self.primary.admin.call("DUMP", self.prefix), Exception):
            self.omitted["restore"] = f"DUMP returned: {reply}"
        for comparison in (*RELOADS, "signals"):
            try:
                if comparison == "signals":
                    await missed_signals(self.primary, (), self.prefix, self._version)
                elif comparison.startswith("aof") and not has_aof:
                    self.omitted[comparison] = "the server has no AOF"
                else:
                    await reload(self.primary, comparison, state)
            except (LoadFailed, Interrupted) as e:
                # RESTORE of a plain string fails only if the server lacks the command or an option.
                lacks_restore = comparison == "restore" and isinstance(e, LoadFailed)
                if isinstance(e, Rejected) or lacks_restore:
                    self.omitted[comparison] = f"{e!s:.100}"
                else:  # the rounds report a crash, a timeout or an unloadable file that recurs
                    self._is_running = False
                    state = await self._reset_to_one_key()
        if self.binaries is not None:
            await self.binaries.start()
        elif not Version.parse(self._modelled).since((6, 2), (0, 0)):
            self.omitted[REPLIES] = "there is no model of this server; choose one with --answers-as"
        if "rdb" in self.omitted and "restore" in self.omitted:
            self.omitted[CONTINUED] = self.omitted["rdb"]
        if self.servers.replica is None:
            self.omitted["reads"] = "the server rejects REPLICAOF"
        if isinstance(await self.primary.admin.call("CLIENT", "UNBLOCK", 2**40), Exception):
            self.omitted["blocked"] = "the server lacks CLIENT UNBLOCK"

    async def _reset_to_one_key(self) -> ServerState:
        await self.reset()
        await self.primary.writer.call("SET", self.prefix, "1")
        return await self.primary.state()

    async def reset(self) -> None:
        """Restore empty servers with their initial configuration."""
        if not self._is_running:
            await self._restart()
        names = {"aof-use-rdb-preamble", "notify-keyspace-events"}
        names |= {c[2].decode() for a in self.actions for c in a.commands if c[0] == b"CONFIG"}
        undo = [("CONFIG", "SET", n, self._defaults[n]) for n in names if n in self._defaults]
        self._loading = None
        await self.primary.writer.calls(*undo, *RESET)
        if (replica := self.servers.replica) is not None:
            await replica.writer.calls(*undo)
            await self._quiet_point()
            await replica.increase("unexpected_error_replies")
            await self._resynchronizations()
        self.actions = []  # only now, because they may have caused a crash during the reset

    async def _restart(self) -> None:
        if self.binaries is not None:
            self.binaries.close()
        await self.servers.restart()
        await await_children(self.primary)
        await self.servers.replicate()
        if isinstance(pairs := await self.primary.admin.call("CONFIG", "GET", "*"), list):
            self._defaults = dict(zip(pairs[::2], pairs[1::2], strict=True))
        self._is_running = True

    async def truncate_aof(self) -> None:
        """Drop earlier rounds from the AOF, or a failure to load it would blame the wrong round."""
        await await_children(self.primary)
        await self.primary.admin.call("BGREWRITEAOF")
        await await_children(self.primary)

    async def guarded(self, trial: Awaitable[list[Mismatch]]) -> list[Mismatch]:
        """Await a trial, and turn a crash or a rejected file into a mismatch."""
        task = asyncio.ensure_future(trial)
        try:
            while not task.done():
                await asyncio.wait([task], timeout=CRASH_POLL_S)
                if task.done() and task.result():
                    break
                # Also after a completed trial, because a forked child's crash interrupts nothing.
                if self._is_running and self.servers.logged_crash():
                    raise Interrupted("a server crashed")
            return task.result()
        except BadFraming as e:
            self._is_running &= e.aspect != STALLED_REPLY  # the command may still be running
            self.primary.close()
            kind = REPLIES if self._loading == REPLIES else "protocol"
            return [Mismatch(comparison=kind, failure=True, aspect=e.aspect, actual=str(e))]
        except (Interrupted, LoadFailed) as e:
            was_running, self._is_running = self._is_running, False
            if isinstance(e, LoadFailed):
                cause, quote = "data rejected", str(e)
            elif was_running and (crash := await self.servers.crash()):
                cause, quote = crash
            else:
                await self.servers.stop()  # a server that hangs may spin until the next round
                raise
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        comparison = self._loading or "crash"
        return [Mismatch(comparison=comparison, failure=True, aspect=cause, actual=quote)]

    async def execute(
        self, batch: Sequence[Action], observe: Observer | None = None
    ) -> ComparisonOutcome:
        """Execute a batch, and check that its blocked clients were served."""
        await self._send(batch, observe)
        self.actions.append(QUIET)
        await check_blocked(
            self.primary, self.actions, self._version, outcome := ComparisonOutcome()
        )
        return outcome

    async def _send(self, actions: Sequence[Action], observe: Observer | None = None) -> None:
        self.actions += actions
        for event, group in groupby(actions, lambda a: a if a in (RESTART, LOCAL_WRITE) else None):
            if event is None:
                await self.primary.execute(list(group), self.servers.replica, observe)
            elif self.servers.replica is not None:
                await self._quiet_point()
                if event == RESTART:
                    await self.servers.restart_replica()
                else:
                    await self._write_locally(self.servers.replica)

    async def _write_locally(self, replica: Node) -> None:
        """Write a key that the replica must expire itself. The next comparison finds a leak."""
        key, setting = self.prefix + b"local", "slave-read-only"
        if "no such key" not in str(await replica.admin.call("DEBUG", "OBJECT", key)):
            return  # no other command shows an expired key
        await replica.admin.calls(
            ("CONFIG", "SET", setting, "no"),
            ("SET", key, "1", "PX", "1"),
            ("CONFIG", "SET", setting, self._defaults.get(setting, "yes")),
        )
        for _ in range(EXPIRY_POLLS):
            if isinstance(await replica.admin.call("DEBUG", "OBJECT", key), Exception):
                return
            await asyncio.sleep(EXPIRY_POLL_S)

    async def execute_watched(self, actions: Sequence[Action]) -> tuple[ComparisonOutcome, int]:
        """Execute actions as `missed_signals` does."""
        self.actions += actions
        return await missed_signals(self.primary, actions, self.prefix, self._version)

    async def compare_replies(self, actions: Sequence[Action]) -> ReplyTotals:
        self.actions += actions
        if self.binaries is None:
            totals = await compare_replies(self.primary, self._modelled, actions)
            self._causes = {each: self.actions[:end] for each, end in totals.mismatches.items()}
            return totals
        self._causes = await (await self._running_binaries()).compare(actions)
        ends = {each: len(cause) for each, cause in self._causes.items()}
        compared = sum(each[0] not in CONTROL for each in commands_of(actions))
        return ReplyTotals(ends, compared)

    async def compare_cases(
        self, preamble: Sequence[Action], cases: Sequence[Sequence[Action]]
    ) -> dict[Mismatch, list[Action]]:
        return await (await self._running_binaries()).compare_cases(preamble, cases)

    async def _running_binaries(self) -> Binaries:
        assert self.binaries is not None
        if not self._is_running:
            await self._restart()
        self._loading = REPLIES  # only this comparison can replay a crash of the second binary
        return self.binaries

    def actions_until(self, mismatch: Mismatch) -> list[Action]:
        """Return the actions that led to a mismatch. A round continues after a wrong reply."""
        return self._causes.get(mismatch) or [*self.actions]

    async def compare_replica(self) -> ComparisonOutcome | None:
        if self.servers.replica is None:
            return None
        outcome = await (await self._quiet_point()).compare(self.servers.replica)
        if count := await self._resynchronizations():
            outcome.mismatches.append(
                Mismatch(comparison="replica", aspect="resyncs", expected="0", actual=str(count))
            )
        return outcome

    async def compare_reads(self, reads: Sequence[Action]) -> ComparisonOutcome | None:
        if self.servers.replica is None or not reads:
            return None
        self.actions += reads
        return await (await self._quiet_point()).compare_reads(self.servers.replica, reads)

    async def compare_reloaded(self, comparison: str) -> ComparisonOutcome:
        before = await self.primary.state()
        self._loading = comparison
        await reload(self.primary, comparison, before)
        excuses = Excuses([self._version], RELOADS[comparison].paths, self.actions)
        return excuses.compare(comparison, before, await self.primary.state())

    async def compare_continued(self, actions: Sequence[Action]) -> ComparisonOutcome | None:
        """Execute actions as `compare_continued` does, each time on empty servers."""

        async def reset() -> None:
            await self.reset()
            self.actions = [*actions]

        found = await compare_continued(self.primary, actions, reset)
        return None if found is None else ComparisonOutcome(found)

    async def _resynchronizations(self) -> int:
        """Count the new resynchronizations that no action explains."""
        full, partial = [await self.primary.increase(f"sync_{k}") for k in ("full", "partial_ok")]
        is_expected = any(each in self.actions for each in (DISCONNECT, FULL_RESYNC, RESTART))
        return 0 if is_expected else full + partial

    async def _quiet_point(self) -> QuietPoint:
        """Wait for the replica in slices, to notice its crash without a long timeout."""
        assert self.servers.replica is not None
        excuses = Excuses([self._version], ("replica", "rdb"), self.actions)
        for left in reversed(range(round(TIMEOUT_S / CATCH_UP_SLICE_S))):
            try:
                point = QuietPoint(self.primary, excuses, CATCH_UP_SLICE_S)
                await point.catch_up(self.servers.replica)
                break
            except Interrupted:
                if not left or self.servers.has_exited():
                    raise
        return QuietPoint(self.primary, excuses, TIMEOUT_S)

    async def replay(
        self, actions: Sequence[Action], comparison: str, *, pipelined: bool = True
    ) -> list[Mismatch]:
        """Execute recorded actions on empty servers, and perform one kind of comparison."""
        if comparison == REPLIES and self.binaries is not None:
            binaries = await self._running_binaries()
            self.actions = [*actions]
            return list(await binaries.compare(actions, is_replay=True))
        await self.reset()
        if comparison == "aof":
            await self.truncate_aof()
        if comparison == REPLIES:
            return list((await self.compare_replies(actions)).mismatches)
        if comparison == CONTINUED:
            return (await self.compare_continued(actions) or ComparisonOutcome()).mismatches
        if comparison == "signals":
            return (await self.execute_watched(await self._moved_to_now(actions)))[0].mismatches
        found = []
        for is_quiet, group in groupby(actions, lambda each: each == QUIET):
            if is_quiet:
                if self.servers.replica is not None:
                    await self._quiet_point()
                continue
            batch = await self._moved_to_now(list(group))
            while not pipelined and len(batch) > 1:
                await self._send([batch.pop(0)])
                await asyncio.sleep(TYPING_PAUSE_S)
            found += (await self.execute(batch)).mismatches
        if comparison in RELOADS:
            return (await self.compare_reloaded(comparison)).mismatches
        reads = [each for each in actions if each.where == "read"]
        for outcome in (await self.compare_replica(), await self.compare_reads(reads)):
            found += outcome.mismatches if outcome else []
        return found

    async def unanswered(self) -> Action | None:
        """Replay an interrupted round singly; return the action that times out again."""
        try:
            await self.guarded(self.replay([*self.actions], "replica", pipelined=False))
        except Interrupted as e:
            if isinstance(e, NoReply) and self.actions and self.actions[-1].commands:
                return self.actions[-1]
        return None

    async def _moved_to_now(self, actions: Sequence[Action]) -> list[Action]:
        now_ms = await self.primary.time_ms()
        return [moved_to(each, now_ms) if each.time_ms else each for each in actions]
