"""Repeats the workload's final reads at every node, until all nodes answer and agree.

Each node is held to what it promises. If every node serves clients, the reads enter the history,
where the workload's checks apply the claimed consistency model. A follower only has to converge,
so its reads stay out of the history. Followers may also refuse reads, if all of them do so and none
served any in the run. A node of a sharded store may refuse the keys that other nodes serve.
"""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.history.event_types.observations import FOLLOWER_READS, REPLICAS, BlindSpot
from harness.history.events import Difference, ReplicasCompared
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of
from harness.running.context import RunContext
from harness.running.execution.examination.examiner import (
    Examiner,
    all_nodes_serve,
    can_examine,
)
from harness.topology import Shard
from harness.wording.sentences import join_with_and

MAX_DIFFERENCES: Final = 5  # a line of the history has a size limit
EXCERPT_CHARS: Final = 60
# Followers that have served no read are taken not to serve reads after this many attempts.
FOLLOWER_ATTEMPTS: Final = 3


async def examine_nodes(run: RunContext) -> None:
    """Require a single leader, and compare the nodes, unless the target's own probes do that."""
    if run.target.protocol and not run.workload.any_key:
        return  # the final reads of a protocol's own workloads include clocks and idle times
    compares = "compare_replicas" in run.probes.unchecked()
    if not (compares or all_nodes_serve(run)) or not await can_examine(run):
        return
    run.begin("examine", "reading at every node")
    async with contextlib.aclosing(Examiner(run)) as examiner:
        await _await_single_leader(run, examiner)
        reads, topology = _final_reads(run, examiner), run.target.topology()
        for shard in topology.shards:
            own = [op for op in reads if topology.of_keys(run.workload.keys_of(op)) is shard]
            if own and not run.recovery_failed:
                await _ShardReader(run, examiner, shard, own).examine(compares=compares)


async def _await_single_leader(run: RunContext, examiner: Examiner) -> None:
    """Wait until no shard has two nodes that claim to be its leader."""
    always_several = run.began_with_several_leaders
    if run.target.leaderless or (always_several and all_nodes_serve(run)):
        return
    problems: dict[str, str] = {}
    async for _ in examiner.rounds(brief=always_several):
        problems = {
            shard.name: f"both {shard.primary} and {shard.rival} claimed to be the leader"
            for shard in run.target.topology().shards
            if shard.rival
        }
        if not problems:
            return
    if not always_several:
        examiner.conclude("leader", problems)
        return
    for shard, problem in problems.items():
        advice = "check that the query for the leader matches only the leader"
        examiner.note_blind_spot(shard, f"{problem} from the start; {advice}")


def _final_reads(run: RunContext, examiner: Examiner) -> list[Op]:
    """Return the distinct final operations that only read, so that a drain is never repeated."""
    first = examiner.recorded.final_index
    final = () if first is None else examiner.recorded.table.between("call", first)
    # A kind of read that never succeeded is more likely missing in the client than refused.
    kinds = examiner.succeeded.intersection(run.workload.reads)
    distinct = {
        (op.f, repr(op.value)): op
        for op in (pair.invoke for pair in final)
        if op.f in kinds and op.node is None
    }
    return list(distinct.values())


@dataclass
class _Read:
    """A final read, with the state that each node last returned for it.

    Attributes:
        refusals: The errors of the nodes that do not own the key.
    """

    op: Op
    states: dict[str, Any] = field(default_factory=dict)
    refusals: dict[str, str] = field(default_factory=dict)

    def owners_among(self, nodes: Sequence[str]) -> list[str]:
        return [node for node in nodes if node not in self.refusals]

    def agrees_at(self, nodes: Sequence[str]) -> bool:
        owners = self.owners_among(nodes)
        states = [self.states[node] for node in owners if node in self.states]
        return 0 < len(states) == len(owners) and all(each == states[0] for each in states)


class _ShardReader:
    """Reads the keys of one shard at each of its nodes."""

    def __init__(
        self, run: RunContext, examiner: Examiner, shard: Shard, reads: Sequence[Op]
    ) -> None:
        self._run, self._examiner, self._shard = run, examiner, shard
        self._reads = [_Read(op) for op in reads]
        self._is_recorded = all_nodes_serve(run)
        by_name = (
            p.outcome.node
            for p in examiner.recorded.table.examples()
            if p.invoke.node and p.type == "ok"
        )
        self._serving = set(shard.nodes if self._is_recorded else by_name)  # in any role
        self._primary = shard.primary
        self._leaders: set[str | None] = set()  # in any round
        self._nodes = list(shard.nodes)  # those that the last round compared
        self._errors: dict[str, str] = {}  # by node, in the last round
        self._rounds = 0

    async def examine(self, *, compares: bool) -> None:
        if not self._nodes[1:]:  # the workload's own final reads were the first round
            self._reads = self._unanswered()
        pending, since = self._reads, self._run.now()
        async for _ in self._examiner.rounds(brief=not self._examiner.has_numbered_keys):
            await self._read_everywhere(pending)
            if not (pending := [each for each in self._reads if not each.agrees_at(self._nodes)]):
                break
        problems = {}
        for node, error in self._errors.items():
            if node not in self._nodes:
                what = f"{node} was not compared, because it serves no reads: {error}"
                self._run.note(BlindSpot(observation=FOLLOWER_READS, what=what, where=node))
            elif pending and node in {*self._serving, self._primary}:
                problems[node] = f"{node} still did not answer reads: {error}"
            elif pending:
                what = f"{node} could not be compared, although followers serve reads: {error}"
                self._run.note(BlindSpot(observation=REPLICAS, what=what, where=node))
        if orphan := next((each for each in pending if not each.owners_among(self._nodes)), None):
            error = orphan.refusals[self._nodes[0]]
            problems[self._shard.name] = f"no node served key {self._name(orphan)}: {error}"
        self._note_unread_nodes()
        self._examiner.conclude("reads", problems)
        if compares and self._replicated_keys():
            self._run.note(replace(self._comparison(pending), since=since))

    def _note_unread_nodes(self) -> None:
        """Report each node that refused all reads, unless it may simply own none of the keys."""
        for node in self._nodes:
            if not self._reads or any(node not in each.refusals for each in self._reads):
                continue
            served = (p.outcome.node for p in self._examiner.recorded.table.succeeded())
            # Only with numbered keys does the examination of writes find a key that the node owns.
            if not self._examiner.has_numbered_keys or node in served:
                error = self._reads[0].refusals[node]
                what = f"reads at {node} were not tested, as it refused all keys: {error}"
                self._examiner.note_blind_spot(node, what)

    def _replicated_keys(self) -> int:
        return sum(len(each.owners_among(self._nodes)) > 1 for each in self._reads)

    def _name(self, read: _Read) -> str:
        return str(key_of(read.op) if self._examiner.has_numbered_keys else read.op.f)

    async def _read_everywhere(self, reads: Sequence[_Read]) -> None:
        """Perform one round. An election may have replaced the leader since the previous round."""
        shard = self._run.target.topology().shard_named(self._shard.name) or self._shard
        self._primary = shard.primary or self._primary
        self._leaders.add(self._primary)
        self._rounds += 1
        self._errors.clear()
        awaited = set(self._run.probes.absent) - {self._primary}  # a provider is replacing them
        present = (node for node in shard.nodes if node not in awaited)
        # The leader comes last, because checks take a key's last read as its final value.
        self._nodes = sorted(present, key=lambda node: node == self._primary)
        for node in self._nodes:
            await self._read_at(node, reads)
        if self._primary and self._rounds >= FOLLOWER_ATTEMPTS and self._only_leaders_serve():
            self._nodes = [self._primary]

    def _only_leaders_serve(self) -> bool:
        answered = {node for each in self._reads for node in each.states}
        followers = self._nodes[:-1]
        refuse = all(node in self._errors and node not in self._serving for node in followers)
        return refuse and answered <= self._leaders

    def _unanswered(self) -> list[_Read]:
        by_index = self._examiner.recorded.by_index
        return [each for each in self._reads if by_index[each.op.index].type != "ok"]

    def _new_process(self) -> int:
        process = self._run.next_process
        self._run.next_process += self._run.spec.concurrency
        return process

    async def _read_at(self, node: str, reads: Sequence[_Read]) -> None:
        """Read at one node as a new process, and stop at its first error."""
        run, process = self._run, self._new_process()
        for read in reads:
            op = replace(read.op, index=run.recorder.index, time=run.now(), process=process)
            if self._is_recorded:
                run.recorder(op)
            elif node != self._primary:
                op.node = node  # the client then connects read-only
            done = await self._examiner.invoke(op, node)
            if self._is_recorded:
                run.recorder(replace(done, index=run.recorder.index, time=run.now()))
            error = done.error or f"the outcome was {done.type}"
            if node not in read.states and self._examiner.is_foreign_key(op, done):
                read.refusals[node] = error
                process = self._new_process()  # the outcome may be `info`, which ends a process
                continue
            read.refusals.pop(node, None)
            if done.type != "ok":
                self._errors[node] = error
                return
            if op.node is not None and done.node != node:
                self._errors[node] = f"it redirected the read to {done.node}"
                return
            read.states[node] = run.workload.state_in(done)

    def _comparison(self, pending: Sequence[_Read]) -> ReplicasCompared:
        """Compare the nodes that answered the whole last round."""
        answered = [node for node in self._nodes if node not in self._errors]
        differences = [each for read in pending for each in self._differences(read, answered)]
        error = None
        if pending and (silent := [node for node in self._nodes if node in self._errors]):
            error = f"{join_with_and(silent)} did not answer the final reads"
        if differences and not self._examiner.has_numbered_keys:
            first, differences = differences[0], []
            error = (
                f"a final read returned {first.at_node} at {first.node}, but {first.at_primary} at "
                f"{first.primary}; if both mean the same data, define state_in() in the workload"
            )
        *replicas, reference = self._nodes
        return ReplicasCompared(
            keys=len(self._reads),
            held=self._replicated_keys(),
            primary=reference,
            replicas=replicas,
            looks=self._rounds,
            differences=differences[:MAX_DIFFERENCES],
            count=len(differences),
            error=error,
            leaderless=self._primary not in answered,
        )

    def _differences(self, read: _Read, nodes: Sequence[str]) -> list[Difference]:
        """Compare each node with the leader or, without one, with the most common state."""
        states, nodes = read.states, read.owners_among(nodes)
        votes = {a: sum(states[a] == states[b] for b in nodes) for a in nodes}
        reference = max(nodes, key=lambda node: (node == self._primary, votes[node]), default="")
        return [
            Difference(
                key=self._name(read),
                primary=reference,
                node=node,
                at_primary=_excerpt(states[reference], states[node]),
                at_node=_excerpt(states[node], states[reference]),
            )
            for node in nodes
            if states[node] != states[reference]
        ]


def _excerpt(state: Any, other: Any) -> str:
    """Return the part of a state's JSON in which it begins to differ from another state."""
    text, other_text = (
        msgspec.json.encode(each, enc_hook=repr).decode() for each in (state, other)
    )
    differing = (i for i, (a, b) in enumerate(zip(text, other_text, strict=False)) if a != b)
    start = max(0, next(differing, 0) - EXCERPT_CHARS // 2)
    end = start + EXCERPT_CHARS
    return f"{'…' if start else ''}{text[start:end]}{'…' if text[end:] else ''}"
