"""Faults that delete or evict pods. A controller replaces the pods, so healing only waits.

An injection lasts until the pod has stopped, because a server may acknowledge writes until then.
"""

import asyncio
import contextlib
from dataclasses import replace
from typing import Any, Final

from harness.db import Database
from harness.environments.pods import ManagesPods, RemovalRefused
from harness.errors import EnvironmentFailed
from harness.nemesis import victims
from harness.nemesis.availability import environment_can, if_permitted
from harness.nemesis.definition import (
    ANY_PROCESS,
    ANY_PROCESSES,
    CompletedFault,
    Definition,
    Injection,
    Parameter,
    integer,
)
from harness.nemesis.process import KILL_TRAITS
from harness.nemesis.protocol import Arguments, Effect, Injected, Skipped
from harness.nemesis.system import System

REPLACEMENT_MS: Final = 8000  # the time that a plan reserves for replacing one pod
SETTLE_TIMEOUT_S: Final = 15.0
PODS = environment_can(ManagesPods, "delete Kubernetes pods")
PodSystem = System[ManagesPods, Database]


class PodFault(Definition):
    """The base class of the faults that remove pods."""

    traits = replace(KILL_TRAITS, graceful=True)
    tags = frozenset({"kills", "restarts", "replaced", "hands-over", "gradual"})
    step_timeout_s = None  # the pods' grace periods and the environment limit each step
    records = ("node", "nodes", "pods", "was_primary")
    measures = ("replacements", "not_ready", "refused")
    effective_if = "the API server reported that the pods had stopped"

    def injection_ms(self, arguments: Arguments, target: Database) -> int:
        return REPLACEMENT_MS


class DeletePod(PodFault):
    """Delete a Kubernetes pod, or several at once; healing waits for the replacements. The
    containers run their preStop hooks and receive SIGTERM, so this is not a crash."""

    name = "delete-pod"
    requires = (if_permitted(PODS, "delete-pod"),)
    parameters = {
        "victim": ANY_PROCESSES,
        # With 0, the API server would forget the pod while its containers still run.
        "grace_s": Parameter(
            integer(1, 3600), "the seconds until SIGKILL (default: the pod's own)", optional=True
        ),
    }
    sentence = "the pod of {victim} was deleted"
    group_sentence = "the pods {pods:list} were deleted"

    async def inject(self, system: PodSystem, arguments: Arguments) -> Injected:
        return await _remove(system, arguments["victim"], grace_s=arguments.get("grace_s"))


class Evict(PodFault):
    """Evict a Kubernetes pod, as draining its node does; healing waits for the replacement. The
    fault is skipped if a disruption budget forbids it."""

    name = "evict"
    requires = (if_permitted(PODS, "evict"),)
    parameters = {"victim": ANY_PROCESS}
    sentence = "the pod of {victim} was evicted"

    async def inject(self, system: PodSystem, arguments: Arguments) -> Injected:
        return await _remove(system, arguments["victim"], evict=True)


class RollingRestart(PodFault):
    """Evict all Kubernetes pods in turn, from the highest ordinal down. As in a rolling update,
    each eviction waits only until the previous replacement is ready."""

    name = "rolling-restart"
    traits = replace(PodFault.traits, in_all=False)
    # "restarts" and "replaced" imply that the nodes stop together.
    tags = PodFault.tags - {"restarts", "replaced"} | {"momentary"}
    requires = Evict.requires
    parameters = {
        "between_ms": Parameter(
            integer(0, 600_000),
            "a further wait between pods, like minReadySeconds (default: 0)",
            lambda chance, system: 0,
        )
    }
    effective_if = "every pod was evicted and had stopped"
    sentence = "{pods:were} evicted in a rolling restart"

    def injection_ms(self, arguments: Arguments, target: Database) -> int:
        return len(target.env.nodes) * (REPLACEMENT_MS + int(arguments["between_ms"]))

    async def inject(self, system: PodSystem, arguments: Arguments) -> Injected:
        await _await_earlier_recovery(system)
        env, done = system.env, list[str]()
        pods = {host: env.pod_name(host) for host in system.hosts}
        problem: dict[str, Any] = {}
        for host in sorted(pods, key=lambda h: (len(pods[h]), pods[h]), reverse=True):
            await asyncio.sleep(arguments["between_ms"] / 1000 if done else 0)
            try:
                await env.remove_pod(host, evict=True)
            except RemovalRefused as e:
                if not done:
                    raise Skipped(str(e)) from e
                problem = {"refused": str(e)}
                break
            done.append(host)
            if not await env.await_pod(host):
                problem = {"not_ready": [env.pod_name(host)]}
                break
        measured = {"replacements": [env.pod_name(host) for host in done], **problem}
        did = {"nodes": done, "pods": [pods[host] for host in done]}
        return CompletedFault(did, Effect(len(done) == len(pods), measured))


async def _await_earlier_recovery(system: PodSystem) -> None:
    """Give the database time to recover from earlier removals, unless faults are still active.

    A plan cannot know how long pods take to start, so its quiet period may have passed already.
    """
    if system.env.has_removed_pods and not (system.down or system.grudges):
        with contextlib.suppress(EnvironmentFailed):
            await system.target.settle(SETTLE_TIMEOUT_S)


async def _remove(
    system: PodSystem, victim: str, *, evict: bool = False, grace_s: int | None = None
) -> Injection:
    """Remove the pods of a victim at the same time."""
    await _await_earlier_recovery(system)
    env, topology = system.env, system.target.topology()
    if victim in victims.GROUPS:
        chosen = victims.resolve_group(victim, system)
        chosen += [each for each in system.helpers if victim == "all" and each not in system.down]
    else:
        chosen = [victims.resolve(victim, system)]
    pods = {env.processes[each]: env.pod_name(env.processes[each]) for each in chosen}
    removals = (env.remove_pod(host, evict=evict, grace_s=grace_s) for host in pods)
    errors = await asyncio.gather(*removals, return_exceptions=True)
    for error in filter(None, errors):
        is_unchanged = all(isinstance(each, RemovalRefused) for each in errors)
        raise Skipped(str(error)) if is_unchanged else error
    hosts, processes = list(pods), {each for host in pods for each in system.on(host)}
    system.down |= processes

    async def heal() -> Effect:
        ready = await asyncio.gather(*map(env.await_pod, hosts))
        system.down -= processes
        names = [env.pod_name(host) for host in hosts]
        late = [name for name, is_ready in zip(names, ready, strict=True) if not is_ready]
        return Effect(True, {"replacements": names, **({"not_ready": late} if late else {})})

    did = {"pods": list(pods.values()), "was_primary": any(map(topology.is_primary, hosts))}
    return Injection({**({"nodes": hosts} if hosts[1:] else {"node": hosts[0]}), **did}, heal)
