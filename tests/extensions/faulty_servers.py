"""Faulty variants of `redis-model`, each of which violates one guarantee."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from harness.environments.protocol import ProcessSpec
from harness.host import Host
from harness.redis.resp import OK, Command
from targets.engine.table import find
from targets.replicated.redis_model.commands import COMMANDS
from targets.replicated.redis_model.node import Node
from targets.replicated.redis_model.replication import ReplicaSession
from targets.replicated.redis_model.target import RedisModel

FALSE_REPLIES: dict[str, Any] = {
    "SET": OK,
    "SADD": 1,
    "INCRBY": 1,
    "RPUSH": 1,
    "DEL": 1,
    "BLPOP": None,
    "EVAL": None,
}


class FaultyNode(Node):
    """A node that executes `CORRECT_REQUESTS` requests correctly, and later ones with a defect.

    Subclasses implement the defect in `execute_with_defect`.
    """

    CORRECT_REQUESTS = 0
    executed = 0

    def execute(self, session: ReplicaSession, commands: Sequence[Command]) -> list[Any]:
        self.executed += 1
        if self.executed <= self.CORRECT_REQUESTS:
            return super().execute(session, commands)
        return self.execute_with_defect(session, commands)

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        """Execute the commands with this node's defect. Subclasses override this method."""
        return super().execute(session, commands)

    def execute_correctly(self, session: ReplicaSession, commands: Sequence[Command]) -> list[Any]:
        """Execute the commands correctly."""
        return super().execute(session, commands)

    def writes(self, command: Command) -> bool:
        spec = find(self._table, command)
        return spec is not None and (spec.write or spec.name == "EVAL")

    def name_of(self, command: Command) -> str:
        spec = find(self._table, command)
        return "" if spec is None else spec.name


class StoresNothing(FaultyNode):
    """Acknowledges writes without storing them."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        return [
            FALSE_REPLIES.get(self.name_of(c), OK)
            if self.writes(c)
            else self.execute_correctly(session, [c])[0]
            for c in commands
        ]


class DropsWrites(StoresNothing):
    """Works correctly for 300 requests, then acknowledges writes without storing them."""

    CORRECT_REQUESTS = 300


class AnswersFromACopy(FaultyNode):
    """Serves reads from a stale copy of the data, which it refreshes periodically."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        copies: dict[Command, Any] = self.__dict__.setdefault("_copies", {})
        if self.executed % 150 == 0:
            copies.clear()
        replies = []
        for c in commands:
            if self.writes(c):
                replies += self.execute_correctly(session, [c])
            else:
                if c not in copies:
                    copies[c] = self.execute_correctly(session, [c])[0]
                replies.append(copies[c])
        return replies


class CachesPlainReads(FaultyNode):
    """Repeats its first reply to each GET or LRANGE that is not in a transaction."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        replies = self.execute_correctly(session, commands)
        if len(commands) > 1 or self.name_of(commands[0]) not in ("GET", "LRANGE"):
            return replies
        cache: dict[Command, list[Any]] = self.__dict__.setdefault("_cache", {})
        return cache.setdefault(commands[0], replies)


class CachesPlainReplicaReads(CachesPlainReads):
    """Has the cache only while it is a replica."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        if self.link is None:
            return self.execute_correctly(session, commands)
        return super().execute_with_defect(session, commands)


class ExecutesTwice(FaultyNode):
    """Executes every twentieth write twice."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        replies = self.execute_correctly(session, commands)
        if self.executed % 20 == 0 and all(self.name_of(c) != "BLPOP" for c in commands):
            self.execute_correctly(session, [c for c in commands if self.writes(c)])
        return replies


class ForgetsTimesToLive(FaultyNode):
    """Stores keys without their TTLs."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        replies = self.execute_correctly(session, commands)
        for key in list(self.engine.keys):
            if self.engine._state.expires.get(key) is not None:
                self.execute_correctly(session, [(b"PERSIST", key)])
        return replies


class ExpiresEarly(FaultyNode):
    """Deletes keys that have a TTL as soon as the next command arrives."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        for key in list(self.engine._state.expires)[:1]:
            self.execute_correctly(session, [(b"DEL", key)])
        return self.execute_correctly(session, commands)


class ReordersQueues(FaultyNode):
    """Pushes every tenth element to the wrong end."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        if self.executed % 10 == 0:
            commands = [(b"LPUSH", *c[1:]) if c[0] == b"RPUSH" else c for c in commands]
        return self.execute_correctly(session, commands)


class SwapsReplies(FaultyNode):
    """Occasionally sends a client the previous reply to another client.

    It behaves correctly at first, because a run cannot start without the reply to ROLE.
    """

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        replies = self.execute_correctly(session, commands)
        last = self.__dict__.get("_last")
        self._last = (session, replies)
        swaps = self.executed > 100 and self.executed % 25 == 0
        if swaps and last is not None and last[0] is not session:
            return list(last[1])
        return replies


class CutsLongValues(FaultyNode):
    """Truncates arguments to 1,024 bytes, except the source of scripts."""

    def cut(self, word: bytes) -> bytes:
        return word[:1024]

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        kept = [2 if self.name_of(c) == "EVAL" else 1 for c in commands]
        cut = [(*c[:n], *map(self.cut, c[n:])) for c, n in zip(commands, kept, strict=True)]
        return self.execute_correctly(session, cut)


class CutsAtNul(CutsLongValues):
    """Truncates each argument at its first NUL byte."""

    def cut(self, word: bytes) -> bytes:
        return word.partition(b"\0")[0]


class ForgetsOldKeys(FaultyNode):
    """Deletes all keys except the newest 300."""

    def execute_with_defect(
        self, session: ReplicaSession, commands: Sequence[Command]
    ) -> list[Any]:
        replies = self.execute_correctly(session, commands)
        for key in list(self.engine.keys)[:-300]:
            self.execute_correctly(session, [(b"DEL", key)])
        return replies


class DivergesAReplica(FaultyNode):
    """As a replica, skips every fourth replicated entry but still counts it as applied."""

    def apply(self, entries: Sequence[Command]) -> None:
        self.executed += 1
        if self.executed % 4 or entries[0][0] in (b"PING", b"REPLCONF"):
            super().apply(entries)
        else:
            self.propagate(entries)


class LosesAReplica(FaultyNode):
    """A replica loses all its keys once, in the middle of a run."""

    def apply(self, entries: Sequence[Command]) -> None:
        super().apply(entries)
        self.executed += 1
        if self.executed == 300:
            self.engine.clear()


class FaultyRedisModel(RedisModel):
    """A `redis-model` target that runs a faulty node class."""

    name = "lying"
    node: type[FaultyNode] = FaultyNode

    def spec(self, node: str) -> ProcessSpec:
        primary = self.primary_of(node)
        primary = None if primary == node else primary
        settings, kind = self._settings, self.node

        async def main(host: Host) -> None:
            await kind(host, settings, COMMANDS).run(primary)

        return replace(super().spec(node), main=main)


def target(kind: type[FaultyNode]) -> type[FaultyRedisModel]:
    """Return a target class whose nodes are instances of `kind`."""
    return type(
        f"Target{kind.__name__}",
        (FaultyRedisModel,),
        {"node": kind, "name": f"lying-{kind.__name__}"},
    )


TargetStoresNothing = target(StoresNothing)
TargetDropsWrites = target(DropsWrites)
TargetAnswersFromACopy = target(AnswersFromACopy)
TargetCachesPlainReads = target(CachesPlainReads)
TargetCachesPlainReplicaReads = target(CachesPlainReplicaReads)
TargetExecutesTwice = target(ExecutesTwice)
TargetForgetsTimesToLive = target(ForgetsTimesToLive)
TargetExpiresEarly = target(ExpiresEarly)
TargetReordersQueues = target(ReordersQueues)
TargetSwapsReplies = target(SwapsReplies)
TargetCutsLongValues = target(CutsLongValues)
TargetCutsAtNul = target(CutsAtNul)
TargetForgetsOldKeys = target(ForgetsOldKeys)
TargetDivergesAReplica = target(DivergesAReplica)
TargetLosesAReplica = target(LosesAReplica)
