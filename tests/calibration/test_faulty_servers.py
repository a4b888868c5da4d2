"""A faulty server is never reported valid by a workload that exercises its defect.

Each defect is a separate target in `tests/extensions/faulty_servers.py`: a simulated Redis that
violates one guarantee without any injected fault.
"""

from pathlib import Path

import pytest

from harness import pipeline
from harness.history.record import Plan, PlannedOperation
from harness.history.results import Results
from harness.pipeline import execute
from harness.results import plan_run
from harness.spec import Spec
from tests.extensions import faulty_servers
from tests.support.exploration import seeds, soak

pytestmark = pytest.mark.system

WRITING_WORKLOADS = (
    "register",
    "wait",
    "set",
    "counter",
    "queue",
    "lock",
    "ttl",
    "rw-register",
    "list-append",
    "bank",
    "replica-reads",
)
# The workloads that read back the values that they wrote.
READ_BACK_WORKLOADS = tuple(w for w in WRITING_WORKLOADS if w not in ("counter", "lock"))
# For each defect and workload, the checks of which at least one must fail. An empty set means only
# that the run must not be valid.
EXPECTED_FAILURES: dict[type[faulty_servers.FaultyNode], dict[str, set[str]]] = {
    faulty_servers.StoresNothing: {
        "register": {"linearizable"},
        "wait": {"linearizable"},
        "set": {"set"},
        "counter": {"counter"},
        "queue": {"queue"},
        "lock": set(),
        "ttl": {"ttl"},
        "rw-register": {"linearizable"},
        "replica-reads": {"linearizable"},
        "list-append": {"linearizable"},
        "bank": {"linearizable"},
    },
    faulty_servers.DropsWrites: {
        "register": {"linearizable"},
        "wait": {"linearizable"},
        "set": {"set"},
        "counter": {"counter"},
        "queue": {"queue"},
        "ttl": {"ttl"},
        "rw-register": {"linearizable"},
        "replica-reads": {"linearizable"},
        "list-append": {"linearizable"},
        "bank": {"linearizable"},
    },
    faulty_servers.AnswersFromACopy: {
        "register": {"linearizable"},
        "wait": {"linearizable"},
        "set": {"set"},
        "counter": {"counter"},
        "ttl": {"ttl"},
        "rw-register": {"linearizable"},
        "replica-reads": {"linearizable"},
        "list-append": {"linearizable"},
        "bank": {"linearizable"},
    },
    faulty_servers.ExecutesTwice: {
        "counter": {"counter", "linearizable"},
        "queue": {"queue"},
        "replica-reads": {"linearizable", "node-values"},
        "list-append": {"linearizable"},
        "bank": {"transfers"},
    },
    faulty_servers.ForgetsTimesToLive: {"ttl": {"ttl"}, "lock": {"linearizable"}},
    faulty_servers.ExpiresEarly: {"ttl": {"ttl"}, "lock": {"exclusive", "linearizable"}},
    faulty_servers.ReordersQueues: {"queue": {"queue"}, "replica-reads": {"linearizable"}},
    faulty_servers.SwapsReplies: {w: {"replies", "linearizable", w} for w in WRITING_WORKLOADS},
    # The `lock` workload is not affected: the stored owner is compared with a value that is
    # truncated in the same way. The `counter` workload stores only numbers.
    faulty_servers.CutsLongValues: {w: {"replies"} for w in READ_BACK_WORKLOADS},
    faulty_servers.CutsAtNul: {w: {"replies"} for w in ("register", "set", "list-append")},
    faulty_servers.ForgetsOldKeys: {"register": {"linearizable"}},
    # In the `queue` workload, a replica exits when it has to rename a list that it lacks.
    faulty_servers.DivergesAReplica: {
        w: {"copies"} for w in WRITING_WORKLOADS if w not in ("ttl", "queue")
    }
    | {"queue": set()},
    # Registers are overwritten and queues are emptied, so their replicas converge again.
    faulty_servers.LosesAReplica: {
        w: {"copies"} for w in ("set", "counter", "lock", "ttl", "replica-reads")
    },
}
# CI runs one workload for each faulty server that `tests/calibration/pairs/` does not run. All
# combinations run nightly.
SAMPLE = {
    faulty_servers.DropsWrites: "wait",
    faulty_servers.SwapsReplies: "counter",
    faulty_servers.CutsAtNul: "list-append",
    faulty_servers.ForgetsOldKeys: "register",
    faulty_servers.LosesAReplica: "replica-reads",
}
# These servers are correct for their first 300 commands, so they need a longer run.
LATE_FAILING_SERVERS = (faulty_servers.DropsWrites, faulty_servers.LosesAReplica)
CASES = [
    *(
        (kind, workload, 4 if kind in LATE_FAILING_SERVERS else 2)
        for kind, workload in SAMPLE.items()
    ),
    *(soak(kind, workload, 5) for kind, broken in EXPECTED_FAILURES.items() for workload in broken),
]


def run_and_check(
    folder: Path,
    target: str,
    workload: str,
    seconds: float = 5,
    *,
    seed: int = 1,
    plan: Plan | None = None,
) -> Results:
    spec = Spec(
        target=target,
        environment="simulated",
        workload=workload,
        time_limit_s=seconds,
        rate=200,
        seed=seed,
    )
    run = plan_run(folder / "results", spec.directory_name)
    execute(spec, run, plan=plan)
    return pipeline.judge(run).results


@pytest.mark.parametrize(("kind", "workload", "seconds"), CASES)
def test_faulty_server_is_never_valid(
    tmp_path: Path, kind: type[faulty_servers.FaultyNode], workload: str, seconds: float
) -> None:
    results = run_and_check(
        tmp_path, f"tests.extensions.faulty_servers:Target{kind.__name__}", workload, seconds
    )
    assert results.valid is not True, results.claims
    claims = EXPECTED_FAILURES[kind][workload]
    if claims:
        invalid = {name for name, claim in results.claims.items() if claim.valid is False}
        assert claims & invalid, {name: claim.why for name, claim in results.claims.items()}


@pytest.mark.parametrize("workload", [w if w == "register" else soak(w) for w in WRITING_WORKLOADS])
def test_model_without_the_defect_is_valid(tmp_path: Path, workload: str) -> None:
    results = run_and_check(tmp_path, "tests.extensions.faulty_servers:FaultyRedisModel", workload)
    assert results.valid is True, results.why


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    ("engine", "seconds", "valid"),
    [
        ("FaultyEngine", 4, True),  # the base class has no defect
        ("Miscounts", 4, False),
        soak("DropsWrites", 8, False),
        soak("ForgetsTimesToLive", 8, False),
    ],
)
def test_random_commands_fail_only_a_faulty_engine(
    tmp_path: Path, engine: str, seconds: float, valid: bool, seed: int
) -> None:
    target = f"tests.extensions.faulty_engines:Target{engine}"
    run = run_and_check(tmp_path, target, "commands", seconds, seed=seed)
    assert (run.valid, run.claims["linearizable"].valid) == (valid, valid), run.why


@pytest.mark.parametrize("seed", seeds(1))
def test_a_replica_with_a_different_string_is_found(tmp_path: Path, seed: int) -> None:
    """The commands are scripted, because replicas are compared only at the end of a run.

    By then, generated commands may have overwritten or deleted every string that differed.
    """
    plan = Plan(
        operations=(
            PlannedOperation(
                at_s=0, client=0, f="write", value=[0, [["SET", "h:{0}0", "a"], None]]
            ),
            PlannedOperation(at_s=0, client=0, f="read", value=[0, [["GET", "h:{0}0"], None]]),
        )
    )
    for engine, valid in (("FaultyEngine", True), ("Diverges", False)):
        target = f"tests.extensions.faulty_engines:Target{engine}"
        run = run_and_check(tmp_path, target, "commands", 0.5, seed=seed, plan=plan)
        assert (run.valid, run.claims["copies"].valid) == (valid, valid), run.why


def test_an_incomplete_intersection_is_found(tmp_path: Path) -> None:
    """A short run seldom intersects sets with a common element, so the commands are scripted."""
    plan = Plan(
        operations=(
            PlannedOperation(
                at_s=0, client=0, f="write", value=[0, [["SADD", "h:{0}0", "a"], None]]
            ),
            PlannedOperation(at_s=0, client=0, f="read", value=[0, [["SINTER", "h:{0}0"], None]]),
        )
    )
    for engine, violated in (("FaultyEngine", False), ("Intersects", True)):
        target = f"tests.extensions.faulty_engines:Target{engine}"
        claim = run_and_check(tmp_path, target, "commands", 0.5, plan=plan).claims["linearizable"]
        assert (claim.valid is False) == violated, claim.why
