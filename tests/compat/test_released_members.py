"""Members of documented classes keep the behaviour that they had in earlier releases."""

from __future__ import annotations

import random

import pytest

import harness
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.memorydb_py.target import MemoryDB
from tests.support.redis_plugin.log_audit import audit

STARTED: list[str] = []


class Observed(MemoryDB):
    """The reference MemoryDB, recording each process for which a `ProcessSpec` is requested."""

    def spec(self, process):
        assert self.starter is self.env
        STARTED.append(process)
        return super().spec(process)


def test_model_recurs_attribute_defaults_to_true() -> None:
    class CustomModel(harness.Model):
        pass

    assert CustomModel().recurs is True


def test_engine_plain_returns_only_strings_without_a_ttl() -> None:
    engine = PythonEngine()
    for command in (b"SET a 1", b"SET expiring 1 EX 10", b"SADD set 1"):
        engine.execute(tuple(command.split()), Context(0, random.Random(0)))
    assert (engine.plain(b"a"), engine.plain(b"absent")) == (b"1", None)
    for key in (b"expiring", b"set"):
        with pytest.raises(KeyError):
            engine.plain(key)


@pytest.mark.system
def test_reference_calls_spec_for_every_process_start(tmp_path) -> None:
    STARTED.clear()
    spec = harness.Spec(
        target=f"{__name__}:Observed",
        environment="simulated",
        nemesis="kill",
        time_limit_s=6,
        interval_s=1,
        rate=20,
        seed=1,
    )
    harness.run(spec, harness.Run(tmp_path / "run"))
    assert {"n1", "az1", "snapshotter", "objects"} <= set(STARTED)
    assert len(STARTED) > len(set(STARTED)), "a killed process is started again"


def test_the_log_audit_lists_examples_of_its_violations() -> None:
    verdict = audit([("set", "ok", 1)], log=[])
    assert verdict.evidence["examples"] == [
        {"what": "acknowledged writes are not in the log", "index": 1, "effect": ["SET", "k", "1"]}
    ]
