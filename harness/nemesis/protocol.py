"""The interface that every fault implements.

A fault is a class whose constructor takes no arguments. It is registered as an entry point in the
group `harness.faults`, or named as `module:Class`. It is stateless: every injection returns its own
object, so that faults can overlap, even several of one kind. The built-in faults implement this
protocol by subclassing `harness.nemesis.definition.Definition`.
"""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, NamedTuple, Protocol, get_args, runtime_checkable

from harness.db import Database, Disturbance
from harness.environments.protocol import Environment
from harness.nemesis.system import System

Arguments = dict[str, Any]


class Layer(IntEnum):
    """The order in which overlapping faults begin and are healed: links, processes, roles.

    A generated plan consists of cycles, in each of which a few faults begin, overlap and are
    healed. A cycle has at most one fault in the layer PROCESSES.
    """

    LINKS = 0
    PROCESSES = 1
    ROLES = 2


@dataclass(frozen=True, kw_only=True)
class Traits:
    """How the planner combines a fault with others.

    Checks also use `moves_primary`, `ends_processes` and `harms`, which a run stores.

    Attributes:
        layer: When the fault begins and is healed, relative to the faults that it overlaps.
        disturbs: What the fault acts on, such as disks. It cannot cause a violation on a target
            that depends on none of these.
        in_all: Whether `--nemesis all` includes the fault.
        often: Whether `--nemesis all` selects the fault twice as often as others.
        stops_everything: No process runs while the fault is active.
        moves_primary: The fault makes another node the primary, so that failover is not automatic.
        ends_processes: Processes may lose the contents of their memory.
        graceful: Processes get time to save their data before they exit.
        moves_slots: Keys migrate to other shards while the fault is active.
        moves_addresses: A process gets a new address.
        widens: The fault keeps work in flight for longer, so the fuzzer, `harness hunt`, often adds
            it to other faults.
        preloads: Real processes must preload a library, so `all` omits the fault on real servers.
        partitions: The fault partitions the network so far that a second such fault would usually
            exceed the target's fault tolerance. The fuzzer does not combine two of these.
        needs_quorum: Healing needs a quorum, so the overlapping faults are healed first.
        needs_replica: The fault is skipped in a shard without replicas.
        needs_primary: The primary takes part, so the fault cannot follow one that stops it.
        needs_trigger: The fault rarely has an effect unless another fault `provokes_recovery`.
        administrative: The fault sends administrative commands. A hunt chooses it only for servers
            that the harness starts.
        destroys_files: The fault corrupts or erases a node's files. Few databases guarantee to
            survive that, so a hunt never chooses the fault by itself.
        requested: A provider performs the fault on request. Its quota forbids any repetition that
            the user did not ask for.
        in_background: The fault is injected again and again for the whole run, and takes no turn
            in the cycles of the other faults.
    """

    layer: Layer
    disturbs: frozenset[Disturbance]
    in_all: bool = True
    often: bool = False
    stops_everything: bool = False
    moves_primary: bool = False
    ends_processes: bool = False
    graceful: bool = False
    moves_slots: bool = False
    moves_addresses: bool = False
    widens: bool = False
    preloads: bool = False
    partitions: bool = False
    needs_quorum: bool = False
    administrative: bool = False
    needs_replica: bool = False
    needs_trigger: bool = False
    destroys_files: bool = False
    requested: bool = False
    in_background: bool = False
    needs_primary: bool = False

    @property
    def provokes_recovery(self) -> bool:
        """Whether servers take rare steps, such as an election, while the fault is active."""
        if self.stops_everything or "disks" in self.disturbs:
            return False  # the servers recover only after the fault is healed
        return self.partitions or self.layer is not Layer.LINKS

    @property
    def known_to_disturb(self) -> frozenset[Disturbance]:
        """The parts of the environment that the fault is known to disturb; empty if unknown.

        A fault with an unknown effect, such as a user's command, lists every part in `disturbs` so
        that it is never omitted as harmless.
        """
        return frozenset() if self.disturbs >= set(get_args(Disturbance)) else self.disturbs

    @property
    def harms(self) -> list[str]:
        """The kinds of data that this fault may harm, as stored in `RunRecord`."""
        harmed = {
            "disks": "disks" in self.disturbs,
            "memory": self.ends_processes,
            "slots": self.moves_slots,
        }
        return [name for name, is_harmed in harmed.items() if is_harmed]


class Skipped(Exception):
    """Raised when the system's current state does not allow a fault. The message is the reason."""


class NoPrimary(Skipped):
    """A fault needs a primary, but none is known; an election may be in progress."""

    def __init__(self, reason: str = "no node is known to be the primary") -> None:
        super().__init__(reason)


class Effect(NamedTuple):
    """The measured result of a fault, taken when it is healed.

    Attributes:
        effective: Whether the fault affected the system.
        measured: The measurements, such as the bytes that a partition held back.
    """

    effective: bool
    measured: dict[str, Any]


class Injected(Protocol):
    """A fault that was injected.

    Attributes:
        did: The details of the injection, as JSON that fits into a history line (4 kB).
    """

    did: dict[str, Any]

    async def heal(self) -> Effect:
        """Undo the fault and return its effect; called again if it raised `EnvironmentFailed`."""
        ...


@dataclass(frozen=True, kw_only=True)
class DrawContext:
    """The inputs for generating the random arguments of a fault.

    Attributes:
        strength_percent: Scales the maximum of each argument.
        together: The faults that are planned to be active at the same time.
    """

    rng: random.Random
    strength_percent: int = 100
    together: Sequence[Fault] = ()

    def scaled(self, most: int) -> int:
        """Scale an argument's maximum by `strength_percent`. The result is at least 1."""
        return max(1, most * self.strength_percent // 100)

    @property
    def primary_moves(self) -> bool:
        """Whether one of the faults that are planned together makes another node the primary."""
        return any(fault.traits.moves_primary for fault in self.together)


UNDO_TIMEOUT_S = 10.0


async def roll_back(injected: Injected) -> None:
    """Undo a partly injected fault, as far as possible."""
    with contextlib.suppress(Exception):
        async with asyncio.timeout(UNDO_TIMEOUT_S):
            await injected.heal()


@contextlib.asynccontextmanager
async def rolled_back_on_failure(injected: Injected) -> AsyncIterator[None]:
    """Undo a partly injected fault if the rest of its injection fails or times out.

    The fault then counts as not injected, so the nemesis will not heal it.
    """
    try:
        yield
    except BaseException:
        await roll_back(injected)
        raise


class Fault(Protocol):
    """One kind of fault.

    Attributes:
        name: The name in --nemesis, plans and histories.
        traits: How the planner combines the fault with others.
        takes: The TypedDict of the fault's arguments. A user's arguments are validated against it.
    """

    name: str
    traits: Traits
    takes: type[Any]

    def available(self, target: Database, env: Environment) -> str | None:
        """Return why the fault is unavailable for this target and environment, or None."""
        ...

    def draw(self, chance: DrawContext, system: System[Any, Any], /) -> Arguments:
        """Return random arguments for the fault, as JSON.

        This is called before any process has started, so victims are chosen by role or name.
        """
        ...

    async def inject(self, system: System[Any, Any], arguments: Arguments, /) -> Injected:
        """Inject the fault. Raises `Skipped` if the present state does not allow it."""
        ...


@runtime_checkable
class MayDestroyData(Fault, Protocol):
    """A fault that declares its risk to existing data. Any other fault needs the user's consent."""

    def destroys_data(self, arguments: Arguments, /) -> str | None:
        """Return a phrase such as "can evict keys"; None if these arguments are harmless.

        Arguments that have yet to be chosen at random are missing.
        """
        ...


@runtime_checkable
class SlowToInject(Fault, Protocol):
    """A fault whose injection takes a while."""

    def injection_ms(self, arguments: Arguments, target: Database, /) -> int:
        """Return the approximate duration of the injection. A plan starts no other fault
        meanwhile."""
        ...
