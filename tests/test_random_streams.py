"""Named random streams: removing a fault or client does not change the random choices of the
others.

The tests compare histories. A client randomly chooses the kind of operation, the key index and the
argument. Sequence numbers and values that depend on earlier replies are not random.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest

from harness import pipeline
from harness.generators import Context, Step
from harness.history import NEMESIS, Op, read_history
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.commands.workload import RandomCommands
from harness.random_streams import stream
from harness.redis.workloads.wait import LIVE_KEYS
from harness.results import plan_run
from harness.spec import Spec
from harness.workloads.register import FIRST_QUIET
from tests.support.exploration import soak

CLIENTS = 10
# A request sent just before the last fault ends can block its client until 2.6 s, and a
# transaction may hold its WATCH for a second. Each client needs time for operations after that.
TIME_LIMIT_S = 4.0
# A partition that affects clients, so that replies differ, and a kill.
GRUDGE = {"c1": ["primary"], "primary": ["c1"]}
FAULTS = (
    PlannedFault(
        at_s=0.5,
        fault="partition-client",
        until_s=1.6,
        arguments={"kind": "client", "grudge": GRUDGE},
    ),
    PlannedFault(at_s=1.0, fault="kill", arguments={"victim": "primary"}, until_s=1.5),
)

# For each workload, a function that extracts the randomly chosen part of an invocation.
EXTRACT_RANDOM_CHOICE: dict[str, Callable[[Op], Any]] = {
    "register": lambda op: None,
    "wait": lambda op: op.value[0] % LIVE_KEYS,
    "replica-reads": lambda op: op.node,
    "set": lambda op: None,
    "counter": lambda op: op.value,
    "keyspace": lambda op: None,
    "rw-register": lambda op: [(what, k) for what, k, _ in op.value[1]],
    "list-append": lambda op: [(what, k) for what, k, _ in op.value[1]],
    "bank": lambda op: op.value[1] and {**op.value[1], "number": 0},
    "queue": lambda op: None,
    "lock": lambda op: op.value[0] if op.f == "acquire" else None,
    "ttl": lambda op: op.value[1] if op.f == "set" else None,
}


def choices_by_client(
    folder: Path, workload: str, seed: int, *, clients: int, faults: int
) -> list[list[Any]]:
    """Return the random choices of each client until the faults were healed."""
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload=workload,
        seed=seed,
        concurrency=clients,
        time_limit_s=TIME_LIMIT_S,
        rate=250.0,
        keys=20 if workload == "register" else None,
    )
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run, plan=Plan(faults=FAULTS[:faults]))
    recorded = Recorded(read_history(run.history)[0])
    assert len(recorded.events.faults()) == faults
    sequences: list[list[Any]] = [[] for _ in range(clients)]
    for op in recorded.history:
        if op.process == NEMESIS and op.f == "heal":
            break
        if op.type == "invoke" and isinstance(op.process, int):
            # The workload issues these operations instead of a random one, depending on the reply
            # of WAIT or on a new primary. They therefore match any operation when histories are
            # compared.
            is_quiet = workload == "register" and op.f == "write" and op.value[0] >= FIRST_QUIET
            if is_quiet or (workload == "wait" and op.node is not None):
                sequences[op.process % clients].append(ANY)
                continue
            # Whether there is a key to remove depends on earlier replies.
            f = "add" if op.f == "remove" else op.f
            sequences[op.process % clients].append(
                (f, EXTRACT_RANDOM_CHOICE.get(workload, str)(op))
            )
    return sequences


@pytest.mark.system
@pytest.mark.parametrize(
    "workload", [w if w == "register" else soak(w) for w in EXTRACT_RANDOM_CHOICE]
)
def test_client_choices_are_independent_of_other_faults_and_clients(
    tmp_path: Path, workload: str
) -> None:
    seed = list(EXTRACT_RANDOM_CHOICE).index(workload)  # all seeds differ
    baseline = choices_by_client(tmp_path, workload, seed, clients=CLIENTS, faults=2)
    others = {
        "one fault less": choices_by_client(tmp_path, workload, seed, clients=CLIENTS, faults=1),
        "one client less": choices_by_client(
            tmp_path, workload, seed, clients=CLIENTS - 1, faults=2
        ),
    }
    for what, other in others.items():
        for worker, (a, b) in enumerate(zip(baseline, other, strict=False)):
            shared = min(len(a), len(b))
            assert shared >= 5, (what, worker)
            assert a[:shared] == b[:shared], (what, worker)
    assert len({str(sequence) for sequence in baseline}) == CLIENTS, (
        "clients must choose differently"
    )


@pytest.mark.system
def test_each_command_consumes_one_random_number_regardless_of_replies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Commands depend on the stored data, so the histories differ. But a client's nth command uses
    the same random number even when a fault is removed.
    """
    original_next = RandomCommands.next
    numbers: dict[int, list[int]] = {}

    def next(self: RandomCommands, ctx: Context) -> Step:
        state = ctx.rng.getstate()
        step = original_next(self, ctx)
        # At the end of a key group, a nested call has already recorded the number.
        if step is not None and isinstance(step[0], Op) and step[0].value[0] == self.group:
            after = ctx.rng.getstate()
            ctx.rng.setstate(state)
            numbers.setdefault(ctx.worker, []).append(ctx.rng.getrandbits(64))
            assert ctx.rng.getstate() == after, "exactly one random number must be consumed"
        return step

    monkeypatch.setattr(RandomCommands, "next", next)
    found = []
    for faults in (2, 1):
        numbers.clear()
        choices_by_client(tmp_path, "commands", 12, clients=CLIENTS, faults=faults)
        found.append(dict(numbers))
    assert found[0].keys() == found[1].keys() == set(range(CLIENTS))
    for worker, worker_numbers in found[0].items():
        shared = min(len(worker_numbers), len(found[1][worker]))
        assert shared >= 5
        assert worker_numbers[:shared] == found[1][worker][:shared]


def test_random_stream_is_the_same_on_every_platform() -> None:
    assert [stream(7, "faults").randrange(10**6) for _ in range(2)] == [708889, 708889]
    assert stream(7, "faults").random() != stream(7, "workers").random()
    assert stream(7, "client/1").random() != stream(8, "client/1").random()
