"""Tests that workloads check exactly the claimed model, on a store with known isolation levels."""

import random

import pytest

from harness import History, Op, Recorded, Results, Spec, TargetInfo, UsageError, WorkloadOptions
from harness.checkers.isolation.levels import LEVELS
from harness.generators import Context
from harness.history import NEMESIS
from harness.judging.headline import with_headlines
from harness.registry import load
from harness.running.resolution.resolving import make_workload
from harness.workloads.consistency import REGISTER_MODELS
from harness.workloads.transactions import Shape
from tests.judging.headline_oracle import false_statements
from tests.support.exploration import seeds
from tests.support.history_builders import Row, overlapping, sequential_history

NAMES = ("list-append", "rw-register", "bank")
RC, SI, SERIALIZABLE = "read-committed", "snapshot-isolation", "serializable"
WORKERS, TICKS = 5, 1500


class Transaction:
    """An optimistic transaction on `data`, which maps each key to all values written to it."""

    def __init__(self, data, level):
        self.data, self.level, self.snapshot = data, level, dict(data)
        self.reads, self.writes, self.bases = set(), {}, {}

    def read(self, key):
        self.reads.add(key)
        return self.writes.get(key, (self.data if self.level == RC else self.snapshot).get(key, []))

    def write(self, key, value):
        self.bases.setdefault(key, self.read(key))
        self.writes[key] = [*self.read(key), value]

    def commit(self):
        if self.level == SERIALIZABLE and self.writes:
            self.bases = {key: self.snapshot.get(key, []) for key in self.reads}
        if any(self.data.get(key, []) != base for key, base in self.bases.items()):
            return False
        self.data.update(self.writes)
        return True


def perform(name, op, txn):
    """Yield None between the steps of an operation, and finally its result."""
    group, request = op.value
    if name != "bank":
        done = []
        for kind, k, value in request:
            if kind != "r":
                txn.write((group, k), value)
            found = txn.read((group, k))
            read = found if name == "list-append" else [None, *found][-1]
            done.append([kind, k, read if kind == "r" else value])
            yield
        yield done
        return
    seen = {}
    for k in map(str, (request["from"], request["to"]) if request else range(3)):
        seen[k] = [10, *txn.read((group, k))][-1]
        yield
    if not request:
        yield {**seen, "transfers": txn.read(group)}
        return
    source, destination = seen.values()
    amount = request["amount"] * (source >= request["amount"])
    balances = [source - amount, destination + amount]
    if amount:
        txn.write(group, request["number"])
        for k, balance in zip(seen, balances, strict=True):
            txn.write((group, k), balance)
    yield {**request, "amount": amount, "balances": balances}


def create(name, model):
    options = WorkloadOptions(nodes=("n1",), concurrency=WORKERS, consistency=model)
    return load("harness.workloads", name)(options)


def record(name, level, seed, *, rollback=False):
    """Interleave transactions at random. With `rollback`, the second half is lost at the end."""
    workload, rng, data, ops, running = create(name, level), random.Random(seed), {}, [], {}
    generator, everyone, processes = workload.generator(), (1 << WORKERS) - 1, [*range(WORKERS)]
    for tick in range(TICKS):
        if tick == TICKS // 2:
            backup = dict(data)
        worker = rng.randrange(WORKERS)
        if worker not in running:
            context = Context(0, worker, worker, rng, everyone, everyone, WORKERS)
            op, generator = generator.next(context)
            op.process, txn = processes[worker], Transaction(data, level)
            workload.on_send(op)
            ops.append(op)
            running[worker] = op, txn, perform(name, op, txn)
        op, txn, steps = running[worker]
        if (result := next(steps)) is None:
            continue
        del running[worker]
        done = op.completed("ok", value=[op.value[0], result], node="n1")
        ops.append(done if txn.commit() else op.completed("fail"))
        if op.f != "read" and rng.random() < 0.05:
            ops[-1] = op.completed("info")
            processes[worker] += WORKERS
    ops += [Op(0, 0, type, NEMESIS, "final") for type in ("invoke", "info")]
    for group in workload.used:
        op = Op(
            0, 0, "invoke", 9999, "read", [group, None if name == "bank" else Shape().read_all()]
        )
        *_, result = perform(name, op, Transaction(backup if rollback else data, level))
        ops += [op, op.completed("ok", value=[group, result], node="n1")]
    for index, op in enumerate(ops):
        op.index, op.time = index, index * 10**6
    return Recorded(History(ops))


def check(name, model, recorded):
    return {id: checker.check(recorded) for id, checker in create(name, model).claims().items()}


def failures(claims):
    return {id: each.valid for id, each in claims.items() if each.judged and each.valid is not True}


def true_headline(claims, recorded):
    results = with_headlines(Results(valid=False, why="", expect="valid", claims=claims), recorded)
    worst = results.violations[0]
    headline = results.claims[worst.claim].headline
    assert worst.operations
    assert false_statements(headline, worst, recorded) == [], headline
    return headline


@pytest.mark.slow
@pytest.mark.parametrize("level", [RC, SI, SERIALIZABLE])
@pytest.mark.parametrize("name", NAMES)
def test_a_store_satisfies_its_level(name, level):
    for seed in seeds(5, 200):
        assert failures(check(name, level, record(name, level, seed))) == {}, seed


@pytest.mark.slow
@pytest.mark.parametrize(("level", "stronger"), [(RC, SI), (SI, SERIALIZABLE)])
@pytest.mark.parametrize("name", NAMES[:2])
def test_the_next_level_is_reported_and_decides_only_if_claimed(name, level, stronger):
    for seed in range(3):
        recorded = record(name, level, seed)
        assert f"not {stronger} (" in check(name, level, recorded)["isolation"].why
        claims = check(name, stronger, recorded)
        assert failures(claims) == {"consistency": False}
        assert ("G2-item" in true_headline(claims, recorded)) == (level == SI)


def test_wrong_balances_decide_only_if_the_level_forbids_them():
    recorded = record("bank", RC, 0)
    assert check("bank", RC, recorded)["transfers"].valid is False
    assert failures(check("bank", SI, recorded)) == {"transfers": False}


@pytest.mark.parametrize(
    ("level", "outcome", "possible"),
    [
        (RC, "ok", {10, 7}),
        (RC, "info", {10, 7, 4}),
        (RC, "fail", {10}),
        ("read-uncommitted", "fail", {10, 7, 4}),
    ],
)
def test_a_balance_needs_a_transfer_that_can_have_written_it(level, outcome, possible):
    requests = [{"from": 0, "to": 1, "amount": 3, "number": n} for n in range(2)]
    reply = {"balances": [7, 13]} if outcome == "ok" else {}
    rows = [("transfer", outcome, [0, each], [0, each | reply]) for each in requests]
    for balance in range(-5, 15):
        final = {"0": balance, "1": 10, "2": 10, "transfers": []}
        found = failures(check("bank", level, sequential_history(*rows, final=[(0, final)])))
        assert found.get("transfers", True) is (balance in possible), balance


@pytest.mark.parametrize("f", ["read", "transfer"])
def test_an_invented_balance_is_invalid_under_read_committed(f):
    for seed in seeds(3):
        recorded = record("bank", RC, seed)
        replies = [p.value[1] for p in recorded.pairs if p.type == "ok" and p.invoke.f == f]
        random.Random(seed).choice(replies).update(
            {"1": 999} if f == "read" else {"balances": [999, 999]}
        )
        claims = check("bank", RC, recorded)
        assert failures(claims) == {"transfers": False}
        true_headline(claims, recorded)


@pytest.mark.parametrize(
    ("asked", "moved", "valid"), [(11, 0, True), (11, 11, False), (10, 0, False), (10, 10, True)]
)
def test_a_transfer_is_refused_exactly_if_funds_are_insufficient(asked, moved, valid):
    request = {"from": 0, "to": 1, "amount": asked, "number": 0}
    reply = {**request, "amount": moved, "balances": [10 - moved, 10 + moved]}
    final = {"0": 10 - moved, "1": 10 + moved, "2": 10, "transfers": [0] if moved else []}
    recorded = sequential_history(("transfer", "ok", [0, request], [0, reply]), final=[(0, final)])
    assert check("bank", SI, recorded)["transfers"].valid is valid


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_lost_commits_are_invalid_at_every_level(name):
    for seed in seeds(1):
        recorded = record(name, SERIALIZABLE, seed, rollback=True)
        claims = check(name, SERIALIZABLE, recorded)
        assert claims["consistency"].valid is True
        assert true_headline(claims, recorded).startswith("A lost write")
        for level in LEVELS:
            assert False in failures(check(name, level, recorded)).values(), level


@pytest.mark.parametrize("model", REGISTER_MODELS)
@pytest.mark.parametrize(
    ("second", "final", "expected"),
    [
        (Row("write", "ok", [0, 2], [0, 2], 3, 4), [(0, 2)], {}),
        (Row("write", "ok", [0, 2], [0, 2], 1, 4), [(0, 1)], {}),  # concurrent with the first
        (Row("write", "info", [0, 2], None, 3, 4), [(0, 1)], {}),
        (Row("write", "ok", [0, 2], [0, 2], 3, 4), [(0, 1)], {"durable": "unknown"}),
        (Row("write", "ok", [0, 2], [0, 2], 3, 4), [(0, None)], {"durable": False}),
        (Row("cas", "ok", [0, [1, 2]], [0, [1, 2]], 1, 4), [(0, 1)], {"durable": False}),
        (Row("write", "ok", [0, 2], [0, 2], 3, 4), None, {"durable": "unknown"}),
        (Row("write", "fail", [0, 2], None, 3, 4), [(0, 2)], {"consistency": False}),
    ],
)
def test_only_the_final_read_of_a_register_must_be_current(model, second, final, expected):
    first, read = (
        Row("write", "ok", [0, 1], [0, 1], 0, 2),
        Row("read", "ok", [0, None], [0, 1], 5, 6),
    )
    recorded = overlapping([first, second, read], final=final)
    for op in recorded.history[recorded.pairs[-1].invoke.index :]:
        op.time += 60 * 10**9  # the last read follows the convergence time
    assert failures(check("register", model, recorded)) == expected


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"workload": "bank", "consistency": "serialisable"}, "did you mean serializable"),
        ({"workload": "set", "consistency": SI}, "cannot check .* list-append, rw-register, bank;"),
        ({"workload": "bank", "consistency": "sequential"}, "from: register;"),
        ({"workload": "bank", "consistency": SI, "write_concern": "wait=1"}, "--write-concern"),
    ],
)
def test_a_claim_that_cannot_be_checked_is_refused(options, message):
    with pytest.raises(UsageError, match=message):
        make_workload(Spec(**options), ["n1", "n2"], TargetInfo(target="redis", version=""))
