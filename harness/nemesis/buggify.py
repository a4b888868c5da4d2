"""A legal action of a server, taken at a rare moment.

A server may step down, take a snapshot or shut down at any time, but it rarely does so within a
millisecond of another rare step. A partition provokes such an action only after a timeout, when
that step is long over. So the target declares its legal actions (`HasLegalActions`), and this fault
takes one when a process reaches a failpoint. The model is FoundationDB's BUGGIFY.

Each injection takes at most one action, so the history shows every action, and `harness shrink` can
remove it.
"""

import asyncio
import contextlib
import random
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from harness.db import HasLegalActions, LegalAction
from harness.environments.protocol import CanCallInProcess
from harness.errors import EnvironmentFailed
from harness.history.events import LINGERS_MS
from harness.nemesis.availability import environment_can, target_has
from harness.nemesis.definition import Definition, Parameter, integer, one_of, victim_fields
from harness.nemesis.failpoint_partition import Ambush, is_rare_hit
from harness.nemesis.protocol import Arguments, DrawContext, Effect, Layer, Traits
from harness.nemesis.system import System
from harness.wording.sentences import FaultSentence, join_with_and

OWN_ACTION_CHANCE = 0.75  # the action is one of the process that reached the failpoint
# Some injections wait only this long for a failpoint, because an action provokes rare steps.
# Without them, a run whose other faults cause no recovery would take no action.
LIMITED_WAIT_CHANCE, MAX_WAIT_MS = 0.3, 400
EXIT_POLL_S = 0.01


class Buggify(Definition):
    """Make a process take a legal action, such as stepping down, when a failpoint is reached. It
    runs in the background of the other faults, and prefers rarely reached failpoints."""

    name = "buggify"
    traits = Traits(
        layer=Layer.LINKS,  # it is healed first, so that it takes no action during the recovery
        disturbs=frozenset({"processes", "roles"}),
        in_all=False,
        in_background=True,
        ends_processes=True,
        graceful=True,
    )
    tags = frozenset({"deferred", "hands-over", "momentary"})
    requires = (
        environment_can(CanCallInProcess, "act inside servers"),
        target_has(HasLegalActions, "a target that declares legal actions", "has no legal actions"),
    )
    parameters = {
        "action": Parameter(
            str,
            "the name of the action (default: any action that is possible at that moment)",
            optional=True,
        ),
        "at": Parameter(
            list[str],
            "a list of phrases; act only at the failpoints that contain one (default: any)",
            optional=True,
        ),
        "after_ms": Parameter(
            integer(0, 10_000),
            "the time from reaching the failpoint to the action (random: 0 to 3 ms)",
            one_of(0, 0, 1, 3),
        ),
        "wait_ms": Parameter(
            integer(0),
            "the time after which to act without a failpoint, or 0 for never (random: mostly 0, "
            f"otherwise up to {MAX_WAIT_MS} ms)",
            lambda chance, _: _random_wait_ms(chance),
        ),
        "exits": Parameter(
            bool,
            "whether the action may end a process, which is then restarted (default: unless "
            "another fault acts on processes or roles)",
            lambda chance, _: all(each.traits.layer is Layer.LINKS for each in chance.together),
        ),
        "seed": replace(
            Ambush.parameters["seed"], doc="the random seed that selects the failpoint and action"
        ),
    }
    measures = ("struck", LINGERS_MS, "no_action")
    effective_if = "a process took an action"
    sentence, detail = "{victim} {outcome}", "just as {point}"

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        """Describe the action. `Events.faults` copies its details from the measured effect."""
        if "node" not in did:
            return FaultSentence("no legal action was taken")
        return super().describe(did)

    async def inject(
        self, system: System[CanCallInProcess, HasLegalActions], arguments: Arguments
    ) -> ArmedAction:
        return ArmedAction(system, arguments)


def _random_wait_ms(chance: DrawContext) -> int:
    is_limited = chance.rng.random() < LIMITED_WAIT_CHANCE
    return chance.rng.randint(1, MAX_WAIT_MS) if is_limited else 0


class ArmedAction:
    """Waits for a failpoint, and then takes one action."""

    def __init__(
        self, system: System[CanCallInProcess, HasLegalActions], arguments: Arguments
    ) -> None:
        self.did: dict[str, Any] = {}
        self._system = system
        self._arguments = arguments
        self._rng = random.Random(arguments["seed"])
        self._began = system.env.now()
        self._struck: dict[str, Any] | None = None
        self._exiting: str | None = None  # the process that the action ends
        self._lingers_ms = 0  # the time until that process ran again
        self._possible: set[str] | None = None  # the names of the actions at all triggers so far
        self._task = asyncio.create_task(self._act_once())

    async def _act_once(self) -> None:
        while self._struck is None:
            process, point = await self._next_trigger()
            await asyncio.sleep(self._arguments["after_ms"] / 1000)
            if chosen := await self._choose_action(process):
                await self._take(chosen, point)
        if self._exiting is not None:
            began = self._system.env.now()
            await self._restart_after_exit(self._exiting)
            self._lingers_ms = self._system.ms_since(began)

    async def _next_trigger(self) -> tuple[str | None, str | None]:
        """Return the process and the failpoint that it reached; (None, None) after `wait_ms`."""
        phrases = self._arguments.get("at")

        def is_selected(point: str) -> bool:
            return phrases is None or any(phrase in point for phrase in phrases)

        def is_chosen(earlier_hits: int) -> bool:
            # The user's failpoints count as rare, however often they are reached.
            return is_rare_hit(self._rng, earlier_hits if phrases is None else 0)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._arguments["wait_ms"] / 1000 or None):
                return await self._system.env.next_point(is_chosen, is_selected)
        return None, None

    async def _choose_action(self, process: str | None) -> LegalAction | None:
        possible = self._system.target.legal_actions()
        self._possible = {action.name for action in possible}.union(self._possible or ())
        actions = [action for action in possible if await self._allows(action)]
        own = [action for action in actions if action.process == process]
        if own and self._rng.random() < OWN_ACTION_CHANCE:
            actions = own
        if not actions:
            return None
        # Choosing the name first gives no advantage to an action that many processes have.
        name = self._rng.choice(sorted({action.name for action in actions}))
        return self._rng.choice([action for action in actions if action.name == name])

    async def _allows(self, action: LegalAction) -> bool:
        system, process = self._system, action.process
        if action.name != self._arguments.get("action", action.name):
            return False
        if action.exits and not (self._arguments["exits"] and system.tolerated([process])):
            return False
        return process not in system.down and await system.env.state(process) == "running"

    async def _take(self, chosen: LegalAction, point: str | None) -> None:
        """Take an action as the next step of its process, unless it has become impossible."""
        system = self._system
        # Querying the topology may start a task, which must not belong to the process.
        details = victim_fields(system, chosen.process) | {"point": point}

        def take_if_possible() -> None:
            for action in system.target.legal_actions():
                if (action.process, action.name) == (chosen.process, chosen.name):
                    self._record(action, details)
                    action.take()
                    return

        await system.env.call_in(chosen.process, take_if_possible)

    def _record(self, action: LegalAction, details: Mapping[str, Any]) -> None:
        system = self._system
        self._struck = {
            **details,
            "action": action.name,
            "outcome": action.outcome,
            "after_ms": (system.env.now() - self._began) // 10**6,
        }
        if action.exits:
            self._exiting = action.process
            system.down.add(action.process)
            system.env.expect_exit(action.process)

    async def _restart_after_exit(self, process: str) -> None:
        system = self._system
        while await system.env.state(process) != "dead":  # noqa: ASYNC110 (there is no event)
            await asyncio.sleep(EXIT_POLL_S)
        # Another fault may isolate the process before it is ready. The run checks that it recovers.
        with contextlib.suppress(EnvironmentFailed):
            await system.target.restart(process)
        system.down.discard(process)

    def _why_no_action(self, possible: set[str]) -> str:
        name = self._arguments.get("action")
        if name is not None and name not in possible:
            others = join_with_and(sorted(possible)) or "none"
            return f"the action {name!r} was not possible; the possible actions were {others}"
        reason = "other faults" if self._arguments["exits"] else "other faults or exits=false"
        return f"{reason} prevented every action"

    async def heal(self) -> Effect:
        if self._struck is None and self._task.cancel():
            if self._possible is None:
                return Effect(False, {"struck": None})
            return Effect(False, {"no_action": self._why_no_action(self._possible)})
        await asyncio.shield(self._task)  # a restart may be in progress
        return Effect(True, {"struck": self._struck, LINGERS_MS: self._lingers_ms})
