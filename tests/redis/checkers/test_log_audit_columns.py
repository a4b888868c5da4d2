"""The log audit returns the same verdict from columns as from decoded operations."""

import random

import pytest

from harness.formats.run_history import ScannedRun, read_run_history
from harness.history import Op
from harness.history.events import Digests, LogRead, operations
from harness.history.files import encode
from harness.redis.bindings.register import RedisRegister
from harness.redis.checkers import log_audit
from harness.workloads.base import WorkloadOptions
from tests.support.exploration import seeds
from tests.support.redis_plugin.log_audit import MATCHING_DIGESTS

OPTIONS = WorkloadOptions(nodes=("n1",), concurrency=5)


class DecodedRegister(RedisRegister):
    def shown(self, op: Op) -> list[tuple[str, ...]]:
        """An override lacks the mark `auditable_from_columns`."""
        return super().shown(op)


def random_history(rng: random.Random, defect: str | None) -> list[Op]:
    """Return sequential register operations and their log, with at most one defect."""
    ops, log, state, faulty = [], [], {}, rng.randrange(20)
    for n in range(20):
        key, f = rng.randrange(2), rng.choice(["read", "write", "cas"])
        type, seen = rng.choice(["ok", "ok", "fail", "info"]), state.get(key)
        old, copies = rng.choice([seen, 98]), int(type != "fail")
        if n == faulty and defect == "uncommitted":
            f, type, seen = rng.choice(["read", "cas"]), "ok", 99
        elif n == faulty and defect:
            f, old = rng.choice(["write", "cas"]), seen
            type, copies = {"lost": ("ok", 0), "twice": ("ok", 2), "failed": ("fail", 1)}[defect]
        sent, reply = {"read": (None, seen), "write": (n, n), "cas": ([old, n], [old, n, seen])}[f]
        if copies and (f == "write" or (f == "cas" and old == seen)):
            state[key] = n
            log += [[["SET", f"{OPTIONS.prefix}r{key}", str(n)]]] * copies
        ops.append(Op(2 * n, n, "invoke", n, f, [key, sent], node=rng.choice([None, None, "n1"])))
        value = [key, reply if type == "ok" else sent]
        ops.append(Op(2 * n + 1, n, type, n, f, value, None, "n1", "primary"))
    for payload in (LogRead(entries=list(enumerate(log, 1))), Digests(**MATCHING_DIGESTS)):
        ops += operations(payload, None, len(ops), len(ops))
    return ops


@pytest.mark.parametrize("defect", [None, "lost", "twice", "failed", "uncommitted"])
def test_verdicts_are_equal(defect, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(log_audit, "BATCH_ROWS", 4)
    path = tmp_path / "history.jsonl"
    for seed in seeds(10):
        ops = random_history(random.Random(seed), defect)
        path.write_bytes(b"".join(encode(op) + b"\n" for op in ops))
        recorded, _ = read_run_history(path)
        assert isinstance(recorded, ScannedRun)
        verdict = log_audit.LogAudit(RedisRegister(OPTIONS)).check(recorded)
        assert verdict.valid is (defect is None), seed
        assert verdict == log_audit.LogAudit(DecodedRegister(OPTIONS)).check(recorded), seed
