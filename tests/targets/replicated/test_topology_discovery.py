"""Tests topology discovery by clients."""

import asyncio
from functools import partial

from targets.replicated.client_discovery import QueryCoalescer
from tests.simulation.worlds import world


def test_concurrent_clients_share_one_topology_query() -> None:
    """The query completes even if the client that started it gives up."""
    queried: list[str] = []

    async def answer(server: str) -> str:
        queried.append(server)
        await asyncio.sleep(0.01)
        return f"{server} {len(queried)}"

    async def scenario() -> None:
        coalescer = QueryCoalescer()

        def ask(server: str) -> asyncio.Task[str]:
            return asyncio.create_task(coalescer.query(server, partial(answer, server)))

        first, *others = [ask("n1") for _ in range(100)]
        other = ask("n2")
        await asyncio.sleep(0)
        first.cancel()
        assert {await each for each in others} == {"n1 2"}
        assert await other == "n2 2"
        assert await ask("n1") == "n1 3", "a later query must be sent again"

    world().run(scenario())
    assert queried == ["n1", "n2", "n1"]
