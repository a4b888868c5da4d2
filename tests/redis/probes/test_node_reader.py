"""Reading a node that disconnects clients whose replies exceed client-output-buffer-limit."""

from unittest.mock import AsyncMock, Mock

import pytest
import redis.exceptions as rx

from harness.redis.probes.replica_data import NodeReader
from harness.redis.probes.state_reader import CannotCompare
from tests.simulation.worlds import world


@pytest.mark.parametrize(
    ("reconnects", "resets", "succeeds"), [(True, 1, True), (True, 2, False), (False, 1, False)]
)
def test_only_the_final_comparison_reconnects_and_only_once(reconnects, resets, succeeds):
    replies = [[[1, 0]], *[rx.ConnectionError("reset")] * resets, [[2, 0]]]
    connection = AsyncMock(**{"calls.side_effect": replies})
    reader = NodeReader("n1", Mock(return_value=connection), reconnects=reconnects)

    async def read_twice():
        return [await reader.time_ms(), await reader.time_ms()]

    if succeeds:
        assert world().run(read_twice()) == [1000, 2000]
    else:
        with pytest.raises(CannotCompare, match="n1 could not be queried"):
            world().run(read_twice())
