"""The final examination, on a simulated store of sets that misbehaves once the workload ends."""

import asyncio

import pytest

import harness
from harness.environments.simulated import SimulatedEnvironment
from harness.errors import EnvironmentFailed
from tests.support.scripted_runs import fault, simulate

pytestmark = pytest.mark.system

CLIENTS = 4


class SetClient(harness.Client):
    async def invoke(self, op):
        await asyncio.sleep(0.001)
        (key, element), node = op.value, self.options.node
        elements = Store.sets.setdefault(key, [])
        Store.has_ended |= op.process >= CLIENTS  # the final reads use new processes
        is_ill = Store.has_ended and op.time / 1e9 < Store.until_s
        defect = Store.defect if is_ill and node in Store.victim else None
        if defect == "silent":
            await asyncio.sleep(1000)
        if (defect == "read-only" and op.f == "add") or Store.refuses(op, node):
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
        return ["n2" if Store.defect == "election" and Store.has_moved else "n1"]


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
        (WithLeader, "n3", "silent", 999, {"copies": "unknown", "recovers": "unknown"}),
        (WithLeader, "n3", "silent", 50, {}),
        (WithLeader, "n3", "read-only", 999, {}),
        (WithLeader, "n1", "read-only", 999, {"recovers": False}),
    ],
)
def test_each_node_is_held_to_what_it_promises(tmp_path, store, victim, defect, until_s, problems):
    Store.sets, Store.victim, Store.defect, Store.until_s = {}, victim, defect, until_s
    Store.has_ended, Store.refuses = False, lambda op, node: False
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


def run_refusing(folder, store, refuses, defect=None, **options):
    """Run a store that refuses some operations. A kill lasts from 1 s to 1.5 s."""
    Store.sets, Store.victim, Store.defect, Store.until_s = {}, "", defect, 0
    Store.has_ended, Store.has_moved, Store.refuses = False, False, refuses
    options |= {
        "workload": "set",
        "time_limit_s": 8,
        "concurrency": CLIENTS,
        "rate": 100,
        "seed": 1,
    }
    kill = fault("kill", 1, 1.5, victim="n3")
    return simulate(folder, kill, target=f"{__name__}:{store.__name__}", **options).results


PARTS = {
    "an existing key": lambda op, node: op.f == "add" and op.value[0] == 0,
    "a kind of operation": lambda op, node: op.f == "contains",
    "a kind at one node": lambda op, node: op.f == "contains" and node == "n2",
}


@pytest.mark.parametrize("until_s", [30, 999])
@pytest.mark.parametrize("is_affected", PARTS.values(), ids=PARTS)
def test_everything_that_worked_must_work_again(tmp_path, is_affected, until_s):
    results = run_refusing(
        tmp_path, Store, lambda op, node: 1 < op.time / 1e9 < until_s and is_affected(op, node)
    )
    assert results.valid is results.claims["recovers"].valid is (until_s == 30), results.why


def test_an_error_that_depends_on_the_argument_is_an_ordinary_reply(tmp_path):
    results = run_refusing(tmp_path, Store, lambda op, node: op.f == "contains" and op.value[1] % 4)
    assert results.valid is True, results.why


@pytest.mark.parametrize(("until_s", "valid"), [(3, True), (6, False)])
def test_the_recovery_limit_counts_from_the_last_fault(tmp_path, until_s, valid):
    results = run_refusing(
        tmp_path,
        Store,
        lambda op, node: op.f == "add" and 1 < op.time / 1e9 < until_s,
        max_recovery_s=2,
    )
    assert results.claims["recovers"].valid is valid, results.why


def test_only_the_current_leader_must_serve_if_followers_never_do(tmp_path):
    def refuses(op, node):
        Store.has_moved |= node == "n3"  # the examination has begun
        return node != ("n2" if Store.has_moved else "n1")

    results = run_refusing(tmp_path, WithLeader, refuses, "election")
    assert results.valid is True, results.why
    assert any("n1 was not compared" in warning for warning in results.warnings)


def test_an_error_that_a_write_once_recovered_from_is_still_retried(tmp_path):
    def refuses(op, node):
        return op.f == "add" and op.value[0] == 0 and not 0.5 < op.time / 1e9 < 1

    assert run_refusing(tmp_path, Store, refuses).claims["recovers"].valid is False


def is_foreign(op, node):
    return node != f"n{op.value[0] % 3 + 1}"


SHARDED = {
    "one owner": (is_foreign, True),
    "two owners": (lambda op, node: not is_foreign(op, node), True),
    "one writer": (lambda op, node: op.f == "add" and is_foreign(op, node), True),
    "a node without keys": (lambda op, node: node == "n3", "unknown"),
    "a node that only writes": (lambda op, node: node == "n3" and op.f != "add", "unknown"),
    "an owner that refuses its new keys": (
        lambda op, node: is_foreign(op, node) or (node == "n1" and op.value[0] > 2),
        False,
    ),
    "key ranges": (lambda op, node: node != f"n{min(op.value[0], 2) + 1}", True),
    "a key without a reader": (
        lambda op, node: is_foreign(op, node) or (op.f != "add" and op.value[0] == 0),
        False,
    ),
    "refusals only after a fault": (lambda op, node: op.time > 2e9 and is_foreign(op, node), False),
    "an owner that stops": (
        lambda op, node: is_foreign(op, node) or (op.time > 2e9 and node == "n1"),
        False,
    ),
    "an owner that stops writing": (
        lambda op, node: is_foreign(op, node) or (op.time > 2e9 and (node, op.f) == ("n1", "add")),
        False,
    ),
}


@pytest.mark.parametrize(("refuses", "valid"), SHARDED.values(), ids=SHARDED)
def test_a_node_may_refuse_the_keys_that_other_nodes_serve(tmp_path, refuses, valid):
    results = run_refusing(tmp_path, Store, refuses)
    assert results.claims["recovers"].valid == results.valid == valid, results.why
    if valid is False:
        assert "(deadline: 60 s; --max-recovery extends it)" in results.claims["recovers"].why


def test_a_refused_duplicate_is_not_retried_until_the_users_deadline(tmp_path, monkeypatch):
    monkeypatch.setattr("harness.workloads.set.Set.any_key", False)
    refused_at_s = []

    def refuses(op, node):
        if is_duplicate := op.f == "add" and op.value[1] in Store.sets[op.value[0]]:
            refused_at_s.append(op.time / 1e9)
        return is_duplicate

    results = run_refusing(tmp_path, Store, refuses, max_recovery_s=600)
    assert results.valid is True, results.why
    assert max(refused_at_s) < 30


def test_a_node_that_vanished_from_its_environment_makes_the_run_unknown(tmp_path, monkeypatch):
    async def state(env, process):
        if Store.has_ended:
            raise EnvironmentFailed("no such container")
        return "running"

    monkeypatch.setattr(SimulatedEnvironment, "state", state)
    results = run_refusing(tmp_path, Store, lambda op, node: False)
    assert results.claims["coverage"].valid == results.valid == "unknown"
    assert results.why.count("no such container") == 1
