"""`endpoint-move` leads new connections to the new primary, and leaves open ones on the old."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import redis

from harness.environments.local import LocalEnvironment
from harness.nemesis import catalogue
from harness.plugins.applications.background.database import Database
from harness.plugins.applications.running.endpoint import leads_to, update_endpoint
from harness.running.building.assembly import assemble
from harness.spec import Spec
from tests.support.conditions import wait_until
from tests.support.exploration import soak

APPLICATION: dict[str, Any] = {"workload": "application", "application": "true"}
ONE_SHARD: dict[str, Any] = {"target": "cluster", "nodes": 3, "options": {"shards": "1"}}


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"target": "redis", **APPLICATION}, None),
        ({"target": "memorydb", **APPLICATION}, None),
        ({**ONE_SHARD, **APPLICATION}, None),
        ({"target": "redis"}, "pass --application"),
        ({"target": "redis", "nodes": 1, **APPLICATION}, "at least 2 nodes"),
        ({"target": "sentinel", **APPLICATION}, "no single endpoint"),
        ({"target": "cluster", "nodes": 6, **APPLICATION}, "no single endpoint"),
        ({"target": "memorydb", "environment": "simulated"}, "cannot give applications"),
    ],
)
def test_availability(fields: dict[str, Any], reason: str | None, tmp_path: Path) -> None:
    parts = assemble(Spec(**fields), tmp_path)
    found = catalogue.fault("endpoint-move").available(parts.target, parts.env)
    assert found is None if reason is None else reason in str(found)


@pytest.mark.parametrize(("fields", "followed"), [({"target": "redis"}, "n3"), (ONE_SHARD, "n2")])
def test_only_an_endpoint_without_discovery_follows_other_failovers(
    fields: dict[str, Any], followed: str, tmp_path: Path
) -> None:
    parts = assemble(Spec(**fields, **APPLICATION), tmp_path)
    env, target = parts.env, parts.target
    assert isinstance(env, LocalEnvironment)
    env.proxy = AsyncMock()
    known = target._known  # type: ignore[attr-defined]
    target.topology = lambda: known.current  # type: ignore[method-assign]
    for primary in ("n2", "n3"):
        known.set_primary(known.current.shards[0], primary)
        asyncio.run(update_endpoint(env, target))
    assert env.followed == followed
    assert leads_to(env, target, "n3") == (followed == "n3")


@pytest.mark.parametrize(("shards", "followed"), [(1, ["n1", "n3"]), (2, ["n1"])])
def test_memorydb_endpoint_follows_one_shard_without_resets(
    shards: int, followed: list[str], tmp_path: Path
) -> None:
    spec = Spec(target="memorydb", nodes=4, options={"shards": str(shards)}, **APPLICATION)
    parts = assemble(spec, tmp_path)
    env, target = parts.env, parts.target
    assert isinstance(env, LocalEnvironment)
    env.proxy = proxy = AsyncMock()
    topology = SimpleNamespace(shards=[None] * shards)
    target.topology = lambda: topology  # type: ignore[method-assign, assignment, return-value]
    for primary in ("n1", "n3"):
        topology.primaries = [primary]
        asyncio.run(update_endpoint(env, target))
    calls = [(c.kwargs["sink"], c.kwargs["reset"]) for c in proxy.send_command.call_args_list]
    assert calls == [(node, False) for node in followed]


@pytest.mark.real
@pytest.mark.parametrize(
    ("fields", "arguments", "error"),
    [
        ({"target": "redis"}, {}, redis.ReadOnlyError),
        soak({"target": "memorydb"}, {}, redis.exceptions.MovedError),
        pytest.param(
            {"target": "redis"}, {"planned": False}, redis.ReadOnlyError, marks=pytest.mark.soak
        ),
        pytest.param(ONE_SHARD, {}, redis.exceptions.MovedError, marks=pytest.mark.soak),
    ],
)
def test_an_open_connection_stays_on_the_old_primary(
    fields: dict[str, Any], arguments: dict[str, Any], error: type[Exception], tmp_path: Path
) -> None:
    with Database(Spec(**fields), tmp_path) as database:
        url, old = database.url, database.primary()
        with redis.Redis.from_url(url) as stuck, redis.Redis.from_url(url) as fresh:
            stuck.set("order", "paid")
            wait_until(lambda: stuck.wait(2, 100) == 2)
            connection = stuck.client_id()

            def is_redirected() -> bool:
                with pytest.raises(redis.ResponseError) as refused:  # at first, maybe CLUSTERDOWN
                    stuck.set("order", "lost")
                return isinstance(refused.value, error)

            with database.fault("endpoint-move", **arguments) as fault:
                assert (fault["old"], fault["new"]) == (old, database.primary())
                wait_until(is_redirected)
            assert fault["effect"]["stale_bytes"] > 0
            assert is_redirected()
            assert stuck.client_id() == connection
            assert database.url == url
            assert fresh.getset("order", "shipped") == b"paid"
