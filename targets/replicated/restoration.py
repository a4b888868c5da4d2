"""Returns attached servers to the roles that they had before the harness promoted a replica.

Other clients may still be writing, so the primary changes only by FAILOVER, which pauses writes
until the replica has caught up. Any step that could lose a write is left to the user.
"""

import asyncio
import contextlib
from collections.abc import Collection, Iterator, Mapping

import redis.exceptions as rx

from harness.environments.pods import DescribesPods
from harness.environments.protocol import Environment, peer_address
from harness.errors import EnvironmentFailed, NotExecuted
from harness.history.schema.deployment import Repair
from harness.host import Address
from harness.inputs.addresses import is_socket
from harness.printing import command_line
from harness.wording.sentences import join_with_and
from targets.control import MAX_POLL_S, ControlPath
from targets.replicated.address_book import AddressBook
from targets.replicated.discovery import InfoFields, followed_address, listed_replica_addresses
from targets.replicated.replication_state import lag_bytes, query_replication_of_nodes

RESTORE_TIMEOUT_S = 30.0  # allows for a failover that is in flight, and for a full sync
MAX_PAUSE_MS = 5000


class OriginalRoles:
    """The replication links of one shard at the start of a run."""

    def __init__(
        self,
        env: Environment,
        control: ControlPath,
        addresses: AddressBook,
        primary: str,
        info: Mapping[str, InfoFields],
    ) -> None:
        """Remember the links in `info`, which has each node's INFO REPLICATION."""
        self._env, self._control, self._addresses = env, control, addresses
        self._primary = primary
        self._followed = {n: at for n in info if (at := followed_address(info[n]))}
        self._upstreams = {n: addresses.node_at(at) for n, at in self._followed.items()}
        self._replicas = {at for each in info.values() for at in listed_replica_addresses(each)}
        self._role_labels = self._labels(primary).difference(*map(self._labels, self._followed))
        self._info: Mapping[str, InfoFields] = {}  # from the latest poll
        self._paused: set[str] = set()  # the nodes that may have executed our FAILOVER
        self._has_failover = True

    async def restore(self, promoted: Collection[str]) -> Repair | None:
        """Restore the links, or return how the user can.

        Args:
            promoted: The nodes that the harness has tried to promote.
        """
        deadline = self._env.now() + int(RESTORE_TIMEOUT_S * 1e9)
        await self._poll()
        if await self._is_managed(promoted):
            return None
        try:
            while problem := await self._advance():
                if self._env.now() > deadline:
                    return self._repair(f"after {RESTORE_TIMEOUT_S:g} s, {problem}")
                await asyncio.sleep(MAX_POLL_S)
                await self._poll()
        except EnvironmentFailed as e:
            return self._repair(str(e))
        return None

    async def _poll(self) -> None:
        self._info = await query_replication_of_nodes(self._control, self._env.nodes)

    def _primaries(self) -> list[str]:
        return [node for node, info in self._info.items() if info.get("role") == "master"]

    def _failing_over(self) -> list[str]:
        states = {node: info.get("master_failover_state") for node, info in self._info.items()}
        return [node for node, state in states.items() if state not in (None, "no-failover")]

    def _labels(self, node: str) -> set[tuple[str, str]]:
        env = self._env
        return set(env.pod_labels(node).items()) if isinstance(env, DescribesPods) else set()

    async def _is_managed(self, promoted: Collection[str]) -> bool:
        """Return whether there is evidence that something else manages the roles."""
        for node in (primaries := self._primaries()):
            if primaries == [node] and node != self._primary:
                moved = self._role_labels & self._labels(node) - self._labels(self._primary)
                if moved or node not in promoted:
                    return True
            with contextlib.suppress(EnvironmentFailed, ValueError):
                _, count = await self._control.ask(node, "PUBSUB", "NUMSUB", "__sentinel__:hello")
                if int(count):
                    return True
        return False

    async def _advance(self) -> str | None:
        """Take the next safe step, and return what remains to wait for, if anything.

        Raises `EnvironmentFailed` if waiting cannot help.
        """
        primaries = self._primaries()
        if busy := self._failing_over():
            return f"the failover of {busy[0]} has not finished"
        if len(primaries) > 1:
            raise EnvironmentFailed(f"{join_with_and(primaries)} each claim to be the primary")
        if not primaries:
            return "no node reports that it is the primary"
        if primaries != [self._primary]:
            return await self._hand_back(primaries[0])
        problems = [await self._relink(node) for node in self._followed]
        return next(filter(None, problems), None)

    async def _hand_back(self, current: str) -> str:
        if current in self._paused:  # another attempt would pause the writes again
            raise EnvironmentFailed(f"{current} aborted the failover")
        if (successor := self._successor(current)) is None:
            return f"{self._primary} is not a connected replica of {current}"
        if await self._send(current, *_failover_to(successor)):
            self._paused.add(current)
        return f"{current} is still the primary{self._control.last_error(current)}"

    def _successor(self, current: str) -> Address | None:
        """Return the address under which the current primary lists the original primary.

        FAILOVER needs a direct replica, so in a chain this is the next node towards the original.
        """
        node, node_at = self._primary, self._addresses.node_at
        if not self._is_linked(node) or lag_bytes(self._info[current], self._info[node]) is None:
            return None
        for _ in self._info:
            followed = followed_address(self._info[node])
            if followed and (upstream := node_at(followed)) and upstream != current:
                node = upstream
        listed = [*listed_replica_addresses(self._info[current])]
        # Under an unknown alias, the original primary is the replica that was not listed before.
        new = [at for at in listed if node_at(at) is None and at not in self._replicas]
        only = listed if self._info[current].get("connected_slaves") == "1" else []
        candidates = [at for at in listed if node_at(at) == node] or new or only
        return candidates[0] if len(candidates) == 1 else None

    def _is_linked(self, node: str) -> bool:
        return self._info[node].get("master_link_status") == "up"

    async def _relink(self, node: str) -> str | None:
        info, address = self._info[node], self._address_to_follow(node)
        if not info:
            return f"{node} does not reply"
        if followed_address(info) != address:
            if lag_bytes(self._info[self._primary], info) is None:
                return f"{node} may have writes that {self._primary} lacks"
            await self._send(node, "REPLICAOF", *address)
        elif self._is_linked(node):
            return None
        return f"{node} has not connected to {address[0]}"

    def _address_to_follow(self, node: str) -> Address:
        """Return the address that a replica followed, unless its upstream node has left it."""
        address, upstream = self._followed[node], self._upstreams[node]
        if upstream is None or self._addresses.node_at(address) == upstream:
            return address
        return peer_address(self._env, upstream)

    async def _send(self, node: str, *command: str | int) -> bool:
        """Return whether a command may have run. Raises `EnvironmentFailed` if it never will."""
        try:
            await self._control.ask(node, *command)
        except EnvironmentFailed as e:
            is_unknown = "unknown command" in str(e).lower()
            self._has_failover &= not (is_unknown and command[0] == "FAILOVER")
            is_denied = isinstance(e.__cause__, rx.NoPermissionError)
            if is_unknown or is_denied or command[0] in self._control.missing:
                raise EnvironmentFailed(f"{node} does not permit {command[0]}") from e
            return not isinstance(e, NotExecuted)
        return True

    # --- the commands for the user

    def _repair(self, problem: str) -> Repair:
        first, primaries, busy = self._primary, self._primaries(), self._failing_over()
        commands = [self._cli(node, "FAILOVER", "ABORT") for node in busy]
        current = primaries[0] if len(primaries) == 1 and not busy else None
        successor = self._successor(current) if current and self._has_failover else None
        is_safe = current is not None and all(
            lag_bytes(self._info[current], self._info[node]) is not None
            for node in (first, *self._followed)
            if node != current
        )
        if current and successor and successor not in self._replicas:
            commands.append(self._cli(current, *_failover_to(successor)))
            role = self._cli(first, "ROLE")
            commands.append(f"until sleep 1 && {role} | grep -qx master; do :; done")
        elif first not in primaries:
            commands.append(self._cli(first, "REPLICAOF", "NO", "ONE"))
            is_safe = False
        caution = (
            f" They discard every write that {first} lacks, so first stop all writers and verify "
            f"that {first} has the data."
        )
        return Repair(
            text=f"The original roles, with {first} as the primary, were not restored: {problem}. "
            "Run these commands in order, adding an administrator's login and any TLS options."
            + ("" if is_safe else caution),
            commands=[*commands, *self._relink_commands()],
        )

    def _relink_commands(self) -> Iterator[str]:
        for node in self._followed:
            address = self._address_to_follow(node)
            if followed_address(self._info[node]) != address or not self._is_linked(node):
                yield self._cli(node, "REPLICAOF", *address)

    def _cli(self, node: str, *command: str | int) -> str:
        host, port = address = peer_address(self._env, node)
        if isinstance(self._env, DescribesPods):
            client = [*self._env.exec_prefix(node), "redis-cli", "-p", str(port)]
        elif is_socket(address):
            client = ["redis-cli", "-s", host]
        else:
            client = ["redis-cli", "-h", host, "-p", str(port)]
        return command_line([*client, *map(str, command)])


def _failover_to(address: Address) -> tuple[str | int, ...]:
    return "FAILOVER", "TO", *address, "TIMEOUT", MAX_PAUSE_MS
