"""The part of the fault `half-open` that acts on applications."""

from typing import Any

from harness.nemesis.definition import Injection
from harness.nemesis.network import links_of
from harness.nemesis.protocol import Arguments, Effect
from harness.nemesis.system import System
from harness.plugins.applications.proxy.faults import silence_applications

KEEPALIVE_ANSWERED = (
    "TCP keepalive could not detect this, because this system cannot drop the application's packets"
)


async def silence_connections(
    system: System[Any, Any], arguments: Arguments, blocked: Injection
) -> Injection:
    """Extend the injection `blocked` to the applications' connections to its victim."""
    # Only applications are under test here. The harness's clients and the nodes get their
    # connections back, so that the database recovers within the time that a run allows.
    after, links = arguments.get("after", "dead"), links_of(system, blocked.did["node"])
    found = await silence_applications(system.env.proxy, links, permanently=after == "dead")
    did = {**blocked.did, "applications": found.connections, "after": after}
    if found.answering:
        did["keepalive"] = KEEPALIVE_ANSWERED

    async def heal() -> Effect:
        effect = await blocked.heal()
        # The kernel drops an application's packets, so the proxy counts no bytes for them.
        return Effect(effect.effective or found.connections > 0, effect.measured)

    return Injection(did, heal)
