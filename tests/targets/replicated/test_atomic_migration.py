"""Tests atomic slot migration with the commands and replies of Redis and Valkey."""

import asyncio
from typing import Any, cast

import pytest

from targets.control import ControlPath
from targets.replicated.cluster.slot_migration import AtomicSlotMigrator

# the `operation` that Redis reports for a migration at its target and at its source
TARGET_OPERATION, SOURCE_OPERATION = "import", "migrate"


class Redis:
    """Fake admin connections to nodes with the slot migration commands of Redis 8.4.

    The replies follow the documentation and source of Redis.
    """

    def __init__(self, state: str = "") -> None:
        self.sent_commands: list[tuple[Any, ...]] = []
        self.state = state

    async def ask(self, node: str, *command: Any) -> Any:
        if command[0] == "INFO":
            return "# Server\r\nredis_version:8.4.0\r\n"
        self.sent_commands.append((node, *command))
        if command[2] == "IMPORT":
            return "24cf41718b20f7f05901743dffc40bc9b15db339"
        assert command == ("CLUSTER", "MIGRATION", "STATUS", "ALL")
        operation = TARGET_OPERATION if node == "n2" else SOURCE_OPERATION
        return [["id", "24cf", "slots", "5-9", "operation", operation, "state", self.state]]


class Valkey(Redis):
    """Fake admin connections to nodes with the slot migration commands of Valkey 9."""

    async def ask(self, node: str, *command: Any) -> Any:
        if command[0] == "INFO":
            return "# Server\r\nredis_version:7.2.4\r\nvalkey_version:9.1.2\r\n"
        self.sent_commands.append((node, *command))
        assert command[1] in ("MIGRATESLOTS", "GETSLOTMIGRATIONS")
        jobs = [["name", "x", "slot_ranges", "5-9", "state", self.state]]
        return jobs if command[1] == "GETSLOTMIGRATIONS" else "OK"


def start_test_migration(server: Redis) -> list[str]:
    """Start migrating slots from n1 to n2; return the migrations that are reported as pending."""

    async def scenario() -> list[str]:
        moves = AtomicSlotMigrator(cast(ControlPath, server))
        assert await moves.describe_in_progress("n1") == []
        await moves.start_migration(5, 9, "n1", ("n2", "id2"))
        return await moves.describe_in_progress("n1") + await moves.describe_in_progress("n2")

    return asyncio.run(scenario())


def test_migration_starts_at_the_target_in_redis_and_the_source_in_valkey() -> None:
    redis, valkey = Redis("connecting"), Valkey("snapshotting")
    assert start_test_migration(redis) == start_test_migration(valkey) == ["5-9 at n1", "5-9 at n2"]
    assert redis.sent_commands[0] == ("n2", "CLUSTER", "MIGRATION", "IMPORT", 5, 9)
    ranged = ("SLOTSRANGE", 5, 9, "NODE", "id2")
    assert valkey.sent_commands[0] == ("n1", "CLUSTER", "MIGRATESLOTS", *ranged)


@pytest.mark.parametrize(
    ("server", "state", "in_flight"),
    [
        (Redis, "completed", []),
        (Redis, "canceled", []),
        (Redis, "failed", ["5-9 at n2"]),  # the target retries a failed migration
        (Redis, "streaming-buffer", ["5-9 at n1", "5-9 at n2"]),
        (Valkey, "success", []),
        (Valkey, "failed", []),
    ],
)
def test_migration_state_determines_whether_it_is_pending(
    server: type[Redis], state: str, in_flight: list[str]
) -> None:
    assert start_test_migration(server(state)) == in_flight
