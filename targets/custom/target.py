"""Operates the cluster that a test file describes: starts it, finds its leader, changes members."""

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from harness import (
    CanExecute,
    CanStart,
    Database,
    Environment,
    EnvironmentFailed,
    Hunting,
    ProcessSpec,
    Reconfigurable,
    TargetOptions,
    UsageError,
)
from harness.db import ProposesRemovals
from harness.environments import embedded
from harness.inputs.description import Description
from harness.inputs.placeholders import names_in
from targets.cluster_hunting import cluster_hunting
from targets.custom.steps import NoMatch, StepRunner
from targets.custom.templates import Scope, Templates

STATE_POLL_S: Final = 0.5
RETRY_S: Final = 0.1
# These actions concern a node that is not a member, or soon will not be.
RUN_ON_LEADER: Final = ("add", "remove")


class CustomDatabase(Database):
    """The cluster that the table [database] of a test file describes, with a --driver as client."""

    name = "custom"
    announce = True
    settings: Mapping[str, str] = {
        "NAME": "a value for the placeholder {option.NAME} and the driver"
    }

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        self._description = description = _usable_description(env, options)
        self._actions = description.actions
        self.name = description.name
        self._timeout_s = description.query_timeout_s
        self.query_timeout_s = 2 * self._timeout_s  # so that a step reports its own timeout
        self.ports = ("client", *description.ports)
        defaults = {name: values[0] for name, values in description.choices.items()}
        options = replace(options, options={**defaults, **options.options})
        super().__init__(env, options)
        self.features = replace(
            self.features,
            consistency=description.consistency,
            promises=self.features.promises.union(description.promises),
            any_node=description.clients == "any",
            crash_patterns=description.crash_patterns,
            failover_ms=round(description.failover_time_s * 1000),
            min_lease_ms=round(description.min_lease_s * 1000),
        )
        if isinstance(env, CanStart):
            for process in description.processes:
                env.declare(process, process)
        self._templates = Templates(description, env, options)
        self.executable = self._templates.server
        self._steps = StepRunner(env, self._templates, options)
        self._last_leader = env.nodes[0]
        self._claimants: list[str] = []  # the nodes that claim leadership, the latest first
        self._removed: set[str] = set()  # nodes that still have the id of a removed member
        self._rejoined: set[str] = set()
        self._set_up: set[str] = set()
        self._term_error: EnvironmentFailed | None = None  # of the latest query of the leaders

    def why_unsupported(self, operations: type, /) -> str | None:
        if operations is Reconfigurable and "remove" not in self._actions:
            return f"{self._description.file} does not set database.remove"
        if operations is ProposesRemovals and (
            self.leaderless or any(step.on == "node" for step in self._actions.get("remove", ()))
        ):
            return f"in {self._description.file}, database.remove does not run on a leader"
        return None

    @staticmethod
    def hunting_for(description: Description) -> Hunting:
        """Return the search space of `harness hunt` for a described cluster."""
        # These actions always have other nodes; a single node performs the rest.
        alone = description.actions.keys() - {"join", "member", "remove", "add"}
        templates = [text for _, text in description.process_templates()]
        templates += [t for name in alone for s in description.actions[name] for t in s.templates]
        used = {name for text in templates for name in names_in(text)}
        # The first node may be a seed for any number of nodes. A further name belongs to a fixed
        # list of members, which would lack any additional node.
        named = {name.partition(".")[0] for name in used if re.match(r"n\d+\.", name)}
        return cluster_hunting(
            description.workloads or ["register"],
            {name: values[1:] for name, values in description.choices.items() if values[1:]},
            linearizable=description.consistency in ("linearizable", "strict-serializable"),
            runs_alone="others" not in used,
            is_resizable=named <= {"n1", *description.processes},
        )

    def is_definite(self, message: str, /) -> bool:
        return any(re.search(pattern, message) for pattern in self._description.not_executed)

    # --- actions

    def _scope(self, node: str) -> Scope:
        members = [each for each in self.env.nodes if each not in self._removed]
        return Scope(node=node, local=node, leader=self._last_leader, members=members)

    async def _perform(self, action: str, scope: Scope, timeout_s: float) -> Mapping[str, str]:
        """Execute an action's steps, and return their groups. Raises `EnvironmentFailed`."""
        for step in self._actions.get(action, ()):
            on_leader = step.on == "leader" if step.on else action in RUN_ON_LEADER
            where = replace(scope, local=scope.leader) if on_leader else scope
            groups = await self._steps.run(action, step, where, timeout_s)
            scope = replace(scope, captured={**scope.captured, **groups})
        return scope.captured

    async def _poll(
        self, action: str, scopes: Sequence[Scope]
    ) -> list[Mapping[str, str] | EnvironmentFailed]:
        """Perform an action on several nodes at once, and return each node's groups or error."""

        async def query(scope: Scope) -> Mapping[str, str] | EnvironmentFailed:
            task = None
            try:
                # Waiting for a paused node would hide the election of its successor.
                while (state := await self.env.state(scope.local)) == "running":
                    task = task or asyncio.create_task(
                        self._perform(action, scope, self._timeout_s)
                    )
                    await asyncio.wait([task], timeout=STATE_POLL_S)
                    if task.done():
                        return task.result()
                return EnvironmentFailed(f"{scope.local} is {state}")
            except EnvironmentFailed as e:
                return e
            finally:
                if task is not None:
                    task.cancel()
                    await asyncio.gather(task, return_exceptions=True)

        return await asyncio.gather(*map(query, scopes))

    async def _retry(
        self, node: str, attempt: Callable[[], Awaitable[object]], timeout_s: float
    ) -> None:
        """Repeat an attempt until it succeeds, the node exits or the time is up."""
        deadline, first = self.env.now() + int(timeout_s * 1e9), ""
        while True:
            try:
                await attempt()
                return
            except EnvironmentFailed as e:
                first = first or str(e)
                if await self.env.state(node) == "dead":
                    raise EnvironmentFailed(await self._describe_exit(node)) from e
                if self.env.now() > deadline:
                    # A later error may only be a consequence, such as "already initialized".
                    earlier = "" if first == str(e) else f"; the first error: {first}"
                    log = await self._quote_log(node)
                    raise EnvironmentFailed(f"after {timeout_s:g} s, {e}{earlier}{log}") from e
            await asyncio.sleep(RETRY_S)

    # --- life cycle

    def process(self, node: str, *, bootstraps: bool = False) -> ProcessSpec:
        description, scope = self._description, self._scope(node)
        argv = description.processes.get(node, description.start)
        argv += description.rejoin_arguments if node in self._rejoined else ()
        argv += description.bootstrap_arguments if bootstraps else ()
        spec = self._templates.process(argv, scope)
        if description.embedded_processes and node not in description.processes:
            arguments = *self.env.control_address(node), description.embedded_processes
            spec = replace(spec, argv=[*embedded.COMMAND, *map(str, arguments), *spec.argv])
        return replace(
            spec,
            files=self._templates.files(scope),
            data_dirs=self._templates.arguments(description.data_dirs, scope),
            ignore_files=self._templates.arguments(description.ignore_files, scope),
        )

    async def start(self) -> None:
        timeout_s = self._description.start_timeout_s
        first, *others = self.env.nodes
        if isinstance(self.env, CanStart):
            for process in self._description.processes:
                await self.env.start(self.process(process))
                await self._retry(process, partial(self._require_listening, process), timeout_s)
            for node in self.env.nodes:
                await self._start_empty_node(node)
            for node in self.env.nodes:
                await self._retry(node, partial(self._require_listening, node), timeout_s)
            for action, node in [("init", first), *(("join", node) for node in others)]:
                if action in self._actions:
                    perform = partial(self._perform, action, self._scope(node), timeout_s)
                    await self._retry(node, perform, timeout_s)
        await self.settle(timeout_s)
        if "remove" in self._actions and others and isinstance(self.env, CanStart):
            for node in self.env.nodes:
                await self._retry(node, partial(self._require_listed, node), timeout_s)
        if found := await self._perform("version", self._scope(first), timeout_s):
            self.version = " ".join([self.name, *found.values()])

    async def close(self) -> None:
        await super().close()
        await self._steps.close()

    async def _start_empty_node(self, node: str) -> None:
        assert isinstance(self.env, CanStart)
        if node not in self._set_up:
            await self._perform("setup", self._scope(node), self._description.start_timeout_s)
            self._set_up.add(node)
        bootstraps = node == self.env.nodes[0] and node not in self._rejoined
        await self.env.start(self.process(node, bootstraps=bootstraps))

    async def restart_empty(self, node: str, /) -> None:
        timeout_s, is_alone = self._description.start_timeout_s, len(self.env.nodes) == 1
        if await self.env.state(node) == "dead":
            self._set_up.discard(node)
            self._rejoined.update(() if is_alone else [node])
            await self._start_empty_node(node)
        await self._retry(node, partial(self._require_listening, node), timeout_s)
        if is_alone:
            await self._retry(
                node, partial(self._perform, "init", self._scope(node), timeout_s), timeout_s
            )
        elif "join" in self._actions:
            await self._retry(node, partial(self._change, "join", node, {}), timeout_s)

    async def _require_listening(self, process: str) -> None:
        try:
            async with asyncio.timeout(self._timeout_s):
                await Database.ready(self, process)
        except OSError as e:
            host, port = self.env.control_address(process)
            raise EnvironmentFailed(
                f"{process} does not listen on {host}:{port}, the values of {{host}} and {{port}}"
            ) from e

    async def ready(self, node: str) -> bool:
        await self._require_listening(node)
        await self._perform("ready", self._scope(node), self._timeout_s)
        return True

    # --- leaders

    @property
    def leaderless(self) -> bool:
        return "leader" not in self._actions

    async def leaders(self) -> Sequence[str]:
        if self.leaderless:
            return ()
        nodes = self._scope(self._last_leader).members
        replies = await self._poll("leader", [self._scope(node) for node in nodes])
        self._term_error = None
        terms = {
            node: self._term(node, reply)
            for node, reply in zip(nodes, replies, strict=True)
            if not isinstance(reply, EnvironmentFailed)
        }
        if not terms:
            raise EnvironmentFailed(str(min(replies, key=lambda each: isinstance(each, NoMatch))))
        # Without terms, the node that began to claim leadership last is taken to be the newest.
        known = self._claimants
        self._claimants = [n for n in terms if n not in known] + [n for n in known if n in terms]
        leaders = sorted(self._claimants, key=lambda node: -terms[node])
        self._last_leader = leaders[0]
        return leaders

    def _term(self, node: str, groups: Mapping[str, str]) -> int:
        try:
            return int(groups.get("term") or 0)
        except ValueError:
            self._term_error = EnvironmentFailed(
                f"{self._description.file}: the group `term` of database.leader matched "
                f"{groups['term']!r:.40} on {node}, which is not an integer; let the group match "
                "only digits, or remove it"
            )
            raise self._term_error from None

    async def _not_ready_reason(self) -> tuple[str, str] | None:
        self._term_error = None
        reason = await super()._not_ready_reason()
        if self._term_error is not None:  # waiting would not correct the pattern
            raise self._term_error
        return reason

    # --- membership

    async def _membership(self, node: str) -> Mapping[str, str] | None:
        """Return the groups of `member` if a node is a member, or else None.

        One member's list may be stale or uncommitted, so only a majority proves a removal. Raises
        `EnvironmentFailed` if the replies are inconclusive.
        """
        scope = self._scope(node)
        others = [each for each in scope.members if each != node]
        replies = await self._poll("member", [replace(scope, local=each) for each in others])
        if sum(isinstance(each, NoMatch) for each in replies) > len(others) // 2:
            return None
        listed = [each for each in replies if not isinstance(each, EnvironmentFailed)]
        if not listed:
            raise EnvironmentFailed("; ".join(map(str, replies)))
        return listed[0]

    async def _require_listed(self, node: str) -> None:
        """Verify `member`: if it never matched, live members would be erased as removed."""
        scope = self._scope(node)
        for other in scope.members:
            if other != node:
                await self._perform("member", replace(scope, local=other), self._timeout_s)

    async def _change(self, action: str, node: str, groups: Mapping[str, str]) -> None:
        """Perform an action that needs the leader, or any other member if there is no leader."""
        scope = replace(self._scope(node), captured=groups)
        others = [n for n in scope.members if n != node and await self.env.state(n) == "running"]
        leader, *_ = *await self.leaders(), *others, node
        await self._perform(action, replace(scope, leader=leader), self._timeout_s)

    async def remove_member(self, node: str) -> None:
        if (groups := await self._membership(node)) is not None:
            await self._change("remove", node, groups)
            deadline = self.env.now() + int(self._timeout_s * 1e9)
            while await self._membership(node) is not None:
                if self.env.now() > deadline:
                    raise EnvironmentFailed(f"database.member still lists {node} after its removal")
                await asyncio.sleep(RETRY_S)
        self._removed.add(node)

    async def removal_request(self, node: str, via: str) -> Callable[[], Awaitable[object]] | None:
        if (groups := await self._membership(node)) is None:
            return None
        scope = replace(self._scope(node), leader=via, captured=groups)
        return partial(self._perform, "remove", scope, self._timeout_s)

    async def add_member(self, node: str) -> None:
        if node in self._removed:
            self._templates.renew_id(node)
            self._removed.remove(node)
            self._set_up.discard(node)
            self._rejoined.add(node)
        if "add" in self._actions and await self._membership(node) is None:
            await self._change("add", node, {})
        if await self.env.state(node) == "dead":
            await self._start_empty_node(node)
        if "join" in self._actions:
            timeout_s = self._description.start_timeout_s
            await self._retry(node, partial(self._require_listening, node), timeout_s)
            with contextlib.suppress(EnvironmentFailed):
                if await self._membership(node) is not None and await self.ready(node):
                    return
            await self._change("join", node, {})


def _usable_description(env: Environment, options: TargetOptions) -> Description:
    """Return the run's description. Raises `UsageError` if the environment cannot run it."""
    description = options.description
    if description is None:
        raise UsageError(
            "this target needs a test file with a table [database]; see docs/guides/my-database.md"
        )
    file = description.file
    if env.simulated:
        raise UsageError(f"{file} describes real servers: remove --env {env.name}")
    if description.embedded_processes and env.name not in ("local", "netns"):
        raise UsageError(f"{file}: database.embedded-processes needs --env local or --env netns")
    if isinstance(env, CanStart) and not description.start:
        raise UsageError(
            f"{file}: set database.start, or pass the addresses of running servers with --nodes"
        )
    for action, steps in description.actions.items():
        if options.new_driver is None and any(step.driver for step in steps):
            raise UsageError(f"{file}: database.{action} needs the top-level key driver")
        is_used = isinstance(env, CanStart) or action in ("ready", "version", "leader")
        needs_host = any(step.run or step.port != "client" for step in steps)
        if is_used and needs_host and not isinstance(env, CanExecute):
            raise UsageError(
                f"{file}: database.{action} uses run or port, which --env {env.name} does not "
                "support; use get, send or driver on the client port"
            )
    return description
