"""One order of operations must explain a queue and its processing list or pending entries."""

import random
from collections import Counter
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.linearizability import Budget, checker, queues
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import History
from harness.history.recorded import Recorded
from harness.redis.bindings.queue import MOVED
from harness.redis.checkers import joint_order
from harness.redis.checkers.joint_order import LinearizableWithHolders
from harness.redis.checkers.pending_elements import HeldElements, resolve_indeterminate_pops
from harness.redis.checkers.stream_deliveries import PendingEntries
from harness.workloads.queue import linearizable
from tests.checkers.recorded import model_servers
from tests.checkers.recorded.oracle import is_linearizable, step_of
from tests.support.exploration import seeds
from tests.support.history_builders import Row, make_run_record, overlapping

HOLDER = {"c0": "c0", "c2": "c2", "BLMOVE": MOVED}.get
OF_QUEUES = linearizable(partial(resolve_indeterminate_pops, holder=HOLDER))
SEPARATE = HeldElements(HOLDER), PendingEntries(HOLDER), OF_QUEUES
LOST = object()  # in place of a reply
NO_WITNESS = SimpleNamespace(sentence="not linearizable", as_json=dict)


def row(f: str, request: Any, reply: Any, call: int, ret: int | None = None) -> Row:
    type = "info" if reply is LOST else "ok"
    return Row(f, type, [0, request], [0, reply], call, call + 1 if ret is None else ret)


def push(v: int, *span: int, length: int | None = None) -> Row:
    return row("push", v, v if length is None else [v, length], *span)


def pop(how: str, v: Any, *span: int) -> Row:
    return row(f"pop {how}", None, v, *span)


def claim(*span: int, lost: bool = False) -> Row:
    return row("claim", [1, "c2", None], LOST if lost else [1, "c2", True], *span)


def look(consumer: str | None, times: int | None, *span: int) -> Row:
    return row("look", [1, None, None], [1, consumer, times], *span)


def kept(**held: list[int]) -> Row:
    return row("kept", None, [list(each) for each in held.items()], 95)


def run_of(rows: list[Row]) -> Recorded:
    """Return the run, with each name such as "pop c0" split into `f` and `how`."""
    named = ((op, *op.f.partition(" ")) for op in overlapping(rows).history)
    ops = [replace(op, f=f, how=how or None) for op, f, _, how in named]
    return Recorded(History(ops), make_run_record())


def check(run: Recorded) -> Verdict:
    return LinearizableWithHolders(OF_QUEUES, HOLDER).check(run)


START = [push(0, 0), pop("c1", 0, 2), row("read", None, [], 90)]
BOTH_POPS = [pop("c0", 1, 30, 40), pop("c0", 2, 30, 40)]
DELIVERED = [push(1, 10), pop("c0", 1, 30)]
# (common operations, the violating operation, its correct twin, the elements to report)
CASES = {
    "held against the order of pushes": (
        [push(1, 10), push(2, 20), *BOTH_POPS, push(3, 50), pop("c0", 3, 60)],
        kept(c0=[2, 1, 3]),
        kept(c0=[1, 2, 3]),
        [1, 2],
    ),
    "held against the returned lengths": (
        [push(1, 10, 20, length=1), push(2, 10, 20, length=2), *BOTH_POPS],
        kept(c0=[2, 1]),
        kept(c0=[1, 2]),
        [1, 2],
    ),
    "held out of order after a lost reply": (
        [push(1, 10), push(2, 20), pop("c0", LOST, 30), pop("c0", 2, 40)],
        kept(c0=[2, 1]),
        kept(c0=[1, 2]),
        [1, 2],
    ),
    "claimed before its delivery": (
        [*DELIVERED, row("ack", 1, [1, True], 50), kept()],
        claim(20),
        claim(20, 35),
        [1],
    ),
    "pending before its delivery": (
        [*DELIVERED, kept(c0=[1])],
        look("c0", 1, 20),
        look(None, None, 20),
        [1],
    ),
    "claimed after NOACK": (
        [push(1, 10), claim(40), kept(c2=[1])],
        pop("c1", 1, 30),
        pop("c0", 1, 30),
        [1],
    ),
    "an observed claim is undone": (
        [*DELIVERED, claim(40, lost=True), look("c2", 2, 50)],
        kept(c0=[1]),
        kept(c2=[1]),
        [1],
    ),
    "an observed acknowledgement is undone": (
        [*DELIVERED, row("ack", 1, LOST, 40), look(None, None, 50)],
        kept(c0=[1]),
        kept(),
        [1],
    ),
    "only a pop with NOACK can have emptied the stream": (
        [push(1, 10), pop("c1", LOST, 20), pop("c1", None, 30), claim(50), kept(c2=[1])],
        pop("c0", LOST, 40),
        pop("c0", LOST, 25),
        [1],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_a_violation_that_each_separate_check_excuses(name: str) -> None:
    common, wrong, right, elements = CASES[name]
    run, twin = (run_of([*START, *common, last]) for last in (wrong, right))
    assert all(each.check(run).valid is not False for each in SEPARATE)
    verdict = check(run)
    assert verdict.valid is False
    assert [finding["value"] for finding in verdict.evidence["findings"]] == [elements]
    assert all(each.check(twin).valid is not False for each in SEPARATE)
    assert check(twin).valid is True


def test_the_counterexample_lists_the_operations_on_its_elements() -> None:
    common, wrong, *_ = CASES["held against the order of pushes"]
    (finding,) = check(run_of([*START, *common, wrong])).evidence["findings"]
    assert finding["sentence"].endswith("who held elements 1, 2")
    assert [each["what"] for each in finding["rows"]] == [
        "push 1",
        "push 2",
        "pop 1 for c0",
        "pop 2 for c0",
        "read the holders: c0 holds [2, 1]",
    ]


def test_indeterminate_pushes_differ_if_the_final_read_returns_one_of_them() -> None:
    rows = [row("push", 2, LOST, 10), push(1, 20), row("push", 3, LOST, 30), look(None, None, 40)]
    assert check(run_of([*rows, row("read", None, [1, 3], 90), kept()])).valid is True


def test_an_exhausted_budget_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(joint_order, "SEARCH_BUDGET", Budget(configurations=0))
    common, wrong, *_ = CASES["held against the order of pushes"]
    assert check(run_of([*START, *common, wrong])).valid == UNKNOWN


@pytest.mark.parametrize("lengths", [False, True])
def test_many_concurrent_clients_need_no_search(
    lengths: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(joint_order, "SEARCH_BUDGET", Budget(configurations=0))
    monkeypatch.setattr(joint_order, "SHORT_BUDGET", Budget(configurations=0))
    order = random.Random(0).sample(range(1, 51), 50)
    rows = [push(v, 10, 20, length=order.index(v) + 1 if lengths else None) for v in range(1, 51)]
    rows += [pop("c0", v, 30, 40) for v in range(1, 51)]
    assert check(run_of([*START, *rows, kept(c0=order)])).valid is True


def test_a_short_search_precedes_restarts(monkeypatch: pytest.MonkeyPatch) -> None:
    attempts: list[int] = []
    monkeypatch.setattr(queues._OrderFinder, "try_construct", lambda _, n: attempts.append(n))
    common, _, right, _ = CASES["held against the returned lengths"]
    by_key = joint_order._entries_by_key(run_of([*START, *common, right]), HOLDER)
    assert joint_order._unproven_queues(by_key) == {}
    assert attempts == [0]


def random_rows(rng: random.Random, server: model_servers.Server) -> list[Row]:
    """Return a short history of `server` with lost replies, and usually with one corruption."""
    is_stream = server is model_servers.stream
    ways = ("c0", "c0", "c1", "c2") if is_stream else ("BLMOVE", "BLMOVE", "BLPOP")
    kinds = ["push", "pop"] * 2 + (["look", "claim"] if is_stream else [])
    rows, state, spread = START[:2], ((), ()), rng.choice((4, 12, 22))
    popped: list[int] = []
    for i in range(1, rng.randint(6, 11)):
        f, pending = rng.choice(kinds), [each[1] for each in state[1]] if is_stream else []
        if f == "look" and popped:
            request: Any = [rng.choice(popped), None, None]
        elif f == "claim" and pending:
            v = rng.choice(pending)
            f, request = rng.choice([("ack", v), ("claim", [v, "c2", None])])
        else:
            f, request = ("pop", rng.choice(ways)) if f == "pop" else ("push", i)
        reply, after = server(state, f, request, rng.choice((None, None, 0)))
        is_lost = rng.random() < 0.2
        state = state if is_lost and rng.random() < 0.3 else after
        popped += [reply] if f == "pop" and reply else []
        span = 100 + 10 * i - rng.randint(0, spread), 100 + 10 * i + rng.randint(0, spread)
        reply = LOST if is_lost else reply
        rows.append(pop(request, reply, *span) if f == "pop" else row(f, request, reply, *span))
    held = server(state, "kept", None, None)[0]
    i, shift, corruption = rng.randrange(2, len(rows)), rng.randint(-50, 50), rng.randrange(4)
    if corruption == 0 and held:
        rng.shuffle(rng.choice(held)[1])
    elif corruption == 1 and held and held[0][1]:
        held[0][1].pop()
    elif corruption == 2 and rows[i].f.startswith("pop"):
        rows[i] = rows[i]._replace(f=f"pop {rng.choice(ways)}")
    else:
        rows[i] = rows[i]._replace(call=rows[i].call + shift, ret=rows[i].ret + shift)
    held = [each for each in held if each[1] or not is_stream]
    return [*rows, row("read", None, list(state[0]), 400), row("kept", None, held, 410)]


@pytest.mark.slow
@pytest.mark.parametrize("server", [model_servers.queue, model_servers.stream])
def test_the_checks_agree_with_an_exhaustive_search(
    server: model_servers.Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checker._KeyShrinker, "clearest", lambda *_, **__: [NO_WITNESS])
    found = Counter[tuple[bool, bool]]()
    for seed in seeds(200, 5000):
        run = run_of(random_rows(random.Random(seed), server))
        expected = is_linearizable([step_of(p) for p in run.pairs], ((), ()), server)
        separately = all(each.check(run).valid is not False for each in SEPARATE)
        valid = check(run).valid if separately else False
        assert valid is expected, seed
        found[separately, expected] += 1
    assert len(found) == 3, "some violations must need the joint check"
