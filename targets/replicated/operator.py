"""Manual failover: the harness promotes replicas, as an operator would.

The harness may promote a replica that lacks writes, because their loss is what a run should show.
But its own mistakes must not be blamed on the database. REPLICAOF NO ONE can take effect although
its reply times out, and giving up then would leave two primaries. So the harness remembers such
nodes, and repeats the role change before it checks recovery. If that fails, the run is unknown.
"""

import asyncio
import contextlib
from collections.abc import Collection, Iterator, Sequence
from typing import Any

import redis.exceptions as rx

from harness.db import TargetOptions
from harness.environments.protocol import Environment
from harness.environments.shielded import shielded
from harness.errors import EnvironmentFailed, NotExecuted, StepIncomplete
from harness.history.schema.deployment import Repair
from harness.inputs.suggestions import Suggestion
from harness.printing import echo
from harness.redis.requirements import FAULT_COMMANDS
from harness.topology import Shard
from targets.control import POLL_S, suppress_unless_refused
from targets.replicated.base import ReplicatedDatabase
from targets.replicated.restoration import OriginalRoles

PROMOTION_TIMEOUT_NS = 5 * 10**9

ASYNC_REPLICATION_ADVICE = Suggestion(
    "Replication is asynchronous, so a promoted replica is missing any writes that had not "
    "reached it. WAIT reports how many replicas have received a write; a write that all replicas "
    "have received survives a failover."
)
FSYNC_ALWAYS_ADVICE = Suggestion(
    "With appendfsync everysec, the default, a node that loses power can lose the last one or two "
    "seconds of writes. On ext4, its AOF can also end with zeros, and the node then refuses to "
    "start. Remove the zeros with redis-check-aof --fix on the last incremental file, or on "
    "Redis 8.4 and later with "
    "aof-load-corrupt-tail-max-size 4096 (docs/findings/aof-zero-tail.md). "
    "With {options}, a write is synced to disk before it is acknowledged.",
    {"appendfsync": "always"},
)
MIN_REPLICAS_ADVICE = Suggestion(
    "With {options}, a primary that has lost all its replicas rejects writes after "
    "min-replicas-max-lag seconds, which limits data loss to that period.",
    {"min-replicas-to-write": 1},
)


class OperatorFailover(ReplicatedDatabase):
    """A replicated database whose replicas the harness promotes with REPLICAOF."""

    fault_commands = {**FAULT_COMMANDS, "failover": "REPLICAOF ROLE"}

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        self._promoted: dict[str, str] = {}  # by node: the last node promoted in its shard
        # Nodes whose role change got no reply. It may have taken effect, or may still do so.
        self._unconfirmed: dict[str, None] = {}
        self._rejections: dict[str, str] = {}  # by node: the error reply to its last REPLICAOF
        self._requested_primaries: list[str] = []
        self.pending_repair: Repair | None = None

    def remedies(self, faults: Collection[str]) -> list[str]:
        """Return advice on how to lose fewer writes in a failover."""
        if "failover" not in faults and not (self.elects and faults):
            return []
        if self._can_require_replicas():
            return [ASYNC_REPLICATION_ADVICE, MIN_REPLICAS_ADVICE]
        return [ASYNC_REPLICATION_ADVICE]

    def _can_require_replicas(self) -> bool:
        """Return whether min-replicas-to-write is off, and --option can set it."""
        return self.starter is not None

    async def promote(self, node: str) -> dict[str, Any]:
        shard = self._known.current.of_node(node)
        assert shard is not None
        self._require_distinct_nodes()
        old = shard.primary
        before = await self.control.role(old, timeout_s=0.2) if old is not None else None
        try:
            offset = await self._make_primary(node)
        except EnvironmentFailed:
            # Undo a promotion that may have taken effect. On attached servers leave it, because
            # clients may already use the node.
            if self.starter is not None:
                await self.repoint([node])
            raise
        self._record_promotion(shard, node)
        return {
            "old": old,
            "new": node,
            "new_offset": offset,
            "old_offset": int(before[1]) if before is not None and before[0] == "master" else None,
        }

    def _require_distinct_nodes(self) -> None:
        """Raise `NotExecuted` if a role change could make a server replicate from itself."""
        if self._attached is not None and self._attached.duplicates:
            raise NotExecuted(
                f"{self._attached.duplicates}; to let the harness change roles, list each server "
                "only once in --nodes"
            )

    async def _make_primary(self, node: str) -> int:
        """Make a replica a primary, and return its replication offset.

        Retries until ROLE confirms the change, because on a busy machine REPLICAOF NO ONE can take
        effect although its reply times out.
        """
        deadline = self.env.now() + PROMOTION_TIMEOUT_NS
        self._unconfirmed.setdefault(node)
        while True:
            with suppress_unless_refused(), self.promoting(node):
                await self.control.ask(node, "REPLICAOF", "NO", "ONE")
            role = await self.control.role(node)
            if role is not None and role[0] == "master":
                self._unconfirmed.pop(node, None)
                return int(role[1])
            if self.env.now() > deadline:
                raise EnvironmentFailed(
                    f"{node} did not become a primary; its reply to ROLE was {role}"
                )
            await asyncio.sleep(POLL_S)

    def _record_promotion(self, shard: Shard, node: str) -> None:
        self._known.set_primary(shard, node)
        self._promoted |= dict.fromkeys(shard.nodes, node)
        if self._attached is not None:
            self._attached.record_promotion(shard, node)

    async def repoint(self, nodes: Sequence[str]) -> list[str]:
        reached = []
        for node in nodes:
            followed = self.followed_by(node)
            if followed is None or node == followed:
                continue
            host, port = self.env.address(followed, seen_from=node)
            self._unconfirmed.setdefault(node)
            try:
                await self.control.ask(node, "REPLICAOF", host, port)
            except EnvironmentFailed as e:
                if isinstance(e.__cause__, rx.ResponseError):
                    self._rejections[node] = str(e.__cause__)
                continue
            self._rejections.pop(node, None)
            self._unconfirmed.pop(node, None)
            reached.append(node)
        return reached

    # --- role changes that got no reply

    async def restart(self, node: str) -> None:
        self._unconfirmed.setdefault(node)
        await super().restart(node)
        if self.starter is None:
            await self._demote_if_superseded(node)
        else:
            self._unconfirmed.pop(node, None)

    async def _demote_if_superseded(self, node: str) -> None:
        """Demote a restarted primary if another node was promoted while it was down."""
        promoted = self._promoted.get(node, node)
        is_stale_primary = promoted != node and await self.control.is_primary(node)
        if is_stale_primary:
            await self.repoint([node])
        # None means no reply, and then `settle` queries the node again.
        elif is_stale_primary is not None:
            self._unconfirmed.pop(node, None)

    async def settle(self, timeout_s: float) -> None:
        try:
            await super().settle(timeout_s)
        except EnvironmentFailed as e:
            unresponsive = [
                node for node in self.env.nodes if not await self.control.is_responsive(node)
            ]
            if unresponsive or not self._unconfirmed:
                raise
            for node, error in self._rejections.items():
                raise StepIncomplete(f"{node} rejected REPLICAOF ({error}): {e}") from e
            unconfirmed = ", ".join(self._unconfirmed)
            raise StepIncomplete(
                f"{unconfirmed} did not reply to a role change command: {e}"
            ) from e

    async def _refresh_primaries(self) -> None:
        for node in self.env.nodes:
            if node in self._unconfirmed:
                await self._finish_role_change(node)
        await super()._refresh_primaries()

    async def _has_expected_role(self, node: str) -> bool:
        if node in self._unconfirmed:
            await self._finish_role_change(node)
        return await super()._has_expected_role(node)

    async def _finish_role_change(self, node: str) -> None:
        """Finish a role change whose reply timed out.

        Either the node gets the role that clients expect, or, if the shard has failed over
        meanwhile, clients are sent to the new primary.
        """
        if self._attached is not None:
            await self._attached.claims.now()
        shard = self._known.current.of_node(node)
        if shard is None or shard.primary is None:
            return
        primary = shard.primary
        is_still_primary = await self.control.is_primary(primary)
        if is_still_primary is False:
            new = [other for other in shard.replicas if await self.control.is_primary(other)]
            if len(new) != 1:
                return  # `settle` polls again
            primary = new[0]
        elif is_still_primary is None:
            return
        self._unconfirmed.pop(primary, None)
        if primary != shard.primary or (self.starter is None and node == primary):
            self._record_promotion(shard, primary)
            await self.repoint(shard.nodes)
        elif node != primary:
            await self.repoint([node])

    # --- restoring attached servers

    @contextlib.contextmanager
    def promoting(self, node: str) -> Iterator[None]:
        """Remember a promotion before it is requested, because an interrupt may follow."""
        self._require_distinct_nodes()
        self._requested_primaries.append(node)
        try:
            yield
        except NotExecuted:
            self._requested_primaries.remove(node)
            raise

    async def close(self) -> None:
        roles = self._attached.original_roles if self._attached else None
        try:
            if roles is not None and self._requested_primaries and not self.elects:
                await shielded(self._restore(roles))
        finally:
            await super().close()

    async def _restore(self, roles: OriginalRoles) -> None:
        try:
            repair = await roles.restore(self._requested_primaries)
        except asyncio.CancelledError:  # a second Ctrl-C cancels even shielded tasks
            echo("restoring the original roles; another Ctrl-C leaves them changed", err=True)
            repair = await roles.restore(self._requested_primaries)
        self.pending_repair = repair
        # The verdict repeats this, but a run that ends with an error has no verdict.
        for line in (repair.text, *repair.commands) if repair else ():
            echo(line, err=True)
