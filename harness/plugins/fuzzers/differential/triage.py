"""Turns observed mismatches into findings: replays, shrinks and deduplicates them."""

import asyncio
import math
from collections import Counter, deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.plugins.fuzzers.differential.actions import Action, last_write, name_of, script_of
from harness.plugins.fuzzers.differential.connection import Interrupted, NoReply, reply_timeout
from harness.plugins.fuzzers.differential.events import (
    STALLED_REPLY,
    depends_on_command,
    signature_of,
)
from harness.plugins.fuzzers.differential.reloading import RELOADS, WAIT
from harness.plugins.fuzzers.differential.reply_rules import has_shortest_ttl
from harness.plugins.fuzzers.differential.rounds import (
    EVENT_NAMES,
    IN_MULTI,
    PAUSES,
    REWRITE,
    Source,
)
from harness.plugins.fuzzers.differential.shrinking import Shrinker, concerning
from harness.plugins.fuzzers.differential.trials import Trials
from harness.redis.resp import Command

CONFIRMATIONS: Final = 4  # replays before a mismatch counts as not reproducible
TRIALS: Final = 10  # replays that measure how often a shrunk script reproduces
SHRINK_S: Final = 15.0  # for one mismatch
MEASURE_S: Final = 10.0  # for the replays of a shrunk script, beyond `Triage.deadline`
STALL_S: Final = 0.2  # the timeout while a stalled reply is shrunk
MAX_PER_SIGNATURE: Final = 4
MAX_FORMS: Final = 2  # of a command with one kind of mismatch, before all its forms are avoided
MAX_SCRIPT_ACTIONS: Final = 100
MAX_NEARLY_MINIMAL: Final = 20  # actions; a longer, unfinished script may end in any command
REQUIRED_TOKENS: Final = (b"GROUP", b"STREAMS", b"FIELDS")
# Stands for a lost connection to one of the run's nodes. Only a replay can make it a finding.
SUSPECTED_CRASH: Final = Mismatch(comparison="crash", aspect="", failure=True)


class Observation(NamedTuple):
    """A mismatch with the actions before it; see `MismatchFound`.

    Attributes:
        origin: The command under test, if it is known. Other commands' mismatches cannot hide it.
    """

    mismatch: Mismatch
    actions: Sequence[Action]
    at: int
    nodes: Sequence[str] = ()
    origin: str = ""


class Triage:
    """A queue of observations, and the findings that they became.

    Attributes:
        deadline: The event loop's time after which nothing is shrunk.
        repeated: The number of observations that resembled a finding, by comparison.
    """

    def __init__(self, source: Source) -> None:
        self.pending: deque[Observation] = deque()
        self.repeated: Counter[str] = Counter()
        self.deadline = math.inf
        self._source = source
        self._found: dict[object, MismatchFound] = {}
        self._forms: dict[object, set[str]] = {}
        self._seen: Counter[object] = Counter()

    def add(self, observed: Observation) -> None:
        mismatch = observed.mismatch
        kind = signature_of(mismatch), bool(observed.nodes), observed.origin
        self._seen[kind] += 1
        # A defect of a file format has one cause, whichever command wrote the data. The
        # signature of a wrong reply already names its command.
        limit = MAX_PER_SIGNATURE if depends_on_command(mismatch) and not mismatch.reference else 1
        if self._seen[kind] <= (1 if mismatch == SUSPECTED_CRASH else limit):
            self.pending.append(observed)
        elif mismatch != SUSPECTED_CRASH:
            self.repeated[mismatch.comparison] += 1

    def findings(self) -> list[MismatchFound]:
        """Return all findings, those with a reproduction first."""
        while self.pending:
            self._store_unshrunk(self.pending.popleft(), trials=0)
        found = self._found.values()
        shrunk = {signature_of(each.mismatch) for each in found if each.reproduced}
        return [each for each in found if each.reproduced] + [
            each
            for each in found
            if signature_of(each.mismatch) not in shrunk or _needs_faults(each)
        ]

    async def shrink_next(self, trials: Trials) -> None:
        """Process the oldest observation. It stays in the queue if this call is cancelled.

        Raises `NoReply` if a suspected crash turns out to be a hang.
        """
        observed, now = self.pending[0], asyncio.get_running_loop().time
        replays, actions = _Replays(trials, observed.mismatch), observed.actions
        for attempt in range(CONFIRMATIONS):
            if await replays.fails(actions):
                replays.attempts = attempt + 1
                break
            if replays.timeout is not None and observed.mismatch == SUSPECTED_CRASH:
                self.pending.popleft()
                raise replays.timeout
        else:
            self._store_unshrunk(self.pending.popleft(), CONFIRMATIONS)
            return
        key = replays.mismatch.key.encode("latin-1")
        # Each crash costs a restart, so find the fatal command directly.
        ends_round = replays.mismatch.comparison in ("crash", "protocol")
        if ends_round and await replays.fails(actions, pipelined=False):
            actions = [*trials.actions]
            key = next((a for a in last_write(actions[-1:]) or () if trials.prefix in a), b"")
        end = now() + SHRINK_S
        shrinker = Shrinker(replays.fails, lambda: now() < min(end, self.deadline))
        actions = await shrinker.shrink(actions, key)
        is_finished = now() < min(end, self.deadline)
        shows_cause = ends_round or is_finished or len(actions) <= MAX_NEARLY_MINIMAL
        await self._store_shrunk(observed, actions, replays, shows_cause)
        self.pending.popleft()

    async def _measure(
        self, replays: _Replays, actions: Sequence[Action], *, pipelined: bool
    ) -> tuple[int, int]:
        """Return the numbers of failing replays and of all replays.

        A crash takes seconds to replay, so stop before the end of the run discards the script.
        """
        now = asyncio.get_running_loop().time
        results = [await replays.fails(actions, pipelined=pipelined)]
        while len(results) < TRIALS and now() < self.deadline + MEASURE_S:
            results.append(await replays.fails(actions, pipelined=pipelined))
        return sum(results), len(results)

    async def _store_shrunk(
        self, observed: Observation, actions: Sequence[Action], replays: _Replays, shows_cause: bool
    ) -> None:
        shown = _with_pauses(actions) if observed.mismatch.reference else actions
        script, replays.attempts = list(script_of(shown)), 1
        reproduced, trials = await self._measure(replays, actions, pipelined=False)
        if reproduced < max(1, trials - 1):
            at_once, trials_at_once = await self._measure(replays, actions, pipelined=True)
            if at_once > reproduced:
                script.insert(0, "# send these commands at once, as with redis-cli --pipe")
                reproduced, trials = at_once, trials_at_once
        if reproduced and replays.mismatch.aspect == STALLED_REPLY:
            replays.stall_s = None  # the short timeout may have selected a command that is slow
            reproduced *= await replays.fails(actions)
        if not reproduced:
            self._store_unshrunk(observed, trials)
            return
        suspects = actions if shows_cause else ()
        if not shows_cause:
            script.insert(0, "# not minimal, because shrinking ran out of time")
        mismatch, command = replays.mismatch, last_write(suspects)
        if mismatch.comparison in RELOADS:
            if REWRITE in actions:
                script.append(f"{WAIT}, and any short TTL has ended")
            script += RELOADS[mismatch.comparison].script
        if mismatch.comparison.startswith("aof"):
            script.insert(0, "# on a server with appendonly yes")
        name = name_of(command) if command else ""
        event = trigger = next((text for each, text in EVENT_NAMES.items() if each in suspects), "")
        if event and command and await replays.fails_in_rdb(actions):
            event = trigger = ""  # the event only made a server load a snapshot
        # Avoiding an event hides all its other bugs, so prefer an option that the script needs.
        blames_command = command and (not event or _options(command))
        if command and blames_command and (depends_on_command(mismatch) or mismatch.failure):
            trigger = self._trigger(mismatch, command, actions)
        if mismatch.reference:
            trigger = ""  # a round continues after a wrong reply, and may find further bugs
        self._source.avoid(trigger)
        self.store(
            MismatchFound(
                mismatch=mismatch,
                at=observed.at,
                script=script,
                last_write=name,
                trials=trials,
                reproduced=reproduced,
                event=event,
                trigger=trigger,
            )
        )

    def _trigger(self, mismatch: Mismatch, command: Command, actions: Sequence[Action]) -> str:
        """Return the narrowest form of a shrunk script's last command that is worth avoiding."""
        name = name_of(command)
        # An option that survived shrinking is needed, so the command may be safe without it.
        options = _options(command)
        if any({(b"MULTI",), command} <= {*each.commands} for each in actions):
            options.append(IN_MULTI)
        form = " ".join([name, *options[-1:]])
        # Only the forms of one bug count, or a few bugs of XADD would end all tests of streams.
        forms = self._forms.setdefault((signature_of(mismatch), name), set())
        forms.add(form)
        return name if len(forms) > MAX_FORMS else form

    def _store_unshrunk(self, observed: Observation, trials: int) -> None:
        mismatch, actions, at, nodes, _ = observed
        if mismatch == SUSPECTED_CRASH:
            return
        if mismatch.aspect == STALLED_REPLY:  # a single timeout proves nothing
            why = f"a scratch server sent {mismatch.actual}, which no replay confirmed"
            self._source.unverified.setdefault(mismatch.comparison, why)
            return
        if mismatch.key:
            key = mismatch.key.encode("latin-1")
            actions = concerning(actions, key) or actions
            if len(actions) > MAX_SCRIPT_ACTIONS:  # settings and pauses would displace the writes
                actions = [a for a in actions if any(key in c for c in a.commands)] or actions
        script = list(script_of(actions[-MAX_SCRIPT_ACTIONS:]))
        self.store(
            MismatchFound(mismatch=mismatch, at=at, nodes=list(nodes), script=script, trials=trials)
        )

    def store(self, found: MismatchFound) -> None:
        """Add a finding that needs no further replay."""
        identity = signature_of(found.mismatch), found.last_write, bool(found.nodes)
        if self._found.setdefault(identity, found) is not found:
            self.repeated[found.mismatch.comparison] += 1


def _with_pauses(actions: Sequence[Action]) -> list[Action]:
    """Add the pauses that a comparison of replies makes by itself, but redis-cli would not."""
    result: list[Action] = []
    for each in actions:
        if result and each not in PAUSES and any(map(has_shortest_ttl, result[-1].commands[-1:])):
            result.append(PAUSES[0])
        result.append(each)
    return result


def _options(command: Command) -> list[str]:
    arguments = [a for a in command[len(name_of(command).split()) :] if a not in REQUIRED_TOKENS]
    return [a.decode() for a in arguments if len(a) > 1 and a.isalpha() and a.isupper()]


def _needs_faults(found: MismatchFound) -> bool:
    """Return whether the run's nodes had a mismatch that no replay without faults had."""
    return bool(found.nodes and found.trials)


class _Replays:
    """Tests candidates for one kind of mismatch.

    Attributes:
        mismatch: The latest occurrence.
        attempts: The number of replays after which a candidate counts as passing.
        timeout: The latest timeout of a replay.
        stall_s: The timeout of a replay for a stalled reply; None for the usual timeout.
    """

    def __init__(self, trials: Trials, mismatch: Mismatch) -> None:
        self._trials, self.mismatch, self.attempts = trials, mismatch, 1
        self.timeout: NoReply | None = None
        self.stall_s: float | None = STALL_S

    async def fails_in_rdb(self, actions: Sequence[Action]) -> bool:
        """Return whether reloading an RDB causes the same mismatch without any server event."""
        if "rdb" in self._trials.omitted:
            return False
        control = _Replays(self._trials, replace(self.mismatch, comparison="rdb"))
        return await control.fails([each for each in actions if each not in EVENT_NAMES])

    async def fails(self, actions: Sequence[Action], *, pipelined: bool = True) -> bool:
        wanted = self.mismatch
        for _ in range(self.attempts):
            try:
                replay = self._trials.replay(actions, wanted.comparison, pipelined=pipelined)
                with reply_timeout(self.stall_s if wanted.aspect == STALLED_REPLY else None):
                    found = await self._trials.guarded(replay)
            except Interrupted as e:
                self.timeout = e if isinstance(e, NoReply) else self.timeout
                continue
            for each in found:
                if signature_of(each) == signature_of(wanted) or (
                    wanted == SUSPECTED_CRASH and each.failure
                ):
                    self.mismatch = each
                    return True
        return False
