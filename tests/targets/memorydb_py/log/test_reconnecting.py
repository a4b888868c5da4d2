"""`keep_connected` replaces a lost or silent connection, but not one whose process was paused."""

import asyncio
import random

import pytest

from harness.simulation.world import World
from targets.memorydb_py.log.messages import Heartbeat
from targets.memorydb_py.log.wire import RECONNECT_DELAY_S, Connection, keep_connected, new_nonce
from tests.support.exploration import seeds

pytestmark = pytest.mark.system

SILENCE_S = 0.4
HEARTBEAT_S = 0.05
LATENCY_S = 0.02  # exceeds the simulated time to connect and authenticate


class ConnectedPair:
    """A client process that stays connected to a server process, which sends heartbeats."""

    def __init__(self, seed):
        self.world = World(seed)
        self.rng = random.Random(seed)
        self.opened = []  # the client's connections
        self.accepted = []

    def on_message(self, connection, message):
        pass

    def on_connection_lost(self, connection):
        pass

    async def _serve(self, host):
        def accept():
            return Connection(
                self, self.accepted.append, name="server", accepts=True, nonce=new_nonce(host)
            )

        await host.serve(accept)
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            for connection in self.accepted:
                connection.send(Heartbeat(True))

    async def _connect(self, host):
        await keep_connected(host, "server", self, self.opened.append, SILENCE_S, b"")

    async def start(self):
        """Start both processes, and wait for a random moment after they have connected."""
        self.world.start("server", self.world.add_machine("a"), self._serve)
        self.client = self.world.start("client", self.world.add_machine("b"), self._connect)
        await asyncio.sleep(self.rng.uniform(1, 2))
        assert len(self.opened) == 1


@pytest.mark.parametrize("seed", seeds(5))
def test_a_reset_connection_is_replaced_after_the_reconnect_delay(seed):
    pair = ConnectedPair(seed)

    async def scenario():
        await pair.start()
        pair.world.network.reset("client", "server")
        await asyncio.sleep(RECONNECT_DELAY_S + LATENCY_S)
        assert len(pair.opened) == 2

    pair.world.run(scenario())


@pytest.mark.parametrize("seed", seeds(5))
def test_a_silent_connection_is_aborted_when_its_timeout_ends(seed):
    pair = ConnectedPair(seed)

    async def scenario():
        await pair.start()
        pair.world.network.silence("client", "server", silent=True)
        await asyncio.sleep(SILENCE_S - HEARTBEAT_S - LATENCY_S)
        assert pair.opened[0].open
        await asyncio.sleep(HEARTBEAT_S + 2 * LATENCY_S + SILENCE_S / 4)
        assert not pair.opened[0].open

    pair.world.run(scenario())


@pytest.mark.parametrize("seed", seeds(5))
def test_a_paused_process_keeps_a_connection_with_unread_data(seed):
    pair = ConnectedPair(seed)

    async def scenario():
        await pair.start()
        for _ in range(20):
            pair.world.pause(pair.client)
            await asyncio.sleep(pair.rng.uniform(0, 2 * SILENCE_S))
            pair.world.resume(pair.client)
            await asyncio.sleep(pair.rng.uniform(SILENCE_S, 2 * SILENCE_S))
        assert len(pair.opened) == 1
        assert pair.opened[0].open

    pair.world.run(scenario())
