"""Compares the overlaps in random recordings with those that the clients' own ledgers show."""

import heapq
import itertools
import math
import random
from collections.abc import Generator
from dataclasses import dataclass

import pytest

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.locks.leases import earliest_expiry
from tests.plugins.applications.checking.symptoms.scenario import NULL, OK, ONE, ns
from tests.plugins.applications.locks.scripted import ZERO, LockScenario
from tests.support.exploration import seeds

CLIENTS, ROUNDS = 4, 8
Steps = Generator[float, None, bytes | None]  # yields the times at which it continues


@dataclass
class Held:
    """A client's record of one acquisition, in ns."""

    since: int
    until: float


class Server:
    """A correct server with one key."""

    def __init__(self) -> None:
        self.value: str | None = None
        self.expires = math.inf

    def execute(self, now: float, action: str, token: str, ms: int) -> bytes:
        if now >= self.expires:
            self.value = None
        if action == "acquire" and self.value is not None:
            return NULL
        if action in ("acquire", "overwrite"):
            self.value, self.expires = token, now + ms / 1000
            return OK
        if self.value is None or (action in ("release", "extend") and self.value != token):
            return OK if action == "flush" else ZERO
        self.expires = now + ms / 1000 if action in ("extend", "expire") else now
        return OK if action == "flush" else ONE


class Client:
    def __init__(self, run: LockScenario, rng: random.Random, server: Server, node: str, name: str):
        self.run, self.rng, self.server, self.node, self.name = run, rng, server, node, name
        self.connection, self.now, self.sent = run.worker(node, name), rng.random(), 0.0
        self.ledger: list[Held] = []
        self.has_released = False

    def delay(self) -> float:
        return self.rng.uniform(0.001, self.rng.choice((0.002, 0.002, 0.05, 0.6)))

    def call(self, action: str, token: str, ms: int = 0, *, loss: float = 0.1) -> Steps:
        """Return the reply. A command without a reply may run after its connection has ended."""
        run, connection, sent, is_lost = (
            self.run,
            self.connection,
            self.now,
            self.rng.random() < loss,
        )
        self.sent, executed = sent, sent + self.delay() * (5 if is_lost else 1)
        yield executed
        reply: bytes | None = self.server.execute(executed, action, token, ms)
        self.now = executed + self.delay()
        takes, reply = self.now - sent, None if is_lost else reply
        if action == "release":
            run.release(sent, connection, token, reply, takes=takes)
        elif action == "extend":
            run.extend(sent, connection, token, ms, reply, takes=takes)
        else:
            command = {
                "acquire": f"SET lock {token} NX PX {ms}",
                "overwrite": f"SET lock {token} PX {ms}",
                "expire": f"PEXPIRE lock {ms}",
                "delete": "DEL lock",
                "flush": "FLUSHDB",
            }[action]
            run.call(sent, connection, command, reply, takes=takes)
        if is_lost:
            run.close(sent + 0.0005, connection, by=frames.BY_APPLICATION)
            self.connection = run.worker(self.node, self.name, self.now)
        self.now += 0.0001
        return reply

    def work(self, *, is_disorderly: bool) -> Steps:
        rng = self.rng
        for number in range(ROUNDS):
            token, ms = f"{self.name}-token-{number}", rng.choice((100, 500, 3000))
            if is_disorderly and rng.random() < 0.2:
                action = rng.choices(("delete", "overwrite", "expire", "flush"), (5, 5, 5, 1))[0]
                yield from self.call(action, "other", rng.choice((1, 300)))
            if (yield from self.call("acquire", token, ms)) == OK:
                held = Held(ns(self.now - 0.0001), earliest_expiry(ns(self.sent), ms * 10**6))
                self.ledger.append(held)
                self.now += rng.uniform(0, 0.4)
                if is_disorderly and rng.random() < 0.4:
                    yield from self.call("extend", token, rng.choice((50, 2000)))
                    self.now += rng.uniform(0, 0.4)
                if rng.random() < 0.9:
                    held.until, self.has_released = min(held.until, ns(self.now)), True
                    is_plain = is_disorderly and rng.random() < 0.3
                    yield from self.call("delete" if is_plain else "release", token)
            self.now += rng.uniform(0, 0.2)
        return None


def simulate(folder, seed: int, *, is_split: bool, is_disorderly: bool):
    """Return the recording's summary of locks, and the clients."""
    rng = random.Random(seed)
    run, servers = LockScenario(folder, is_traced=rng.random() < 0.5), (Server(), Server())
    clients = [
        Client(run, rng, servers[n % 2 * is_split], f"n{n % 2 + 1}", f"p{n}")
        for n in range(CLIENTS)
    ]
    programs = [each.work(is_disorderly=is_disorderly) for each in clients]
    due = [(next(program), index) for index, program in enumerate(programs)]
    heapq.heapify(due)
    while due:
        _, index = heapq.heappop(due)
        for time in itertools.islice(programs[index], 1):
            heapq.heappush(due, (time, index))
    return run.activity().locks, clients


@pytest.mark.slow
def test_a_correct_server_never_has_two_holders(tmp_path):
    acquisitions = 0
    for seed in seeds(150, nightly=3000):
        locks, _ = simulate(tmp_path, seed, is_split=False, is_disorderly=True)
        assert [each for each in locks.overlaps if each.doubt is None] == [], seed
        acquisitions += locks.acquisitions
    assert acquisitions > 500


@pytest.mark.slow
def test_split_servers_have_the_overlaps_of_the_ledgers(tmp_path):
    total = 0
    for seed in seeds(100, nightly=2000):
        locks, clients = simulate(tmp_path, seed, is_split=True, is_disorderly=False)
        if not any(each.has_released for each in clients):  # such a key is a marker, not a lock
            assert (locks.acquisitions, locks.overlaps) == (0, []), seed
            continue
        expected = {
            client.name: sum(
                any(
                    other.since < held.since < min(other.until, held.until)
                    for rival in clients
                    if rival is not client
                    for other in rival.ledger
                )
                for held in client.ledger
            )
            for client in clients
        }
        assert [each for each in locks.overlaps if each.doubt] == [], seed
        found = [each.second.process for each in locks.overlaps]
        assert {name: found.count(name) for name in expected} == expected, seed
        total += len(found)
    assert total > 100
