"""A hunt excuses a violation only if the servers' guarantees allow it."""

from typing import Any

import pytest

from harness.hunting import RunFacts, hunt_config_of
from harness.spec import Spec
from targets.replicated.expected_failures import DURABLE_OPTIONS as ALWAYS
from targets.replicated.search_space import EVERYSEC, NO_FSYNC, RDB_ONLY, WRITABLE_REPLICAS

Injection = tuple[str, dict[str, Any]]
KILL, POWER = ("kill", {"was_primary": True}), ("power", {"was_primary": True})
PROMOTION = "failover", {"old": "n1", "new": "n2"}
PARTITION: Injection = "partition", {}


def shutdown(command: str, timing: str = "shutdown_ms") -> Injection:
    return "shutdown", {"was_primary": True, "command": command, timing: 5}


def excused(injections: list[Injection], failovers: int = 0, **fields: Any) -> set[str]:
    spec = Spec(**{"options": ALWAYS, **fields})
    run = RunFacts(spec=spec, injections=injections, failovers=[("n1", "n2")] * failovers)
    violations = {
        "loss": ("set", True),
        "stale": ("set", False),
        "waited": ("waited", True),
        "copies": ("copies", False),
        "crash": ("crashes", False),
    }
    excuses = hunt_config_of(spec.target).excuses
    return {name for name, (check, lost) in violations.items() if excuses(check, run, lost=lost)}


@pytest.mark.parametrize(
    ("options", "injections", "may_lose"),
    [
        (ALWAYS, [POWER], False),
        (NO_FSYNC, [KILL], False),
        (NO_FSYNC, [POWER], True),
        (EVERYSEC, [KILL], True),
        (EVERYSEC, [("kill", {"was_primary": False})], False),
        (EVERYSEC, [("kill", {})], True),
        (EVERYSEC, [shutdown("SHUTDOWN NOSAVE")], False),
        (RDB_ONLY, [shutdown("SHUTDOWN NOSAVE")], True),
        (RDB_ONLY, [shutdown("SHUTDOWN NOW")], False),
        (RDB_ONLY, [shutdown("SHUTDOWN", "killed_after_ms")], True),
        ({}, [shutdown("SHUTDOWN")], True),
        ({"save": '""'}, [shutdown("SHUTDOWN")], True),
        ({"appendonly": "yes", "appendfsync": "EVERYSEC"}, [KILL], True),
        ({"appendonly": "YES", "appendfsync": "'always'"}, [POWER], False),
        ({}, [shutdown("SHUTDOWN SAVE")], False),
        (ALWAYS, [("config-set", {"setting": "appendonly"})], False),
        (ALWAYS, [("config-set", {"setting": "appendonly"}), KILL], True),
        (ALWAYS, [("config-set", {"setting": "appendfsync"}), POWER], True),
        (ALWAYS, [("config-set", {"setting": "repl-backlog-size"}), POWER], False),
    ],
)
def test_a_restart_excuses_only_unsaved_writes(
    options: dict[str, str], injections: list[Injection], may_lose: bool
) -> None:
    expected = {"loss", "stale", "waited"} if may_lose else set()
    assert excused(injections, options=options) == expected


def test_a_write_concern_removes_the_excuse_that_it_covers() -> None:
    assert excused([PARTITION, PROMOTION], 1, write_concern="wait=2") == {"stale"}
    assert excused([PARTITION], 1, write_concern="wait=1", target="cluster", nodes=6) == {"stale"}
    assert "loss" in excused([PARTITION], 1, write_concern="wait=1", target="cluster", nodes=7)
    assert "loss" in excused([PARTITION, PROMOTION], 1, write_concern="wait=1")
    assert "loss" in excused([POWER, PROMOTION], 1, write_concern="wait=2")
    assert not excused([POWER], options=EVERYSEC, write_concern="waitaof=1,0")
    assert "loss" in excused([POWER], options=EVERYSEC, write_concern="waitaof=0,1")


def test_writable_replicas_may_diverge_only_after_a_failover() -> None:
    assert not excused([PARTITION], options=WRITABLE_REPLICAS)
    assert "copies" in excused([PROMOTION], 1, options=WRITABLE_REPLICAS)


@pytest.mark.parametrize(
    ("check", "threshold"),
    [
        ("loss", {"max_loss_s": 0.0}),
        ("kept-writes", {"max_loss_s": 1.0}),
        ("availability", {"max_unavailable_s": 1.0}),
        ("performance", {"max_p99_s": 1.0}),
        ("redundancy", {"max_degraded_s": 1.0, "fault_commands": {"provider": "request=true"}}),
    ],
)
def test_a_failover_does_not_excuse_an_exceeded_threshold(check, threshold) -> None:
    run = RunFacts(spec=Spec(workload="set", **threshold), injections=[PARTITION, PROMOTION])
    excuses = hunt_config_of("redis").excuses
    assert excuses("set", run)
    assert not excuses(check, run)


def test_a_failover_does_not_excuse_the_loss_of_a_key_that_must_be_kept() -> None:
    for must_keep, excused in (((), True), (("order:*",), False)):
        spec = Spec(application="true", must_keep=must_keep)
        run = RunFacts(spec=spec, injections=[PARTITION, PROMOTION])
        assert hunt_config_of("redis").excuses("kept-writes", run) is excused
