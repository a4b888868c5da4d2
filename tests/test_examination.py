"""The final examination, on a simulated store of sets that misbehaves once the workload ends."""

import asyncio

import pytest

import harness
from tests.support.scripted_runs import simulate

pytestmark = pytest.mark.system

CLIENTS = 4


class SetClient(harness.Client):
    async def invoke(self, op):
        await asyncio.sleep(0.001)
        (key, element), node = op.value, self.options.node
        elements = Store.sets.setdefault(key, [])
        Store.has_ended |= op.process >= CLIENTS  # the final reads use new processes
        is_ill = Store.has_ended and op.time / 1e9 < Store.until_s
        defect = Store.defect if is_ill and node == Store.victim else None
        if defect == "silent":
            await asyncio.sleep(1000)
        if defect == "read-only" and op.f == "add":
            return op.completed("fail", error="read-only")
        if op.f == "read":
            wrong = {"stale": elements[:1], "unsorted": elements[::-1], "malformed": "?"}
            return op.completed("ok", value=[key, wrong.get(defect, sorted(elements))])
        elements += [element] if op.f == "add" else []
        return op.completed("ok", value=[key, [element, element in elements]])


class Store(harness.Database):
    clients = {"set": SetClient}

    def process(self, node):
        async def idle(host):
            await asyncio.sleep(1000)

        return harness.ProcessSpec(name=node, node=node, main=idle)

    async def ready(self, node):
        return True


class WithLeader(Store):
    async def leaders(self):
        return ["n1"]


@pytest.mark.parametrize(
    ("store", "victim", "defect", "until_s", "problems"),
    [
        (Store, "n3", None, 999, {}),
        (Store, "n3", "stale", 999, {"copies": False, "linearizable": False}),
        (Store, "n3", "stale", 9, {"linearizable": False}),
        (Store, "n3", "silent", 999, {"recovers": False, "copies": "unknown"}),
        (Store, "n3", "silent", 50, {}),
        (Store, "n3", "read-only", 999, {"recovers": False}),
        (Store, "n3", "read-only", 50, {}),
        (Store, "n3", "malformed", 999, {"recovers": "unknown", "copies": "unknown"}),
        (WithLeader, "n3", "unsorted", 999, {}),
        (WithLeader, "n3", "stale", 999, {"copies": False}),
        (WithLeader, "n3", "stale", 50, {}),
        (WithLeader, "n3", "silent", 999, {}),
        (WithLeader, "n3", "read-only", 999, {}),
        (WithLeader, "n1", "read-only", 999, {"recovers": False}),
    ],
)
def test_each_node_is_held_to_what_it_promises(tmp_path, store, victim, defect, until_s, problems):
    Store.sets, Store.victim, Store.defect, Store.until_s = {}, victim, defect, until_s
    Store.has_ended = False
    target = f"{__name__}:{store.__name__}"
    results = simulate(
        tmp_path,
        target=target,
        workload="set",
        time_limit_s=2,
        concurrency=CLIENTS,
        rate=100,
        seed=1,
    ).results
    verdicts = {name: results.claims[name].valid for name in ("linearizable", "copies", "recovers")}
    assert verdicts == dict.fromkeys(verdicts, True) | problems, results.why
    assert (results.valid is True) == (not problems), results.why
    skipped = any("n3 was not compared" in warning for warning in results.warnings)
    assert skipped == ((store, defect) == (WithLeader, "silent"))
