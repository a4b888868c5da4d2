"""Proves that the healed database accepts writes, by repeating a write that succeeded in the run.

The write goes to an unused key, where it can be neither a duplicate nor a no-op. It follows every
comparison and audit, and stays out of the history, so no other check has to know about it.
"""

import contextlib
import itertools
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.account.attempts import may_have_written, write_test
from harness.checkers.health.recovery import last_fault_end
from harness.environments.protocol import runs_models
from harness.history.operations import Op
from harness.history.table import OperationTable
from harness.history.values.keyed_values import key_of
from harness.running.context import RunContext
from harness.running.execution.examination.examiner import (
    Examiner,
    all_nodes_serve,
    can_examine,
)
from harness.running.execution.examination.stuck_operations import retry_stuck_operations
from harness.topology import SLOTS, Shard

MAX_KEYS_TRIED: Final = 4 * SLOTS  # in the search for a key that a given shard serves
KEYS_TRIED_PER_NODE: Final = 16  # times the number of nodes, in the search for a node's own key


async def examine_writes(run: RunContext) -> None:
    """Write to each shard, through every node that accepts the clients' writes."""
    # The target's own probe, such as a DEL, may succeed where the workload's writes do not. It
    # suffices for a Python model, where further messages would change the trace of every seed.
    has_probe = "await_writes" not in run.probes.unchecked()
    if has_probe and (runs_models(run.env) or not run.workload.any_key):
        return
    if not await can_examine(run):
        return
    run.begin("examine-writes", "checking that writes succeed")
    async with contextlib.aclosing(Examiner(run)) as examiner:
        is_proof = examiner.has_numbered_keys
        if has_probe and not is_proof:
            return
        writes = examiner.recorded.table.where(lambda p: p.invoke.f not in run.workload.reads)
        # The lowest numbers are ordinary keys, whereas high ones can have a special meaning.
        succeeded = _first_writes(run, writes, key_of if is_proof else lambda op: 0)
        if not succeeded:
            return
        used = {key_of(p.invoke) for p in writes.examples("key")} if is_proof else set()
        unused = (key for key in itertools.count() if key not in used)
        writer = _Writer(run, examiner, succeeded, unused)
        problems = await writer.write_everywhere()
        if is_proof and not (problems or has_probe):
            problems = await retry_stuck_operations(run, examiner)
        if is_proof or not problems:
            examiner.conclude("writes", problems)
            return
        for where, problem in problems.items():
            if not writer.may_be_duplicate(where):
                examiner.note_blind_spot(where, problem)


def _first_writes(run: RunContext, writes: OperationTable, rank: Callable[[Op], int]) -> list[Op]:
    """Return the first effective write of each kind, ordered by its key's rank and then by time."""
    found: list[Op] = []
    for f, of_kind in writes.succeeded().groups(lambda p: p.invoke.f).items():
        if not f.startswith("cas"):  # which needs an existing key
            by_rank = of_kind.groups(lambda p: rank(p.invoke), by="key")
            ordered = (pair for each in sorted(by_rank) for pair in by_rank[each])
            found += itertools.islice((p.invoke for p in ordered if _wrote(run, p.outcome)), 1)
    return sorted(found, key=lambda op: (rank(op), op.index))


def _wrote(run: RunContext, done: Op) -> bool:
    return may_have_written(done, write_test(run.workload))


class _Attempt(NamedTuple):
    op: Op
    done: Op


class _Writer:
    """Repeats the first successful write of each kind, until one of them succeeds again."""

    def __init__(
        self, run: RunContext, examiner: Examiner, succeeded: list[Op], keys: Iterator[int]
    ) -> None:
        self._run, self._examiner, self._keys = run, examiner, keys
        self._examples = {op.f: op for op in succeeded}

    async def write_everywhere(self) -> dict[str, str]:
        """Return the problems that remain at the deadline, by node or shard."""
        run, done, problems = self._run, set[str](), dict[str, str]()
        async for _ in self._examiner.rounds(brief=not self._examiner.has_numbered_keys):
            problems = {}
            for shard in run.target.topology().shards:
                for node in shard.nodes if all_nodes_serve(run) else (None,):
                    where = node or shard.name
                    if where in done or not shard.slots:
                        continue
                    if error := await self._write(shard, node):
                        name = node or shard.primary or "the database"
                        problems[where] = f"{name} still did not accept writes: {error}"
                    else:
                        done.add(where)
            if not problems:
                break
            if self._examiner.has_waited_briefly and all(map(self.may_be_duplicate, problems)):
                break
        return problems

    def may_be_duplicate(self, where: str) -> bool:
        """Return whether a refusal is no concern: the write was a repeat, and others worked."""
        if self._examiner.has_numbered_keys:
            return False
        run, recorded = self._run, self._examiner.recorded
        writes = recorded.table.where(lambda p: p.invoke.f not in run.workload.reads)
        recent = [p.done for p in writes.between("began", last_fault_end(recorded) or 0) if p.done]
        there = [done for done in recent if done.node == where or not all_nodes_serve(run)]
        return bool(there) and there[-1].type == "ok"

    async def _write(self, shard: Shard, node: str | None) -> str | None:
        """Try each kind of write. Return the first error, or None if one kind succeeded."""
        error = None
        for example in self._examples.values():
            if not (attempts := await self._write_own_key(example, shard, node)):
                continue  # the workload has no keys in this shard
            op, done = attempts[-1]
            if done.type == "ok" and _wrote(self._run, done):
                return await self._follow_up(op, node)
            if self._examiner.is_foreign_key(op, done) and await self._have_owners(attempts):
                self._require_recent_write(done)
                return None
            error = error or done.error or f"{op.f} had no confirmed effect"
        return error

    async def _write_own_key(self, example: Op, shard: Shard, node: str | None) -> list[_Attempt]:
        """Write to unused keys until one belongs to the node."""
        attempts = []
        keys = KEYS_TRIED_PER_NODE * len(shard.nodes) if self._examiner.has_numbered_keys else 1
        for _ in range(keys):
            if (op := self._on_unused_key(example, shard)) is None:
                break
            attempts.append(_Attempt(op, await self._examiner.invoke(op, node)))
            if not self._examiner.is_foreign_key(*attempts[-1]):
                break
        return attempts

    async def _have_owners(self, refused: list[_Attempt]) -> bool:
        """Return whether other nodes accept all these writes, so the node disowned no key."""
        for op, done in refused:
            if (await self._examiner.invoke_at_owner(op, done.node)).type != "ok":
                return False
        return True

    def _require_recent_write(self, refusal: Op) -> None:
        """Rely on the clients' writes for a node that owns no unused key, as with key ranges."""
        recorded, node = self._examiner.recorded, refusal.node
        recent = recorded.table.between("began", last_fault_end(recorded) or 0).succeeded()
        if not any(p.outcome.node == node and p.invoke.f in self._examples for p in recent):
            what = f"writes at {node} were not tested, as it refused all new keys: {refusal.error}"
            self._examiner.note_blind_spot(node or "", what)

    async def _follow_up(self, write: Op, node: str | None) -> str | None:
        op = self._run.workload.follow_up(write) if self._examiner.has_numbered_keys else None
        if op is None or op.f not in self._examiner.succeeded:
            return None
        done = await self._examiner.invoke(op, node)
        if done.type == "ok" and _wrote(self._run, done):
            return None
        return f"a {op.f} whose condition held did not succeed ({done.error or 'no match'})"

    def _on_unused_key(self, example: Op, shard: Shard) -> Op | None:
        workload, topology = self._run.workload, self._run.target.topology()
        value = workload.asked_now(example.f, example.value)
        values: Iterator[object] = iter([value])
        if self._examiner.has_numbered_keys:
            values = ([key, value[1]] for key in itertools.islice(self._keys, MAX_KEYS_TRIED))
        for each in values:
            op = replace(example, value=each, time=self._run.now())
            owner = topology.of_keys(workload.keys_of(op))
            if owner is not None and owner.name == shard.name:
                return op
        return None
