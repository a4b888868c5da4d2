"""Administrative actions that rewrite a database's storage while clients use it."""

from abc import abstractmethod
from typing import Any

from harness.db import Operations
from harness.errors import EnvironmentFailed
from harness.nemesis import victims
from harness.nemesis.availability import target_has
from harness.nemesis.definition import ANY_NODE, CompletedFault, Definition, victim_fields
from harness.nemesis.protocol import Arguments, Effect, Layer, Traits
from harness.nemesis.system import System


class Compacts(Operations):
    """A database that can discard the old revisions of its keys."""

    @abstractmethod
    async def compact(self, node: str) -> Effect:
        """Discard all revisions before the node's current revision, and observe the result."""


class Defragments(Operations):
    """A database that can rewrite a node's data file to release unused space."""

    @abstractmethod
    async def defragment(self, node: str) -> Effect:
        """Rewrite the node's data file, and observe the result."""


class _Maintenance(Definition):
    """A fault that calls the target's method of the same name."""

    tags = frozenset({"momentary"})
    # The first layer, so that overlapping faults hit a node that has just rewritten its storage.
    traits = Traits(
        layer=Layer.LINKS, disturbs=frozenset({"processes"}), in_all=False, administrative=True
    )
    parameters = {"victim": ANY_NODE}
    records = ("node", "was_primary")

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> CompletedFault:
        node = victims.resolve(arguments["victim"], system)
        did = victim_fields(system, node)
        try:
            effect = await getattr(system.target, type(self).name)(node)
        except EnvironmentFailed as e:
            # The fault is not skipped, because a request that timed out may still be executed.
            effect = Effect(False, {"error": str(e)})
        return CompletedFault(did, effect)


class Compact(_Maintenance):
    """Discard the old revisions of all keys, as `etcdctl compact` does."""

    name = "compact"
    requires = (target_has(Compacts, "compaction"),)
    measures = ("revision", "error")
    effective_if = "a revision that was readable is refused as compacted"
    sentence = "a compaction was requested at {node}"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "discards the earlier revisions of all keys"


class Defragment(_Maintenance):
    """Make a node rewrite its data file, as `etcdctl defrag` does."""

    name = "defragment"
    requires = (target_has(Defragments, "defragmentation"),)
    measures = ("bytes_before", "bytes_after", "error")
    effective_if = "the node's database shrank"
    sentence = "a defragmentation was requested at {node}"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None
