"""Record and check the commands that your own application sends (`--application`).

This workload generates and sends no operations. It only defines their meaning and their checks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.errors import UsageError
from harness.generators import Generator
from harness.history.operations import Op
from harness.redis.application.checking.checks import (
    Analyzer,
    KeptWrites,
    LinearizableReplies,
)
from harness.redis.application.checking.confirmed import WithConfirmation
from harness.redis.application.checking.connections import Interrupted, SentAgain
from harness.redis.application.checking.coverage_check import EnoughWritesChecked
from harness.redis.application.checking.replicas import ValuesOfReplicas
from harness.redis.client import Form, RedisConnection
from harness.registry import load
from harness.workloads.base import WorkloadOptions


class Application:
    """Claim: what the database answered an application is linearizable, and what it acknowledged is
    kept."""

    name = "application"
    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read"})
    forms: Mapping[str, Form] = {"script": "script", "exec": "exec"}
    minimum: Mapping[str, int] = {}

    def __init__(self, options: WorkloadOptions) -> None:
        self._model = load("harness.models", "application").of(options.server)
        self.analyzer = Analyzer(self._model)

    def notes(self) -> Sequence[str]:
        unjudged: Sequence[str] = self._model.unjudged
        return unjudged

    def generator(self) -> Generator:
        raise UsageError(
            "--workload application needs a program to run; pass --application COMMAND"
        )

    def final(self) -> Generator | None:
        return None

    def claims(self) -> dict[str, Checker]:
        return {
            **self.claims_of_database(),
            "replica-values": ValuesOfReplicas(self._model),
            "interrupted": Interrupted(),
            "sent-again": SentAgain(),
        }

    def claims_of_database(self) -> dict[str, Checker]:
        """Return the checks of the database's behavior, which share one analysis."""
        return {
            "kept-writes": WithConfirmation(KeptWrites(self.analyzer)),
            "linearizable": WithConfirmation(LinearizableReplies(self.analyzer)),
            "judged-keys": EnoughWritesChecked(self.analyzer),
        }

    def keys_of(self, op: Op, /) -> Sequence[str]:
        words, seen = op.value[1][:2]
        return [key.decode("latin-1") for key in self._model.keys_of(op.f, words, seen)]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        raise UsageError(
            "--workload application only records the application's commands, and cannot send its "
            "own"
        )
