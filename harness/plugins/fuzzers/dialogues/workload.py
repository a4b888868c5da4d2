"""Run random command sequences that interleave several connections on a private set of keys.

Many bugs need two clients to act at just the right time: one watches a key that another renames,
reads what another wrote a millisecond earlier, or stays connected to a replaced primary.
Independent clients rarely do so by chance. This workload generates such scenarios, called dialogues
(`scenario_generator`), executes them (`scenario_executor`), and checks each on its own.

Two features disturb all concurrent dialogues, so each is limited to a window of consecutive
dialogues. FLUSHALL deletes the data that the final audit compares. A script with a loop gives
primaries of earlier releases a long lease, which prevents failovers for seconds.
"""

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import NANOS, Context, Delay, Generator, invocation
from harness.generators import Step as Next
from harness.history.operations import Op, Pair
from harness.history.values.keyed_values import key_of
from harness.plugins.fuzzers.commands.checker import error_in
from harness.plugins.fuzzers.dialogues.actions import FLUSHES
from harness.plugins.fuzzers.dialogues.checker import (
    LinearizableScenarios,
    UnexplainedScenarioReplies,
)
from harness.plugins.fuzzers.dialogues.executor import MAX_SCENARIO_S, ScenarioExecutor
from harness.plugins.fuzzers.dialogues.generator import (
    GroupGenerators,
    ScenarioFeatures,
    ScenarioGenerator,
    generators_by_group,
)
from harness.plugins.fuzzers.dialogues.history import (
    KEYS,
    MOVE,
    OTHER_SLOT_KEY,
    PAUSE,
    REFUSED,
    Step,
    StepResult,
    Transcript,
    Words,
    steps_of,
)
from harness.plugins.fuzzers.dialogues.requests import REQUEST, WROTE, write_requests
from harness.plugins.fuzzers.server_info import expected_commands, model_of, query_server
from harness.redis.bindings import log_claims
from harness.redis.client import ConnectionProvider, RedisConnection, WrongReply, replies
from harness.redis.client.support import is_missing
from harness.redis.requirements import TRANSACTION, WATCHING, UsesCommands
from harness.topology import slot_of
from harness.workloads.base import WorkloadOptions

# The minimum time between the starts of scenarios, which have about thirty commands each.
MIN_INTERVAL_NS: Final = NANOS // 40
# A scenario may use FLUSHALL only if its number modulo FEATURE_PERIOD is in FLUSH_WINDOW, and
# scripts with loops only if that remainder is in LOOP_WINDOW.
FEATURE_PERIOD, FLUSH_WINDOW, LOOP_WINDOW = 800, range(15, 40), range(68, 92)
ROLE: Final = ["ROLE"]
MAX_ATTEMPTS = 1000  # to generate a scenario that needs no missing command


class DialogueOps(msgspec.Struct, frozen=True):
    """Generates numbered multi-connection scenarios.

    Attributes:
        draw: Returns the steps of a scenario, given a random generator and the scenario's number.
    """

    draw: Callable[[random.Random, int], Sequence[Step]]
    count: int = 0

    def next(self, ctx: Context, /) -> Next:
        steps = msgspec.json.encode(self.draw(random.Random(ctx.rng.getrandbits(64)), self.count))
        op = invocation(ctx, "dialogue", [self.count, msgspec.json.decode(steps)])
        return op, replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Dialogues(UsesCommands):
    """Checks that a single server could have returned the replies of a multi-connection scenario.

    The check covers the replies on all connections of the scenario. The workload also checks that
    no reply exposes a write before the write can be durable.
    """

    name = "dialogues"
    history_features = frozenset({"consumer-groups"})
    needs_known_bugs = True  # its scenarios read and claim entries of consumer groups
    principal: Mapping[str, str] = {
        "dialogues": "Single-server behavior",
        "availability": "Availability",
    }
    minimum: Mapping[str, int] = {"dialogue": 10}
    least_timeout_s = MAX_SCENARIO_S + 0.5
    required_commands = f"GET SET DEL TYPE TIME {TRANSACTION}"
    optional_commands = {
        "scripts": "EVAL",
        "transactions with WATCH": WATCHING,
        "abandoned transactions": "DISCARD",
    }

    def __init__(self, options: WorkloadOptions) -> None:
        if options.timeout_s is not None and options.timeout_s < self.least_timeout_s:
            raise UsageError(
                f"--workload dialogues requires a --timeout of at least {self.least_timeout_s:g} "
                f"s, because one command sequence can take {MAX_SCENARIO_S:g} s"
            )
        if options.concern is not None:
            raise UsageError(
                "--workload dialogues does not support --write-concern; remove that option"
            )
        super().__init__(options)
        self._model = model_of(options.target.answers_as or options.server)
        self._generators: Mapping[str, GroupGenerators] = {}
        self._clock_offset_ms = 0.0  # the server's clock minus the event loop's
        self._is_fenced = "fenced" in options.promises

    async def prepare(self, connection: RedisConnection) -> None:
        """Read the server's version, its clock and the documentation of its commands."""
        server = await query_server(connection, self.name, self.options.target.answers_as)
        self._model, self._clock_offset_ms = server.model, server.ahead_ms
        self._generators = generators_by_group(server.model, server.commands)

    def destroys_data(self) -> str | None:
        return "sends FLUSHALL" if self.options.owned and self._is_fenced else None

    def other_commands(self) -> str:
        return expected_commands(self.options.target.answers_as)

    def notes(self) -> Sequence[str]:
        unjudged: Sequence[str] = self._model.unjudged
        return unjudged

    def generator(self) -> Generator:
        return Delay(DialogueOps(self._generate_steps), MIN_INTERVAL_NS)

    def _generate_steps(self, rng: random.Random, number: int) -> list[Step]:
        """Generate a multi-connection scenario.

        Each connection ends with ROLE, unless the target guarantees that only the current primary
        serves operations.
        """
        features = ScenarioFeatures(
            strangers=self._is_fenced,
            replicas="replica-prefixes" in self.options.promises,
            flushes=number % FEATURE_PERIOD in FLUSH_WINDOW and self.destroys_data() is not None,
            loops=number % FEATURE_PERIOD in LOOP_WINDOW,
            moving=self.options.moving,
        )
        for _ in range(MAX_ATTEMPTS):
            steps = ScenarioGenerator(rng, self._model, self._generators, features).generate()
            if all(map(self._can_send_step, steps)):
                break
        else:
            raise UsageError(
                "--workload dialogues finds no scenario without "
                f"{', '.join(self.options.target.missing)}; choose another workload"
            )
        if self._is_fenced or not self.has("ROLE"):
            return steps
        connections = dict.fromkeys(step.line for step in steps if step.line not in (PAUSE, MOVE))
        return [*steps, *(Step(line, [ROLE]) for line in connections)]

    def _can_send_step(self, step: Step) -> bool:
        missing = self.options.target.missing
        sent = [*step.commands, ["EVAL"]] if step.script else step.commands
        return not missing or not any(is_missing(command, missing) for command in sent)

    def claims(self) -> dict[str, Checker]:
        promises = self.options.promises
        linearizable = LinearizableScenarios(
            self._model, logged="log" in promises, closes="closes-when-down" in promises
        )
        return {
            "dialogues": linearizable,
            "unlike-the-model": UnexplainedScenarioReplies(linearizable),
            **log_claims(self, self.options),
        }

    def keys_of(self, op: Op) -> list[str]:
        return [self._key_name(key, op) for key in KEYS]

    def _key_name(self, key: str, op: Op) -> str:
        """Return the server's name for a scenario's key, with the scenario's number in its hash
        tag."""
        return self.options.prefix + key.replace("}", f"{key_of(op)}}}")

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        pool, number, steps = connection.lender, key_of(op), steps_of(op.value)
        assert pool is not None, "a client of the harness has opened it"
        names = {key: self._key_name(key, op) for key in (*KEYS, OTHER_SLOT_KEY)}
        has_several_shards = len(pool.topology().shards) > 1
        executor = ScenarioExecutor(
            pool, names, self._model.bytes_of, number, leaderless=self.options.leaderless
        )
        # Reuse the recorded start time, because reading the clock again may give a much later time.
        began_ms = int(self._clock_offset_ms + executor.began * 1000)
        await executor.play(steps)
        answered = [
            (step, step_result.reply)
            for step, step_result in zip(steps, executor.heard, strict=True)
            if step_result is not None and step_result.answered is not None
        ]
        roles = await _roles_in(answered, executor.nodes, pool)
        if self._is_fenced and slot_of(names[KEYS[0]]) != slot_of(names[OTHER_SLOT_KEY]):
            _check_cross_slot_rejected(answered)
        sent = [
            step
            for step, step_result in zip(steps, executor.heard, strict=True)
            if step_result is not None
        ]
        # Always keep the transcript of a scenario that sent a flush: the checker needs its timing
        # to check concurrent scenarios.
        flushes = any(step.name in FLUSHES for step in sent)
        if not (flushes or any(_is_data_reply(step, reply) for step, reply in answered)):
            in_flight = any(
                step_result is not None and step_result.answered is None
                for step_result in executor.heard
            )
            return op.completed("info" if in_flight else "fail", error=executor.error[:160])
        transcript = Transcript(
            heard=list(self._normalize_step_results(steps, executor.heard)),
            nodes=executor.nodes,
            began_ms=began_ms,
            took=round(executor.elapsed_us),
            several=has_several_shards or len(pool.topology().shards) > 1,
            demoted="replica" in roles,
            outlived=executor.outlived,
        )
        value = msgspec.json.decode(msgspec.json.encode(transcript))
        return op.completed("ok", value=[number, value])

    def _normalize_step_results(
        self, steps: Sequence[Step], step_results: Sequence[StepResult | None]
    ) -> Iterable[StepResult | None]:
        """Yield the step results with their replies in the model's form. Raises `WrongReply`."""
        queued: dict[str, list[Words]] = {}  # commands queued since MULTI, by connection
        for step, step_result in zip(steps, step_results, strict=True):
            if step_result is None or step_result.answered is None:
                yield step_result
                continue
            reply, inner_commands = step_result.reply, step.commands if step.script else None
            if step.name in ("EXEC", "DISCARD"):
                inner_commands = queued.pop(step.line, [])
            elif reply == "QUEUED":
                queued.setdefault(step.line, []).append(step.commands[0])
            try:
                if inner_commands is None or not isinstance(reply, list):
                    reply = self._model.reply_of(
                        [step.name] if inner_commands else step.commands[0], reply
                    )
                else:
                    reply = [
                        self._model.reply_of(*pair)
                        for pair in zip(inner_commands, reply, strict=True)
                    ]
            except (ValueError, TypeError, LookupError) as e:
                raise WrongReply(
                    step.name, step_result.reply, "a reply of the type that this command returns"
                ) from e
            # Wrap the array, because a list of replies may look like an error.
            wrapped = (
                {"of": reply}
                if inner_commands is not None and isinstance(step_result.reply, list)
                else reply
            )
            yield replace(step_result, reply=None if step.name == "ROLE" else wrapped)

    timed_requests = staticmethod(write_requests)

    @staticmethod
    def primary_part(pair: Pair) -> Pair | None:
        """Return a scenario's last request that wrote or failed; None if there is none."""
        decisive = (p for p in write_requests(pair) if p.type != "ok" or p.outcome.how == WROTE)
        return max(decisive, key=lambda p: p.done.time if p.done else 0, default=None)

    def wrote(self, op: Op) -> bool | None:
        """Only a single request shows a write, because a scenario's completion lacks its steps."""
        return True if op.how == WROTE else None

    def intended_wait_s(self, op: Op, /) -> float:
        """Return a scenario's pauses. A single request begins when its reply is due."""
        if op.how == REQUEST:
            return 0.0
        return sum(max(0, step.then_ms) for step in steps_of(op.value)) / 1000

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return no writes to look for in the transaction log, which is audited only as a whole."""
        return []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        """Return no observed writes, because the transaction log is audited only as a whole."""
        return []


async def _roles_in(
    answered: Iterable[tuple[Step, Any]], nodes: Mapping[str, str], pool: ConnectionProvider
) -> set[str]:
    """Return the roles that the nodes reported at the end of a scenario. Raises `WrongReply`.

    If a command gets two replies, ROLE receives the reply of an earlier command. The node's idle
    connections are then closed, because the next scenario would receive shifted replies too.
    """
    roles = set()
    for step, reply in answered:
        # ROLE is queued if the node has rejected EXEC without ending the transaction.
        if step.name == "ROLE" and not isinstance(reply, dict) and reply != "QUEUED":
            try:
                roles.add(replies.role(reply))
            except WrongReply:
                await pool.forget(nodes[step.line])
                raise
    return roles


def _check_cross_slot_rejected(answered: Iterable[tuple[Step, Any]]) -> None:
    """Raise `WrongReply` if a command on keys in two slots was not rejected."""
    for step, reply in answered:
        crosses = (
            not step.script and OTHER_SLOT_KEY in step.commands[0] and KEYS[0] in step.commands[0]
        )
        if crosses and not isinstance(reply, dict):
            raise WrongReply(
                step.name, reply, "a CROSSSLOT error, because the keys are in different slots"
            )


def _is_data_reply(step: Step, reply: Any) -> bool:
    """Return whether a reply shows that a command on keys was executed.

    The reply may be in the form of `ScenarioExecutor` or in that of the transcript.
    """
    error = reply.get("error") if isinstance(reply, dict) else error_in(reply)
    refused = reply == "QUEUED" or error in (REFUSED, "EXECABORT")
    return not refused and step.name not in ("MULTI", "DISCARD", "UNWATCH", "ROLE")
