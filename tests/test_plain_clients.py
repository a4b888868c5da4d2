"""Runs against a database that implements only `Client`; see docs/reference/workloads.md."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

import harness
from harness import Op
from harness.checkers.verdict import UNKNOWN
from harness.generators import Repeat
from harness.running.execution.client_bugs import LOG
from harness.running.resolution.resolving import resolve, workload_class
from harness.workloads.register import Register

DATA: dict[Any, Any] = {}  # shared by all clients, so that every operation is atomic


class InMemoryClient(harness.Client):
    """Base class of the clients below: dispatches each operation to the method named `op.f`."""

    async def invoke(self, op: Op) -> Op:
        key, argument = op.value
        await asyncio.sleep(0.001)
        return op.completed("ok", value=[key, getattr(self, op.f)(key, argument)])


class Registers(InMemoryClient):
    def read(self, key: int, _: None) -> Any:
        return DATA.get(key)

    def write(self, key: int, value: int) -> Any:
        DATA[key] = value
        return value

    def cas(self, key: int, values: list[int]) -> Any:
        if DATA.get(key) != values[0]:
            raise ValueError("mismatch")
        DATA[key] = values[1]
        return values

    def is_definite(self, error: Exception) -> bool:
        return isinstance(error, ValueError)


class Lists(InMemoryClient):
    def read(self, key: int, _: None) -> Any:
        return DATA.get(key, [])

    def append(self, key: int, element: int) -> Any:
        DATA.setdefault(key, []).append(element)
        return [element, None]

    def push(self, key: int, element: int) -> Any:
        return self.append(key, element)[0]

    def pop(self, key: int, _: None) -> Any:
        return DATA[key].pop(0) if DATA.get(key) else None


class Sets(InMemoryClient):
    def read(self, key: int, _: None) -> Any:
        return sorted(DATA.get(key, ()))

    def add(self, key: int, element: int) -> Any:
        DATA.setdefault(key, set()).add(element)
        return [element, True]

    def contains(self, key: int, element: int) -> Any:
        return [element, element in DATA.get(key, ())]


class Counters(InMemoryClient):
    def read(self, key: int, _: None) -> Any:
        return DATA.get(key, 0)

    def add(self, key: int, amount: int) -> Any:
        DATA[key] = DATA.get(key, 0) + amount
        return [amount, DATA[key]]


class Banks(InMemoryClient):
    def read(self, key: int, _: None) -> Any:
        return DATA.setdefault(key, {"0": 10, "1": 10, "2": 10, "transfers": []})

    def transfer(self, key: int, request: dict[str, int]) -> Any:
        bank, source, target = self.read(key, None), str(request["from"]), str(request["to"])
        amount = request["amount"] if bank[source] >= request["amount"] else 0
        bank[source], bank[target] = bank[source] - amount, bank[target] + amount
        bank["transfers"] += [request["number"]] if amount else []
        return {**request, "amount": amount, "balances": [bank[source], bank[target]]}


class Locks(InMemoryClient):
    def read(self, key: int, _: None) -> Any:
        return DATA.get(key, (None, 0, 0))[2]

    def acquire(self, key: int, request: list[Any]) -> Any:
        _, expiry, token = DATA.get(key, (None, 0, 0))
        now = asyncio.get_running_loop().time()
        if now < expiry:
            return request
        DATA[key] = request[0], now + 0.15, token + 1
        return [request[0], token + 1]

    def release(self, key: int, owner: int) -> Any:
        holder, expiry, token = DATA.get(key, (None, 0, 0))
        held = holder == owner and asyncio.get_running_loop().time() < expiry
        if held:
            DATA[key] = None, 0, token
        return [owner, held]


class RegisterTransactions(InMemoryClient):
    absent: Any = None

    def txn(self, group: int, steps: list[Any]) -> Any:
        for step in steps:
            action, k, value = step
            if action == "r":
                step[2] = DATA.get((group, k), self.absent)
            else:
                DATA[group, k] = value if action == "w" else [*DATA.get((group, k), ()), value]
        return steps

    read = txn


class ListTransactions(RegisterTransactions):
    absent = ()


class Store(harness.Database):
    name = "store"
    clients = {
        "register": Registers,
        "rw-register": RegisterTransactions,
        "list-append": ListTransactions,
        "set": Sets,
        "counter": Counters,
        "bank": Banks,
        "lock": Locks,
        "queue": Lists,
        "sessions": Lists,
        "replica-reads": Lists,
    }

    def process(self, node: str) -> harness.ProcessSpec:
        async def main(host: Any) -> None:
            await asyncio.sleep(3600)

        return harness.ProcessSpec(name=node, node=node, main=main)

    async def ready(self, node: str) -> bool:
        return True


class ForgetfulRegisters(Registers):
    def write(self, key: int, value: int) -> Any:
        return value


class ForgetfulStore(Store):
    clients = {"register": ForgetfulRegisters}


class Minimal(harness.Workload):
    """A workload with only the required members, which does not call the base constructor."""

    name = "register"

    def __init__(self, options: harness.WorkloadOptions) -> None:
        pass

    def generator(self) -> harness.Generator:
        return Repeat(lambda rng: rng.choice([("read", [0, None]), ("write", [0, rng.random()])]))

    def claims(self) -> dict[str, harness.Checker]:
        return {"linearizable": harness.Linearizable(harness.load("harness.models", "register")())}


class Subclassed(Register):
    pass


OWN_WORKLOADS = [f"{__name__}:Subclassed", f"{__name__}:Minimal"]


def make_spec(target: str = "Store", **fields: Any) -> harness.Spec:
    return harness.Spec(
        target=f"{__name__}:{target}",
        environment="simulated",
        time_limit_s=1,
        rate=300,
        seed=1,
        **fields,
    )


def verdict_from_files(spec: harness.Spec, folder: Path) -> harness.Results:
    DATA.clear()
    run = harness.plan_run(folder, "run")
    harness.execute(spec, run)
    return harness.judge_run(run).results


@pytest.mark.system
@pytest.mark.parametrize("workload", [*Store.clients, *OWN_WORKLOADS])
def test_the_documented_operations_suffice_for_a_valid_run(workload: str, tmp_path: Path) -> None:
    results = verdict_from_files(make_spec(workload=workload), tmp_path)
    assert results.valid is True, results.why


@pytest.mark.system
def test_lost_writes_make_the_run_invalid(tmp_path: Path) -> None:
    assert verdict_from_files(make_spec("ForgetfulStore"), tmp_path).valid is False


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"workload": "set"}, "no client for workload set: choose --workload from: register"),
        ({"workload": "commands"}, "workload commands, which sends its own Redis commands"),
        ({"write_concern": "wait=1"}, "--write-concern wait=1: .* does not support"),
        ({"value_size": 10}, "--value-size: .* does not support"),
        ({"keys": 10}, "--keys: .* does not support"),
    ],
)
def test_option_that_the_client_does_not_support_is_a_usage_error(
    fields: dict[str, Any], message: str
) -> None:
    with pytest.raises(harness.UsageError, match=message):
        resolve(make_spec("ForgetfulStore", **fields))


def test_a_subclass_of_a_workload_inherits_its_binding() -> None:
    bound = workload_class(f"{__name__}:Subclassed", "redis")
    assert issubclass(bound, Subclassed)
    assert issubclass(bound, workload_class("register", "redis"))


class LostReplies(Registers):
    """Applies every write, and loses some of the replies."""

    def write(self, key: int, value: int) -> Any:
        super().write(key, value)
        if value % 2:
            raise ConnectionResetError
        return value

    async def is_definite(self, error: Exception) -> bool:
        return isinstance(error, ValueError)


@pytest.mark.system
def test_an_async_is_definite_causes_no_false_positive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Store, "clients", {"register": LostReplies})
    results = verdict_from_files(make_spec(), tmp_path)
    assert results.valid is not False, results.why
    assert "LostReplies.is_definite() must not be async" in " ".join(results.warnings)


@pytest.mark.system
def test_occasional_malformed_results_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Registers, "read", lambda self, key, _: DATA.get(key, "garbage"))
    assert "garbage" in " ".join(verdict_from_files(make_spec(), tmp_path).warnings)


@pytest.mark.system
@pytest.mark.parametrize("target", ["Store", "ForgetfulStore"])
def test_a_programming_error_is_unknown_unless_the_run_has_a_violation(
    target: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Registers, "read", lambda self, key, _: read_or_fail(key))
    calls = iter(range(10**6))

    def read_or_fail(key: int) -> Any:
        number = next(calls)
        return {}[number] if number in (3, 5) else DATA.get(key)

    results = verdict_from_files(make_spec(target), tmp_path)
    assert results.valid == (UNKNOWN if target == "Store" else False), results.why
    assert target != "Store" or results.why.count("KeyError: 3") == 1
    (log,) = tmp_path.rglob(LOG)
    assert log.read_text().count("Traceback") == 1


@pytest.mark.system
def test_a_programming_error_is_no_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Registers, "write", lambda self, key, value: self.typo)
    monkeypatch.setattr(Registers, "cas", lambda self, key, value: self.typo)
    results = verdict_from_files(make_spec(max_unavailable_s=0.3), tmp_path)
    assert results.valid == UNKNOWN, results.why
