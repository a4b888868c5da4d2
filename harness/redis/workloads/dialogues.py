"""Run random command sequences that interleave several connections on a private set of keys.

Many faults of a server need two clients that do just the right thing at just the right time: one
watches a key that another one then renames; one reads what another one has written a millisecond
ago; one stays with a primary that was replaced. Independent clients do so by chance, and seldom.
Whoever has found such a fault shows it by a script. This workload draws such scripts
(`dialogue_drawing`), plays them (`dialogue_playing`), and has each judged by itself.

Two things disturb all dialogues, so only some in a row have them: FLUSHALL deletes what the audit
at the end is to compare, and a script with a loop may get the primary a long lease, so that none
is replaced for seconds.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import NANOS, Context, Delay, Generator, invocation
from harness.generators import Step as Next
from harness.history.dialogues import (
    ELSEWHERE,
    KEYS,
    MOVE,
    PAUSE,
    REFUSED,
    REPLICA,
    STRANGER,
    Heard,
    Step,
    Transcript,
    Words,
    steps_of,
    transcript_of,
)
from harness.history.operations import Op, Pair
from harness.redis.bindings import log_claims
from harness.redis.checkers.commands import error_in
from harness.redis.checkers.dialogue_actions import FLUSHES
from harness.redis.checkers.dialogues import LinearizableScenarios, UnexplainedScenarioReplies
from harness.redis.client import RedisConnection, WrongReply
from harness.redis.workloads.command_server import ask_server, model_of
from harness.redis.workloads.dialogue_generator import Author, Drawers, Features, drawers_of
from harness.redis.workloads.dialogue_player import LONGEST_S, Player
from harness.topology import slot_of
from harness.workloads.base import Workload, WorkloadOptions

EVERY_NS: Final = NANOS // 40  # at most: a dialogue has some thirty commands
# Of each so many dialogues, those that may have FLUSHALL, and loops.
PERIOD, FLUSHING, LOOPING = 800, range(15, 40), range(68, 92)
ROLE: Final = ["ROLE"]


class Conversations(msgspec.Struct, frozen=True):
    """Dialogues, each with a number of its own. `draw`: returns the steps of one, given that."""

    draw: Callable[[random.Random, int], Sequence[Step]]
    count: int = 0

    def next(self, ctx: Context, /) -> Next:
        steps = msgspec.json.encode(self.draw(random.Random(ctx.rng.getrandbits(64)), self.count))
        op = invocation(ctx, "dialogue", [self.count, msgspec.json.decode(steps)])
        return op, replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Dialogues(Workload):
    """Claim: one server could have given all replies of a dialogue, over all its connections; none
    shows a write before that could be durable."""

    name = "dialogues"
    minimum: Mapping[str, int] = {"dialogue": 10}
    least_timeout_s = LONGEST_S + 0.5

    def __init__(self, options: WorkloadOptions) -> None:
        if options.timeout_s is not None and options.timeout_s < self.least_timeout_s:
            raise UsageError(
                f"--workload dialogues requires a --timeout of at least {self.least_timeout_s:g} "
                f"s, because one command sequence can take {LONGEST_S:g} s"
            )
        if options.concern is not None:
            raise UsageError(
                "--workload dialogues does not support --write-concern; remove that option"
            )
        super().__init__(options)
        self._model = model_of(options.server)
        self._drawers: Mapping[str, Drawers] = {}
        self._ahead_ms = 0.0  # of the server's clock, from the event loop's
        self._is_fenced = "fenced" in options.promises

    async def prepare(self, connection: RedisConnection) -> None:
        """Read the server's version, its clock and the documentation of its commands."""
        server = await ask_server(connection, self.name)
        self._model, self._ahead_ms = server.model, server.ahead_ms
        self._drawers = drawers_of(server.model, server.commands)

    def notes(self) -> Sequence[str]:
        unjudged: Sequence[str] = self._model.unjudged
        return unjudged

    def generator(self) -> Generator:
        return Delay(Conversations(self._draw), EVERY_NS)

    def _draw(self, rng: random.Random, number: int) -> list[Step]:
        """Return a dialogue. Where replicas need not refuse, each line ends with ROLE."""
        features = Features(
            strangers=self._is_fenced,
            replicas="replica-prefixes" in self.options.promises,
            flushes=number % PERIOD in FLUSHING and self.options.owned and self._is_fenced,
            loops=number % PERIOD in LOOPING,
            moving=self.options.moving,
        )
        steps = Author(rng, self._model, self._drawers, features).draw()
        lines = dict.fromkeys(step.line for step in steps if step.line not in (PAUSE, MOVE))
        return steps if self._is_fenced else [*steps, *(Step(line, [ROLE]) for line in lines)]

    def claims(self) -> dict[str, Checker]:
        promises = self.options.promises
        explained = LinearizableScenarios(
            self._model, logged="log" in promises, closes="closes-when-down" in promises
        )
        return {
            "dialogues": explained,
            "unlike-the-model": UnexplainedScenarioReplies(explained),
            **log_claims(self, self.options),
        }

    def keys_of(self, op: Op) -> list[str]:
        return [self._name(key, op) for key in KEYS]

    def _name(self, key: str, op: Op) -> str:
        return self.options.prefix + key.replace("}", f"{op.value[0]}}}")

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        lender, number, steps = connection.lender, op.value[0], steps_of(op.value)
        assert lender is not None, "a client of the harness has opened it"
        names = {key: self._name(key, op) for key in (*KEYS, ELSEWHERE)}
        several = len(lender.topology().shards) > 1
        player = Player(lender, names, self._model.bytes_of, number)
        began_ms = int(self._ahead_ms + player.began * 1000)  # a second reading may be much later
        await player.play(steps)
        answered = [
            (step, its.reply)
            for step, its in zip(steps, player.heard, strict=True)
            if its is not None and its.answered is not None
        ]
        if self._is_fenced and slot_of(names[KEYS[0]]) != slot_of(names[ELSEWHERE]):
            _check_slots(answered)
        sent = [step for step, its in zip(steps, player.heard, strict=True) if its is not None]
        flushes = any(step.name in FLUSHES for step in sent)  # others must know where it went
        if not (flushes or any(_is_data(step, reply) for step, reply in answered)):
            is_open = any(its is not None and its.answered is None for its in player.heard)
            return op.completed("info" if is_open else "fail", error=player.error[:160])
        roles = [reply for step, reply in answered if step.name == "ROLE"]
        transcript = Transcript(
            heard=list(self._as_the_model_has(steps, player.heard)), nodes=player.nodes,
            began_ms=began_ms, took=round(player.passed),
            several=several or len(lender.topology().shards) > 1,
            demoted=any(isinstance(role, list) and role[0] != "master" for role in roles),
            outlived=player.outlived,
        )  # fmt: skip
        told = msgspec.json.decode(msgspec.json.encode(transcript))
        return op.completed("ok", value=[number, told])

    def _as_the_model_has(
        self, steps: Sequence[Step], heard: Sequence[Heard | None]
    ) -> Iterable[Heard | None]:
        """Yield what was heard, with each reply in the form of its command. Raises `WrongReply`."""
        queued: dict[str, list[Words]] = {}  # by line
        for step, its in zip(steps, heard, strict=True):
            if its is None or its.answered is None:
                yield its
                continue
            reply, inner = its.reply, step.commands if step.script else None
            if step.name in ("EXEC", "DISCARD"):
                inner = queued.pop(step.line, [])
            elif reply == "QUEUED":
                queued.setdefault(step.line, []).append(step.commands[0])
            try:
                if inner is None or not isinstance(reply, list):
                    reply = self._model.reply_of([step.name] if inner else step.commands[0], reply)
                else:
                    reply = [self._model.reply_of(*both) for both in zip(inner, reply, strict=True)]
            except (ValueError, TypeError, LookupError) as e:
                raise WrongReply(
                    step.name, its.reply, "a reply of the type that this command returns"
                ) from e
            # In an array of its own, as the reply of one command may look like an error.
            wrapped = {"of": reply} if inner is not None and isinstance(its.reply, list) else reply
            yield replace(its, reply=None if step.name == "ROLE" else wrapped)

    @staticmethod
    def primary_part(pair: Pair) -> Pair | None:
        """Return a dialogue as a success at the time of the primary's last reply with data, or as a
        failure if there was none. A dialogue is `ok` even if only a replica has replied."""
        steps, others = steps_of(pair.invoke.value), (REPLICA, STRANGER, PAUSE, MOVE)
        if all(step.line in others for step in steps):
            return None
        if pair.done is None or pair.type != "ok":
            return pair
        transcript = transcript_of(pair.done.value)
        times_us = [
            its.answered
            for step, its in zip(steps, transcript.heard, strict=True)
            if its is not None and its.answered is not None
            if step.line not in others and _is_data(step, its.reply)
        ]
        if transcript.demoted or not times_us:
            return Pair(pair.invoke, pair.done.completed("fail"))
        time = pair.done.time - max(0, transcript.took - max(times_us)) * 1000
        return Pair(pair.invoke, replace(pair.done, time=max(time, pair.invoke.time)))

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return nothing: the log is audited only as a whole."""
        return []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        return []


def _check_slots(answered: Iterable[tuple[Step, Any]]) -> None:
    """Raise `WrongReply` if a command on keys of two slots was not refused."""
    for step, reply in answered:
        crosses = not step.script and ELSEWHERE in step.commands[0] and KEYS[0] in step.commands[0]
        if crosses and not isinstance(reply, dict):
            raise WrongReply(
                step.name, reply, "a CROSSSLOT error, because the keys are in different slots"
            )


def _is_data(step: Step, reply: Any) -> bool:
    """Return whether a reply says that a command on keys was executed. The reply may be as the
    player received it, or as the transcript stores it."""
    error = reply.get("error") if isinstance(reply, dict) else error_in(reply)
    refused = reply == "QUEUED" or error in (REFUSED, "EXECABORT")
    return not refused and step.name not in ("MULTI", "DISCARD", "UNWATCH", "ROLE")
