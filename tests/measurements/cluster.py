"""A replicated database that follows a scenario and logs the truth. It imports no product code."""

import asyncio
import math
import random
from dataclasses import dataclass

from tests.measurements.scenarios import NODES, Incident, Span

ERROR_PAUSE_S = 0.02  # a worker completes an operation this long after its error


@dataclass(eq=False)
class Request:
    """A request, as the server saw it.

    Attributes:
        kind: `write`, `read` if meant for the primary, or `node-read` if meant for `node`.
        ended: When the server replied or the client gave up.
        error: Why the server refused the request; None after a timeout.
        lost_in: The incident that loses this acknowledged write.
        backwards: Whether this read lacks a write that `node` has returned before.
        missed: The kept writes that this read lacks; None unless a replica served it.
        missed_lost: The lost writes that such a read lacks.
    """

    kind: str
    client: int
    node: str
    key: int
    element: int | None
    began: float
    ended: float = math.inf
    ok: bool = False
    error: str | None = None
    lost_in: Incident | None = None
    backwards: bool = False
    missed: list[Request] | None = None
    missed_lost: tuple[Request, ...] = ()

    @property
    def span(self):
        return Span(self.began, self.ended)

    @property
    def client_span(self):
        return Span(self.began, self.ended + (0 if self.ok else ERROR_PAUSE_S))

    @property
    def is_kept(self):
        return self.ok and self.lost_in is None


class Cluster:
    """Serves grow-only collections.

    Attributes:
        now: Returns the scenario's time.
        stopped: When the workload ended.
    """

    def __init__(self, scenario):
        self.scenario = scenario
        self.now = lambda: 0.0
        self.stopped = math.inf
        self.requests = []
        self._writes = []
        self._returned = {}  # by node and key
        self._rng = random.Random(scenario.seed)

    def sent(self, kind):
        """Return the workload's requests of one kind, without the final reads."""
        return [each for each in self.requests if each.kind == kind and each.began < self.stopped]

    def unreplicated_writes(self):
        """Return, for each replica, how many of the primary's acknowledged writes it lacks."""
        now = self.now()
        primary = self.scenario.primary_at(now)
        writes = [each for each in self._writes if each.ok]
        doomed = sum(now < w.lost_in.resumes for w in writes if w.lost_in)
        kept = [now - w.ended for w in writes if w.is_kept]
        lags = self.scenario.lag
        return {n: doomed + sum(age < lags[n] for age in kept) for n in NODES if n != primary}

    async def serve(self, kind, client, node, key, element):
        """Return a read's elements. Raises `ConnectionRefusedError`, or hangs, in an outage."""
        request = Request(kind, client, node, key, element, self.now())
        self.requests.append(request)
        try:
            result = await (self._write if kind == "write" else self._read)(request)
            request.ok = True
            return result
        except ConnectionRefusedError as e:
            request.error = str(e)
            raise
        finally:
            request.ended = self.now()

    async def _write(self, request):
        self._writes.append(request)
        await self._work(request, self._rng.uniform(0.5, 0.8))
        for each in self.scenario.incidents:
            if each.node == request.node and each.doomed <= self.now() < each.stops:
                request.lost_in = each

    async def _read(self, request):
        same_key = [each for each in self._writes if each.key == request.key]
        is_busy = any(each.ended == math.inf for each in same_key)
        await self._work(request, self._rng.uniform(0.02, 0.04) + 0.9 * is_busy)
        now, node = self.now(), request.node
        writes = [each for each in self._writes if each.ok and each.key == request.key]
        writes.sort(key=lambda each: each.ended)
        if node == self.scenario.primary_at(now):
            visible = [w for w in writes if w.is_kept or now < w.lost_in.resumes]
        else:
            replicated = now - self.scenario.lag[node]
            visible = [w for w in writes if w.is_kept and w.ended <= replicated]
            request.missed_lost = tuple(w for w in writes if not w.is_kept)
            request.missed = [w for w in writes if w.is_kept and w.ended > replicated]
        if request.kind == "node-read":
            returned = self._returned.get((node, request.key), set())
            request.backwards = not returned.issubset(visible)
            self._returned[node, request.key] = {*visible, *(w for w in returned if w.is_kept)}
        return [each.element for each in visible]

    async def _work(self, request, share):
        await self._admit(request)
        await asyncio.sleep(share * self.scenario.service)
        await self._admit(request)

    async def _admit(self, request):
        for each in self.scenario.incidents:
            if each.node == request.node and each.out_of_service.has(self.now()):
                if each.fault == "pause":
                    turn = 1e-6 * (1 + request.client)  # keeps the clients' next requests apart
                    await asyncio.sleep(each.out_of_service.until - self.now() + turn)
                elif each.fault == "kill":
                    raise ConnectionRefusedError("refused")
                elif request.kind == "write":
                    raise ConnectionRefusedError("NOREPLICAS")
        role = self.scenario.role_at(request.node, self.now())
        if request.kind != "node-read" and role != "primary":
            raise ConnectionRefusedError("READONLY")
