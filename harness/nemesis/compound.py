"""Compound faults: sequences of steps that independent faults rarely produce in the right order.

A step is a coroutine function that takes a `CompoundFaultState`. It reads arguments and the results
of earlier steps from `values`. If it injects something, it appends the function that heals it to
`parts`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Literal

from harness.db import Database
from harness.environments.protocol import Grudge
from harness.errors import EnvironmentFailed
from harness.history.fault_timeline import FaultSpan
from harness.nemesis import grudges, victims
from harness.nemesis.availability import KILLS, LOG, NODE_LINKS, PAUSES, min_nodes
from harness.nemesis.definition import (
    PRIMARY,
    Definition,
    Heal,
    Injection,
    Parameter,
    integer,
    uniform,
    victim_fields,
)
from harness.nemesis.disk import expendable_log_replica
from harness.nemesis.files import (
    BIT_POSITION,
    DAMAGES,
    LOG_REPLICA,
    LOST_REPLICA_MEASURES,
    WIPES,
    LostReplica,
)
from harness.nemesis.move_slots import MoveSlots, resolve_migration
from harness.nemesis.partition import ActivePartition, Partition, prepare_partition
from harness.nemesis.process import KILL_TRAITS, Kill, KilledProcess, PauseProbe
from harness.nemesis.protocol import Arguments, DrawContext, Effect, NoPrimary, Skipped, roll_back
from harness.nemesis.system import System
from harness.wording.by_hand import FaultCommands
from harness.wording.sentences import FaultSentence

DEFAULT_LEASE_MS = 600  # for a target without leases
MIGRATION_MS = 160  # slightly longer than a slot migration of a few keys
# How long `partition-turn` blocks traffic to the primary: longer than the interval between two
# lease renewals, but shorter than a lease.
MIN_DEAF_MS, MAX_DEAF_MS = 100, 250


@dataclass
class CompoundFaultState:
    """The state of one injection of a compound fault.

    Attributes:
        system: What the steps act on.
        values: The fault's arguments, and the results of the steps so far.
        parts: The functions that heal the steps, in the order in which they are called.
    """

    system: System[Any, Any]
    values: dict[str, Any]
    parts: list[Heal] = field(default_factory=list)

    async def run(self, steps: Sequence[Step], records: Sequence[str] = ()) -> Injection:
        """Execute the steps, and undo them if one fails.

        Args:
            records: The names in `values` to store in the history, as `Injection.did`.
        """
        injection = Injection({}, self._heal)
        try:
            for step in steps:
                await step(self)
        except BaseException:
            if self.parts:
                await roll_back(injection)
            raise
        injection.did = {name: self.values[name] for name in records}
        return injection

    async def _heal(self) -> Effect:
        """Heal every step of the fault, even if one fails.

        The fault counts as having affected the system only if every step did.
        """
        effective, failure = True, None
        measured: dict[str, Any] = {}
        for heal in self.parts:
            try:
                effect = await heal()
            except (EnvironmentFailed, OSError) as e:
                failure = failure or e
                continue
            effective, measured = effective and effect.effective, effect.measured | measured
        if failure is not None:
            raise failure
        return Effect(effective, measured)


Step = Callable[[CompoundFaultState], Awaitable[None]]
Links = Callable[[CompoundFaultState], Grudge]


class Compound(Definition):
    """A fault that executes `steps` in order, and stores the values named in `records`."""

    steps: ClassVar[Sequence[Step]]

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Injection:
        return await CompoundFaultState(system, dict(arguments)).run(self.steps, self.records)

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        """Describe an injection for a report.

        In the fault's sentence template, `{partition}` stands for a description of the recorded
        grudge.
        """
        partition = grudges.describe(did["grudge"]) if "grudge" in did else None
        return super().describe({**did, "partition": partition})


# --- steps that select processes


async def select_victim(run: CompoundFaultState) -> None:
    """Store the victim of the fault as `node` in `run.values`, with its `peers`.

    The peers are the transaction log's replicas, or the other nodes if there is no log.
    """
    node = victims.resolve(run.values["victim"], run.system)
    peers = run.system.azs or [n for n in run.system.env.nodes if n != node]
    run.values |= victim_fields(run.system, node) | {"peers": peers}


async def select_migrating_primary(run: CompoundFaultState) -> None:
    """Select the primary of the slot migration's source or destination shard as the victim.

    The primary is stored as `node` in `run.values`.
    """
    shard = run.system.target.topology().shard_named(run.values[run.values["whose"]])
    if shard is None or shard.primary is None:
        raise NoPrimary
    run.values |= victim_fields(run.system, shard.primary)


async def select_log_replicas(run: CompoundFaultState) -> None:
    """Choose three consecutive log replicas, and store them in `values`.

    `behind` will lag, `process` will lose data, and `cut_off` will be partitioned.
    """
    system, azs = run.system, run.system.azs
    if system.grudges or not {*azs}.isdisjoint(system.down | system.paused | system.wiped):
        raise Skipped("another fault has partitioned the network or stopped a log replica")
    for offset, name in enumerate(("behind", "process", "cut_off")):
        run.values[name] = azs[(run.values["number"] - 1 + offset) % len(azs)]


# --- links to block


def links_to_victim(run: CompoundFaultState) -> Grudge:
    return grudges.one_way(run.values["peers"], [run.values["node"]])


def links_from_victim(run: CompoundFaultState) -> Grudge:
    return grudges.one_way([run.values["node"]], run.values["peers"])


def links_around_victim(run: CompoundFaultState) -> Grudge:
    return grudges.split([run.values["node"]], run.values["peers"])


def links_within_log(run: CompoundFaultState) -> Grudge:
    """Return the links between one transaction log replica and the log's other replicas.

    The replica is one whose loss the target tolerates.
    """
    return grudges.isolate_host(
        run.system.azs, expendable_log_replica(run.system, run.values["number"])
    )


def links_around(name: str) -> Links:
    """Return a function whose grudge isolates the process `run.values[name]` from all others."""
    return lambda run: grudges.isolate_host(list(run.system.env.processes), run.values[name])


# --- steps that act


def wait(parameter: str) -> Step:
    """Return a step that sleeps for the number of milliseconds in the named parameter."""
    return lambda run: asyncio.sleep(run.values[parameter] / 1000)


def block(links: Links, *, victim_dies: bool = False) -> Step:
    """Return a step that starts a partition.

    Args:
        victim_dies: A later step kills the victim, so the target must tolerate that loss too.
    """

    async def step(run: CompoundFaultState) -> None:
        lost = [run.values["node"]] if victim_dies else []
        _add_partition(run, await prepare_partition(run.system, links(run), {}, lost))
        await run.system.network.apply(run.system.grudge())

    return step


def block_next(links: Links, *, beyond_tolerance: bool = False) -> Step:
    """Return a step that prepares the next partition; `switch_partition` applies it without a gap.

    Args:
        beyond_tolerance: Do not check that the target tolerates the partition.
    """

    async def step(run: CompoundFaultState) -> None:
        system, grudge = run.system, links(run)
        if beyond_tolerance:
            counters = await system.network.stats()
            partition = ActivePartition(system, system.hold(grudge), grudge, counters, {})
        else:
            partition = await prepare_partition(system, grudge, {})
        _add_partition(run, partition)

    return step


def _add_partition(run: CompoundFaultState, partition: ActivePartition) -> None:
    run.parts.append(partition.heal)
    run.values |= partition.did


async def switch_partition(run: CompoundFaultState) -> None:
    """Replace the current partition with the partition that `block_next` prepared."""
    # Healing the first partition applies all remaining grudges, including the prepared one.
    await run.parts[0]()
    del run.parts[0]


async def kill(run: CompoundFaultState) -> None:
    """Kill the victim. Healing restarts it."""
    killed = KilledProcess(run.system, run.values["node"])
    run.parts.append(killed.heal)
    await killed.kill()


async def kill_on_heal(run: CompoundFaultState) -> None:
    """Kill the victim just before the partition heals.

    The packets that the partition held back from the victim then never arrive.
    """
    system, node, heal_partition = run.system, run.values["node"], run.parts.pop()

    async def heal() -> Effect:
        if node in system.departing:  # it began to leave the cluster during the partition
            return Effect(False, {"node": node, **(await heal_partition()).measured})
        system.down.add(node)
        if await system.env.state(node) != "dead":
            await system.env.kill(node, drop_held=True)
        held = await heal_partition()
        await system.target.restart(node)
        system.down.discard(node)
        return Effect(held.effective, {"node": node, **held.measured})

    run.parts.append(heal)


async def kill_during_partition(run: CompoundFaultState) -> None:
    """Kill the victim now, and discard its packets that the partition is holding back.

    The victim restarts after the partition heals.
    """
    await kill_on_heal(run)
    await run.system.env.kill(run.values["node"], drop_held=True)
    run.system.down.add(run.values["node"])


async def pause_replicas(run: CompoundFaultState) -> None:
    """Pause the other running nodes of the victim's shard, and list them in `paused`."""
    system, probe = run.system, PauseProbe(run.system)
    shard = victims.shard_of(run.values["victim"], system)
    replicas = [n for n in shard.nodes if n != run.values["node"] and n in system.up]
    if not replicas:
        raise Skipped("no replica is running")

    async def resume() -> Effect:
        failure: EnvironmentFailed | None = None
        for node in replicas:
            probe.stop(node)
            if node in system.paused:
                try:
                    await system.env.resume(node)
                    system.paused.discard(node)
                except EnvironmentFailed as e:
                    failure = e
        if failure is not None:
            raise failure
        return probe.effect(True, {})

    run.values["paused"] = replicas
    run.parts.append(resume)
    for node in replicas:
        system.paused.add(node)
        await system.env.pause(node)
        probe.start(node)


async def resume_replicas(run: CompoundFaultState) -> None:
    # The function that resumes the replicas stays in `parts` and runs again on healing, because its
    # result reports whether a paused replica replied.
    await run.parts[0]()


async def start_migration(run: CompoundFaultState) -> None:
    move = resolve_migration(run.system, run.values)
    await move.begin(run.system)
    run.values |= move._asdict()


async def _kill_log_replica(run: CompoundFaultState) -> LostReplica:
    replica = LostReplica(run.system, run.values["process"])

    async def heal() -> Effect:
        # A later step restarts the replica, so finding it alive does not mean that the fault had no
        # effect.
        return Effect(True, (await replica.heal()).measured)

    run.parts.append(heal)
    await replica.kill(drop_held=True)
    return replica


async def wipe_log_replica(run: CompoundFaultState) -> None:
    await _kill_log_replica(run)
    await run.system.env.wipe(run.values["process"])


async def damage_log_replica(run: CompoundFaultState) -> None:
    replica = await _kill_log_replica(run)
    await replica.flip_bit(run.values["place"], last=True)
    run.values |= replica.did


async def restart_log_replica(run: CompoundFaultState) -> None:
    await run.system.target.restart(run.values["process"])


# --- the faults

# Steps that block traffic to the victim, and after `deaf_ms` block traffic from it instead.
REVERSE_PARTITION_STEPS = (
    block(links_to_victim),
    wait("deaf_ms"),
    block_next(links_from_victim),
    switch_partition,
)


class PartitionTurn(Compound):
    """Briefly block traffic to the primary, then block traffic from the primary instead. The
    affected links are those to the transaction log, or to the replicas.

    A node that counts its lease from the reply to a renewal, not from the request, is safe as long
    as replies are fast or later renewals succeed. Exposing it takes a late reply followed by a lost
    renewal, both within a fraction of the lease.
    """

    name = "partition-turn"
    steps = (select_victim, *REVERSE_PARTITION_STEPS)
    traits = replace(Partition.traits, in_all=False)
    tags = frozenset({"lasting", "network-partition"})
    requires = (NODE_LINKS, min_nodes(2))
    parameters = {
        "deaf_ms": Parameter(
            integer(0, 10_000),
            "how long traffic to the primary is blocked before the direction is reversed "
            "(random: 100 to 250 ms)",
            uniform(MIN_DEAF_MS, MAX_DEAF_MS),
        ),
        "victim": PRIMARY,
    }
    waits = ("deaf_ms",)
    records = ("deaf_ms", "grudge")
    measures, effective_if = Partition.measures, Partition.effective_if
    sentence, detail = "{partition}", "after the other direction was blocked for {deaf_ms:duration}"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None


class CutAndKill(Compound):
    """Partition a primary from its replicas or transaction log, then kill it during the
    partition."""

    name = "cut-and-kill"
    steps = (select_victim, block(links_around_victim, victim_dies=True), kill_on_heal)
    traits = replace(KILL_TRAITS, disturbs=frozenset({"links", "processes"}), often=True)
    tags = frozenset({"kills", "kills-when-healed", "stops-or-blocks"})
    requires = (KILLS, min_nodes(2), NODE_LINKS)
    parameters = {"victim": PRIMARY}
    records = ("node", "grudge")
    measures, effective_if = ("node", *Partition.measures), Partition.effective_if
    sentence, detail = "{partition}", "and {node} was killed"
    by_hand = (
        "Drop the packets on the named links with a firewall, and then send SIGKILL to the node "
        "and its children."
    )

    @classmethod
    def commands_by_hand(cls, fault: FaultSpan) -> FaultCommands:
        partition, node = Partition.commands_by_hand(fault), fault.details["node"]
        heal = [f"stop KILL {node}", *partition.heal, f"start {node}"]
        return FaultCommands(partition.inject, heal)


class SplitAndKill(Compound):
    """Partition one transaction log replica from the other log replicas, then kill the primary.
    Entries that only the partitioned replica holds are lost."""

    name = "split-and-kill"
    steps = (
        select_victim,
        block(links_within_log, victim_dies=True),
        wait("after_ms"),
        kill_during_partition,
    )
    traits = replace(CutAndKill.traits, often=False)
    tags = frozenset({"kills", "kills-when-injected"})
    requires = (KILLS, LOG, NODE_LINKS)
    parameters = {
        "victim": PRIMARY,
        "number": LOG_REPLICA,
        "after_ms": Parameter(
            integer(1, 10_000),
            "the time from the partition to the kill (random: up to 400 ms, which is about one "
            "leader election in the transaction log)",
            uniform(1, 400),
        ),
    }
    waits = ("after_ms",)
    records, measures = CutAndKill.records, CutAndKill.measures
    effective_if = Partition.effective_if
    sentence, detail = CutAndKill.sentence, CutAndKill.detail
    by_hand = (
        "Drop the packets on the named links with a firewall, and then send SIGKILL to the node "
        "and its children."
    )


def _random_ms_up_to_leases(count: int) -> Callable[[DrawContext, System[Any, Any]], int]:
    """Return a function that chooses a duration of up to `count` leader leases, in ms."""

    def draw(chance: DrawContext, system: System[Any, Any]) -> int:
        lease_ms = system.target.features.lease_ms or DEFAULT_LEASE_MS
        return chance.rng.randint(1, count * lease_ms)

    return draw


class PauseAndKill(Compound):
    """Pause a shard's replicas, kill its primary, then resume all the replicas at once.

    The replicas are then behind, and all start an election at the same time.
    """

    name = "pause-and-kill"
    steps = (
        select_victim,
        pause_replicas,
        wait("behind_ms"),
        kill,
        wait("silent_ms"),
        resume_replicas,
    )
    traits = replace(KILL_TRAITS, needs_replica=True)
    tags = frozenset({"kills", "kills-when-injected", "stops-or-blocks"})
    requires = (KILLS, min_nodes(2), PAUSES)
    parameters = {
        "victim": PRIMARY,
        "behind_ms": Parameter(
            integer(1, 10_000),
            "the time from pausing the replicas to killing the primary (random: up to one "
            "leader lease)",
            _random_ms_up_to_leases(1),
        ),
        "silent_ms": Parameter(
            integer(1, 10_000),
            "the time from the kill until the replicas resume (random: up to two leader leases)",
            _random_ms_up_to_leases(2),
        ),
    }
    waits = ("behind_ms", "silent_ms")
    records = ("node", "was_primary", "paused")
    measures = (*Kill.measures, "replied")
    effective_if = "the primary was confirmed dead, and no paused replica replied"
    sentence, detail = "{victim} was killed", "while {paused:were} paused"
    by_hand = (
        "Send SIGSTOP to the replicas, SIGKILL to the primary, and SIGCONT to the replicas, each "
        "time including their children. Later start the primary again with its files."
    )

    @classmethod
    def commands_by_hand(cls, fault: FaultSpan) -> FaultCommands:
        node, paused = fault.details["node"], fault.details["paused"]
        return FaultCommands(
            prepare=[f"signal STOP {each}" for each in paused],
            inject=[f"stop KILL {node}"],
            resume=[f"signal CONT {each}" for each in paused],
            heal=[f"start {node}"],
        )


class MoveAndKill(Compound):
    """Start a slot migration, then kill the primary of the source or destination shard. The target
    must have several shards."""

    name = "move-and-kill"
    steps = (start_migration, wait("after_ms"), select_migrating_primary, kill)
    traits = replace(
        KILL_TRAITS, disturbs=frozenset({"processes", "roles"}), moves_slots=True, often=True
    )
    tags = frozenset({"kills", "hands-over", "kills-when-injected", "reshards"})
    requires = (KILLS, *MoveSlots.requires)
    parameters = {
        **MoveSlots.parameters,
        "whose": Parameter(
            Literal["source", "target"],
            "the shard whose primary is killed: the `source` or the `target` of the migration",
        ),
        "after_ms": Parameter(
            integer(0, 60_000),
            "the time from the start of the migration to the kill (random: up to 160 ms, about "
            "the duration of one migration). Random times are mostly short for the source "
            "shard, whose first steps are brief, and at least 80 ms for the target shard, "
            "which receives no data earlier",
        ),
    }
    records = ("node", "was_primary", *MoveSlots.records)
    measures, effective_if = Kill.measures, Kill.effective_if
    sentence, detail = "{node} was killed", f"after {MoveSlots.sentence}"

    def draw(self, chance: DrawContext, system: System[Any, Any]) -> Arguments:
        """Choose the slots to migrate, which shard's primary to kill, and when."""
        whose = chance.rng.choice(("source", "target"))
        share = chance.rng.random() ** 2 if whose == "source" else 1 - chance.rng.random() / 2
        after_ms = round(MIGRATION_MS * share)
        return {**super().draw(chance, system), "whose": whose, "after_ms": after_ms}

    def injection_ms(self, arguments: Arguments, target: Database) -> int:
        """Reserve time for a longer wait than the random ones, which would shorten the kill."""
        return max(0, int(arguments["after_ms"]) - MIGRATION_MS)


def _stale_majority_steps(harm: Step) -> Sequence[Step]:
    """Return steps that leave the log with a majority that lacks the last committed record.

    One replica lags, a second loses the record through `harm`, and the third is partitioned. A
    correct log waits for the third. This exceeds the target's fault tolerance, so no random plan
    produces it, but one copy of every record survives.
    """
    return (
        select_log_replicas,
        block(links_around("behind")),
        wait("behind_ms"),
        block_next(links_around("cut_off"), beyond_tolerance=True),
        harm,
        switch_partition,
        restart_log_replica,
    )


class WipeBehind(Compound):
    """Make one transaction log replica lag, erase the second's disk, and partition the third. The
    first is partitioned briefly, and reconnects when the second restarts with an empty disk. The
    log must then wait for the third."""

    name = "wipe-behind"
    steps = _stale_majority_steps(wipe_log_replica)
    traits = replace(
        KILL_TRAITS,
        disturbs=frozenset({"links", "processes", "disks"}),
        in_all=False,
        stops_everything=True,
        partitions=True,
    )
    tags = frozenset({"kills"})
    requires = (WIPES, LOG, NODE_LINKS)
    parameters = {
        "number": replace(
            LOG_REPLICA,
            doc="the number of the transaction log replica that lags, starting at 1; the next log "
            "replica is killed",
        ),
        "behind_ms": Parameter(
            integer(1, 10_000),
            "how long the lagging log replica is partitioned (random: 250 to 450 ms, because "
            "the other log replicas may have to elect a leader first)",
            uniform(250, 450),
        ),
    }
    waits = ("behind_ms",)
    records: ClassVar[Sequence[str]] = ("process", "behind", "cut_off")
    measures: ClassVar[Sequence[str]] = (*LOST_REPLICA_MEASURES, *Partition.measures)
    effective_if = Partition.effective_if
    sentence = "{process} restarted with an empty disk"
    detail = "while {behind} was lagging and {cut_off} was partitioned"


class DamageBehind(WipeBehind):
    """Make one transaction log replica lag, corrupt the second, and partition the third. The first
    is partitioned briefly, and reconnects when the second restarts with a flipped bit in its last
    records. The log must then wait for the third.

    A log that mistakes the corruption for a torn write continues without the last record.
    """

    name = "damage-behind"
    steps = _stale_majority_steps(damage_log_replica)
    requires = (DAMAGES, LOG, NODE_LINKS)
    parameters = {
        **WipeBehind.parameters,
        "place": replace(BIT_POSITION, doc=f"{BIT_POSITION.doc} of the last 256 bytes of the log"),
    }
    records = (*WipeBehind.records, "file")
    measures = (*LOST_REPLICA_MEASURES, "noticed", *Partition.measures)
    sentence = "{process} restarted with a flipped bit in its file {file}"
