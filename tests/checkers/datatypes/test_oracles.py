"""Compares each workload's checkers with a brute-force oracle that tries every order.

The oracle shares no code with the models or the checkers. It has a server of a few lines for each
workload, and searches for an order of the operations, and instants of the expiries, in which that
server returns every reply of the history. A history is invalid if there is none.
"""

import copy
import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import pytest

from harness.checkers.datatypes.counter import CounterAccounting
from harness.checkers.datatypes.lock import FencingTokens, LinearizableLeases, MutualExclusion
from harness.checkers.datatypes.queue import QueueAccounting
from harness.checkers.datatypes.set import SetAccounting
from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.models.counter import Counter
from harness.models.list_append import ListAppend
from harness.models.list_queue import ListQueue
from harness.models.register import CasRegister, Register
from harness.models.set import GrowSet
from harness.models.transactions import Transactions
from harness.redis.checkers.ttl import ExpiryTimes, LinearizableExpiry
from tests.support.exploration import SEED, soak
from tests.support.history_builders import Row, overlapping

TTL_MS = 12
WRITING = ("write", "set", "add", "push", "append")
# The maximum difference between two clock readings; each may be off by half of this.
CLOCK_ERROR_MS = 4


@dataclass(frozen=True)
class OracleWorkload:
    """A workload's sequential server, its random operations, and the checkers under test.

    Attributes:
        new: Returns the initial state.
        ask: Returns a random (f, argument) for the operation with the given index.
        serve: Applies (f, argument) to the state in place, and returns the reply.
        wrong: Returns a randomly corrupted version of a reply.
        claims: The checkers to compare with the oracle.
        begins_expiry: Whether an operation with this name and reply starts a TTL.
        final: Not None if histories of this workload may end with a final read.
        late: Whether a TTL is only a lower bound.
    """

    new: Callable[[], Any]
    ask: Callable[[random.Random, int], tuple[str, Any]]
    serve: Callable[[Any, str, Any], Any]
    wrong: Callable[[random.Random, Any], Any]
    claims: list[Checker]
    begins_expiry: Callable[[str, Any], bool] = lambda f, answer: False
    final: Any = None
    late: bool = False


# --- Sequential servers


def serve_set(state: list, f: str, argument: Any) -> Any:
    if f == "read":
        return sorted(state)
    new = argument not in state
    if new:
        state.append(argument)
    return [argument, new]


def serve_counter(state: list, f: str, argument: Any) -> Any:
    if f == "read":
        return state[0]
    state[0] += argument
    return [argument, state[0]]


def serve_queue(state: list, f: str, argument: Any) -> Any:
    if f == "push":
        state.append(argument)
        return [argument, len(state)]
    if f == "pop":
        return state.pop(0) if state else None
    return list(state)


def serve_lock(state: dict, f: str, argument: Any) -> Any:
    if f == "acquire":
        if state["holder"] is not None:
            return [argument[0], None]
        state["holder"] = argument[0]
        state["token"] += 1
        return [argument[0], state["token"]]
    if f == "release":
        held = state["holder"] == argument
        if held:
            state["holder"] = None
        return [argument, held]
    if f == "expire":
        if state["holder"] == argument[0]:
            state["holder"] = None
        return None
    return state["token"]


def serve_ttl(state: list, f: str, argument: Any) -> Any:
    if f == "set":
        state[0] = 0  # the `ttl` workload stores each key's name as its value, here 0
        return argument
    if f == "expire":
        state[0] = None
        return None
    return state[0]


def serve_register(state: list, f: str, argument: Any) -> Any:
    if f == "read":
        return state[0]
    if f == "write":
        state[0] = argument
        return argument
    old, new = argument
    seen = state[0]
    if seen == old:
        state[0] = new
    return [old, new, seen]


def serve_transactions(state: list, f: str, argument: Any) -> Any:
    seen = []
    for action, k, value in argument:
        if action == "w":
            state[k] = value
        seen.append([action, k, state[k]])
    return seen


def serve_list(state: list, f: str, argument: Any) -> Any:
    if f == "read":
        return list(state)
    state.append(argument)
    return [argument, len(state)]


# --- Random operations and corrupted replies


def random_lock_operation(rng: random.Random, i: int) -> tuple[str, Any]:
    if rng.random() < 0.6:
        return "acquire", [i, None]
    return "release", rng.randrange(i + 1)


def random_register_operation(rng: random.Random, i: int) -> tuple[str, Any]:
    roll = rng.random()
    if roll < 0.4:
        return "read", None
    return ("write", i + 1) if roll < 0.7 else ("cas", [rng.randrange(i + 1), i + 1])


def random_transaction(rng: random.Random, i: int) -> tuple[str, Any]:
    if rng.random() < 0.5:
        return "read", [["r", 0, None], ["r", 1, None]]
    steps: list[Any] = [["w", k, 10 * i + k] for k in range(2) if rng.random() < 0.6]
    return "txn", [["r", 0, None], *steps]


def corrupt_reply(rng: random.Random, answer: Any) -> Any:
    """Corrupt a reply: change a value, reverse a list, or drop, duplicate or add an element."""
    if isinstance(answer, bool):
        return not answer
    if isinstance(answer, int):
        return max(0, answer + rng.choice((-2, -1, 1, 2)))
    if answer is None:
        return rng.randrange(4)
    answer = copy.deepcopy(answer)
    if not answer:
        return [rng.randrange(6)]
    i = rng.randrange(len(answer))
    if isinstance(answer[0], list):  # the micro-operations of a transaction
        reads = [step for step in answer if step[0] == "r"]
        rng.choice(reads)[2] = rng.choice((None, 0, 1, 10, 11, 20, 21))
        return answer
    roll = rng.randrange(4)
    if roll == 0:
        answer.pop(i)
    elif roll == 1:
        answer.insert(i, answer[i])
    elif roll == 2:
        answer.insert(i, rng.randrange(6))
    else:
        answer.reverse()
    return answer


def corrupt_pair_reply(rng: random.Random, answer: Any) -> Any:
    """Corrupt the result in a reply [argument, result]. Other replies go to `corrupt_reply`."""
    if isinstance(answer, list) and len(answer) == 2 and not isinstance(answer[0], list):
        result = answer[1]
        if type(result) is int and rng.random() < 0.2:
            return [answer[0], result + 3]
        return [answer[0], corrupt_reply(rng, result) if result is not None else rng.randint(1, 3)]
    return corrupt_reply(rng, answer)


def corrupt_lock_reply(rng: random.Random, answer: Any) -> Any:
    """Also turn a granted lock into a refusal. For a counter, None is only an unrecorded result."""
    if isinstance(answer, list) and type(answer[1]) is int and rng.random() < 0.3:
        return [answer[0], None]
    return corrupt_pair_reply(rng, answer)


def corrupt_set_reply(rng: random.Random, answer: Any) -> Any:
    if len(answer) == 2 and isinstance(answer[1], bool):
        return [answer[0], not answer[1]]
    return sorted(corrupt_reply(rng, answer))


def corrupt_list_reply(rng: random.Random, answer: Any) -> Any:
    return corrupt_reply(rng, answer)


def corrupt_queue_reply(rng: random.Random, answer: Any) -> Any:
    return corrupt_reply(rng, answer)


def corrupt_register_reply(rng: random.Random, answer: Any) -> Any:
    if isinstance(answer, list):
        return [*answer[:2], rng.choice((None, 1, 2, 3, answer[0]))]
    return rng.choice((None, 1, 2, 3, 4))


def corrupt_ttl_reply(rng: random.Random, answer: Any) -> Any:
    return None if answer == 0 else 0


WORKLOADS: dict[str, OracleWorkload] = {
    "set": OracleWorkload(
        list,
        lambda rng, i: ("read", None) if rng.random() < 0.5 else ("add", i),
        serve_set,
        corrupt_set_reply,
        [SetAccounting(), Linearizable(GrowSet())],
        final="all",
    ),
    "counter": OracleWorkload(
        lambda: [0],
        lambda rng, i: ("read", None) if rng.random() < 0.4 else ("add", rng.randint(1, 3)),
        serve_counter,
        corrupt_pair_reply,
        [CounterAccounting(), Linearizable(Counter())],
        final="all",
    ),
    "queue": OracleWorkload(
        list,
        lambda rng, i: ("pop", None) if rng.random() < 0.5 else ("push", i),
        serve_queue,
        corrupt_queue_reply,
        [QueueAccounting(), Linearizable(ListQueue())],
        final="all",
    ),
    "lock": OracleWorkload(
        lambda: {"holder": None, "token": 0},
        random_lock_operation,
        serve_lock,
        corrupt_lock_reply,
        [FencingTokens(), MutualExclusion(TTL_MS), LinearizableLeases(TTL_MS)],
        lambda f, answer: f == "acquire" and (answer is None or answer[1] is not None),
        final="all",
    ),
    "ttl": OracleWorkload(
        lambda: [None],
        lambda rng, i: ("set", TTL_MS) if i == 0 else ("read", None),
        serve_ttl,
        corrupt_ttl_reply,
        [ExpiryTimes(), LinearizableExpiry()],
        lambda f, answer: f == "set",
    ),
    "register": OracleWorkload(
        lambda: [None],
        random_register_operation,
        serve_register,
        corrupt_register_reply,
        [Linearizable(CasRegister())],
    ),
    "wait": OracleWorkload(
        lambda: [None],
        lambda rng, i: ("read", None) if rng.random() < 0.5 else ("write", i + 1),
        serve_register,
        corrupt_register_reply,
        [Linearizable(Register(), of_reads=True)],
    ),
    "rw-register": OracleWorkload(
        lambda: [None, None],
        random_transaction,
        serve_transactions,
        corrupt_reply,
        [Linearizable(Transactions(registers=range(2)))],
    ),
    "replica-reads": OracleWorkload(
        list,
        lambda rng, i: ("read", None) if rng.random() < 0.5 else ("append", i),
        serve_list,
        corrupt_list_reply,
        [Linearizable(ListAppend())],
    ),
}
WORKLOADS["lock-with-late-expiry"] = replace(
    WORKLOADS["lock"],
    claims=[*WORKLOADS["lock"].claims[:2], LinearizableLeases(TTL_MS, may_end_late=True)],
    late=True,
)


# --- histories


def generate_history(workload: OracleWorkload, rng: random.Random) -> list[Row]:
    """Generate a linearizable history, and then usually corrupt one or two replies.

    Some operations fail or have an unknown outcome. Timestamps may be equal.
    """
    count = rng.randint(2, 6)
    span = rng.choice((6, 20, 40))
    calls = sorted(rng.randrange(span) for _ in range(count))
    spans = [(call, call + rng.randrange(rng.choice((1, 6, 20)))) for call in calls]
    requests = [workload.ask(rng, i) for i in range(count)]
    effects: list[tuple[float, int, str, Any]] = [
        (rng.uniform(*spans[i]), i, *requests[i]) for i in range(count)
    ]
    rows: dict[int, Row] = {}
    state = workload.new()
    while effects:
        effects.sort(key=lambda effect: effect[:2])
        at, i, f, argument = effects.pop(0)
        if f == "expire":
            workload.serve(state, f, argument)
            continue
        outcome = rng.choices(("ok", "info", "lost", "fail"), (70, 10, 10, 10))[0]
        if f == "read" and outcome in ("info", "lost"):
            outcome = "fail"
        answer = None
        if outcome in ("ok", "info"):
            answer = workload.serve(state, f, argument)
            if workload.begins_expiry(f, answer):
                ends = at + TTL_MS + rng.uniform(-CLOCK_ERROR_MS, CLOCK_ERROR_MS)
                ends += rng.uniform(0, TTL_MS) if workload.late else 0
                effects.append((ends, i, "expire", argument))
        type = "info" if outcome == "lost" else outcome
        ret = None if type == "info" and rng.random() < 0.5 else spans[i][1]
        rows[i] = Row(f, type, [0, argument], [0, answer], spans[i][0], ret)
    history = [rows[i] for i in sorted(rows)]
    if workload.final is not None and rng.random() < 0.8:
        last = max(r.ret or r.call for r in history)
        history.append(
            Row(
                "read",
                "ok",
                [0, None],
                [0, workload.serve(state, "read", None)],
                last + 1,
                last + 2,
            )
        )
    for _ in range(rng.choice((0, 0, 1, 1, 1, 2))):
        answered = [k for k, row in enumerate(history) if row.type == "ok"]
        if answered:
            k = rng.choice(answered)
            wrong = workload.wrong(rng, copy.deepcopy(history[k].answered[1]))
            if history[k].f not in ("write", "set", "add", "push", "append") or isinstance(
                wrong, list
            ):
                history[k] = history[k]._replace(
                    answered=[0, _in_recorded_shape(history[k], wrong)]
                )
    return history


def _in_recorded_shape(row: Row, wrong: Any) -> Any:
    """Return a corrupted reply as a client records it: a write's reply includes its argument."""
    if row.f in ("add", "push", "append", "acquire", "release") and isinstance(wrong, list):
        argument = row.asked[1][0] if row.f == "acquire" else row.asked[1]
        result = wrong[-1] if len(wrong) == 2 else row.answered[1][-1]
        return [argument, result]
    return wrong


# --- the oracle


@dataclass
class _OracleStep:
    """An operation or an expiry that the oracle must place in the order.

    Attributes:
        call: The earliest time at which the step can take effect.
        ret: The latest time, or infinity if the step need not take effect.
        known: Whether the operation was acknowledged, so that its reply must match.
        begins: For an expiry, the index of the step that starts the TTL; otherwise -1.
    """

    f: str
    argument: Any
    answer: Any
    call: int
    ret: float
    known: bool
    begins: int = -1


def first_read_of_value_time(rows: list[Row]) -> float:
    """Return the earliest completion time of a read that saw the key, or infinity."""
    saw = (row.ret for row in rows if row.f == "read" and row.type == "ok" and row.answered[1] == 0)
    return min((float(ret) for ret in saw if ret is not None), default=float("inf"))


def oracle_accepts(workload: OracleWorkload, rows: list[Row]) -> bool:
    """Return whether some order that respects real time explains every reply.

    Failed operations are omitted, and operations with an unknown outcome may be omitted.

    An expiry takes effect once, after the operation that started the TTL, between `call + TTL -
    clock error` and `return + TTL + clock error`. If a `set` has an unknown outcome, the return of
    the first read that saw its value is used instead.
    """
    steps: list[_OracleStep] = []
    for row in rows:
        if row.type == "fail":
            continue
        known = row.type == "ok"
        ret = float("inf") if not known or row.ret is None else row.ret
        answer = row.answered[1] if known else None
        steps.append(_OracleStep(row.f, row.asked[1], answer, row.call, ret, known))
        if workload.begins_expiry(row.f, answer):
            shown = ret if known or row.f != "set" else first_read_of_value_time(rows)
            steps.append(
                _OracleStep(
                    "expire",
                    row.asked[1],
                    None,
                    max(row.call, row.call + TTL_MS - CLOCK_ERROR_MS),
                    float("inf") if workload.late else shown + TTL_MS + CLOCK_ERROR_MS,
                    known,
                    len(steps) - 1,
                )
            )
    tried: set[Any] = set()

    def search(done: int, state: Any) -> bool:
        """Try each operation or expiry that can come next; `done` is a bit set of those ordered."""
        left = [i for i in range(len(steps)) if not done >> i & 1]
        if all(steps[i].ret == float("inf") for i in left):
            return True
        configuration = done, repr(state)
        if configuration in tried:
            return False
        tried.add(configuration)
        # Real-time order: an operation cannot come next if it began after another remaining
        # operation returned.
        first = min(steps[i].ret for i in left)
        for i in left:
            step = steps[i]
            if step.call > first or (step.begins >= 0 and not done >> step.begins & 1):
                continue
            after = copy.deepcopy(state)
            answer = workload.serve(after, step.f, step.argument)
            if step.known and step.f != "expire" and answer != step.answer:
                continue
            if search(done | 1 << i, after):
                return True
        return False

    return search(0, workload.new())


def checkers_accept(workload: OracleWorkload, rows: list[Row]) -> bool | str:
    """Return whether none of the workload's checkers finds a violation; `unknown` is accepted."""
    final = None
    if workload.final is not None and rows[-1].f == "read" and rows[-1].asked[1] is None:
        last = rows[-1]
        if last.type == "ok" and all(max(row.call, row.ret or 0) < last.call for row in rows[:-1]):
            final = [(0, last.answered[1])]
            rows = rows[:-1]
    recorded = overlapping(rows, final=final, clock_error_ms=CLOCK_ERROR_MS // 2)
    verdicts = [claim.check(recorded).valid for claim in workload.claims]
    return False not in verdicts


def compare_with_oracle(name: str, seed: int, count: int) -> tuple[int, int]:
    """Compare checkers and oracle on `count` histories. Return the valid and invalid counts."""
    workload, rng = WORKLOADS[name], random.Random(f"{name} {seed}")
    valid = invalid = 0
    for i in range(count):
        rows = generate_history(workload, rng)
        expected = oracle_accepts(workload, rows)
        assert checkers_accept(workload, rows) is expected, (name, seed, i, expected, rows)
        valid += expected
        invalid += not expected
    return valid, invalid


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("seed", "count"), [(1, 120), soak(2 + (SEED or 0), 10_000)])
@pytest.mark.parametrize("name", WORKLOADS)
def test_checkers_agree_with_the_oracle(name: str, seed: int, count: int) -> None:
    valid, invalid = compare_with_oracle(name, seed, count)
    assert min(valid, invalid) > 12, "both verdicts must occur"


@pytest.mark.parametrize("name", WORKLOADS)
def test_the_comparison_detects_a_broken_checker(name: str) -> None:
    """A workload without checkers misses violations, so it must disagree with the oracle."""
    blind = replace(WORKLOADS[name], claims=[])
    rng = random.Random(3)
    histories = [generate_history(blind, rng) for _ in range(60)]
    assert any(
        checkers_accept(blind, rows) is not oracle_accepts(blind, rows) for rows in histories
    )
