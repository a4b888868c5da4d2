"""Simulated runs of a store whose reads lag, or which stops accepting writes."""

import asyncio
import math

import pytest

import harness
from harness.cli import run_command
from harness.history.record import PlannedFault
from tests.support.fault_plans import plan_file

pytestmark = pytest.mark.system

LOG: list[tuple[float, int, int]] = []  # the time, key and value of each write


class LaggingClient(harness.Client):
    """Reads a prefix of the log that includes its own writes, which is sequentially consistent."""

    seen = 0

    async def invoke(self, op):
        await asyncio.sleep(0.001)
        now, (key, value), options = asyncio.get_running_loop().time(), op.value, Store.behavior
        if op.time > options.get(f"{op.f}_until", 99) * 1e9:
            return op.completed("fail")
        visible = sum(time <= now - options.get("lag", 0) for time, _, _ in LOG)
        self.seen = max(self.seen, visible) if op.f == "read" else len(LOG)
        found = [None, *(v for _, k, v in LOG[: self.seen] if k == key)][-1]
        if op.f == "write" or (op.f == "cas" and found == value[0]):
            if op.time > options.get("write_until", 99) * 1e9:
                return op.completed("fail")
            LOG.append((now, key, value if op.f == "write" else value[1]))
            self.seen += 1
        result = found if op.f == "read" else value if op.f == "write" else [*value, found]
        return op.completed("ok", value=[key, result])


class HidingQueueClient(harness.Client):
    """A broker that hides its tenth element for `lag` seconds."""

    async def invoke(self, op):
        await asyncio.sleep(0.001)
        now, (key, value) = op.time / 1e9, op.value
        if op.f == "push":
            lag = Store.behavior["lag"] if len(LOG) == 9 else 0
            LOG.append((now + lag, key, value))
            return op.completed("ok")
        for index, (visible_at, queue, element) in enumerate(LOG):
            if queue == key and visible_at <= now:
                LOG[index] = (math.inf, key, element)
                return op.completed("ok", value=[key, element])
        return op.completed("ok", value=[key, None])


class Store(harness.Database):
    """Its nodes are idle, and serve only as victims for faults."""

    clients = {"register": LaggingClient, "queue": HidingQueueClient}
    features = harness.Features(promises=frozenset({"at-least-once-queue"}))

    def process(self, node):
        async def idle(host):
            await asyncio.sleep(1000)

        return harness.ProcessSpec(name=node, node=node, argv=["idle"], main=idle)

    async def ready(self, node):
        return True


def check(folder, flags, **behavior):
    LOG.clear()
    Store.behavior = behavior
    common = f"run --target {__name__}:Store --env simulated --seed 1 --time-limit 3 --rate 100"
    run_command([*common.split(), *flags.split(), "--results", str(folder)])
    return harness.Run(folder / "latest").read_results().claims


@pytest.mark.parametrize(
    ("flags", "behavior", "valid"),
    [
        ("", {"lag": 0.5}, True),
        ("", {"lag": 9.9}, True),
        ("", {"lag": 15}, True),
        ("", {"lag": math.inf}, False),
        ("--max-recovery 10s", {"lag": 15}, False),
        ("--max-recovery 20s", {"lag": 15}, True),
        ("", {"lag": 15, "read_until": 8}, "unknown"),
    ],
)
def test_lag_is_loss_only_after_the_convergence_time(tmp_path, flags, behavior, valid):
    claims = check(tmp_path, f"--nemesis none --consistency sequential {flags}", **behavior)
    assert claims["consistency"].valid is True
    assert claims["durable"].valid == valid, claims["durable"].why
    assert valid is True or "(deadline: 10 s; " in claims["durable"].why
    is_late = valid is True and behavior["lag"] == 15
    assert is_late <= (15 <= claims["durable"].evidence.get("recovered_after_s", 0) < 25)


@pytest.mark.parametrize(
    ("flags", "lag", "valid"),
    [
        ("", 5, True),
        ("", 30, True),
        ("", 90, "unknown"),
        ("--max-recovery 40", 30, True),
        ("--max-recovery 40", math.inf, False),
    ],
)
def test_an_element_is_lost_only_after_the_users_deadline(tmp_path, flags, lag, valid):
    verdict = check(tmp_path, f"--nemesis none --workload queue {flags}", lag=lag)["at-least-once"]
    assert verdict.valid == valid, verdict.why
    assert valid is True or (verdict.basis == "deadline" and "--max-recovery" in verdict.why)
    assert all("deadline: 40 s" in w["sentence"] for w in verdict.evidence.get("witnesses", ()))


@pytest.mark.parametrize(("write_until", "valid"), [(99, True), (1.5, False)])
def test_a_recovery_limit_needs_a_write_after_the_last_fault(tmp_path, write_until, valid):
    kill = PlannedFault(at_s=1, fault="kill", until_s=2, arguments={"victim": "n2"})
    flags = f"--plan {plan_file(tmp_path, kill)} --max-recovery 2s"
    assert check(tmp_path, flags, write_until=write_until)["recovers"].valid == valid
