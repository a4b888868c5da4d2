"""The consistency models that a database can claim, and the workloads that can check them."""

from collections.abc import Hashable, Sequence
from typing import Any, Final

from harness.checkers.consistency.checker import Consistency, Sessions
from harness.checkers.consistency.operations import transactions
from harness.checkers.durability.commits import DurableCommits
from harness.checkers.isolation.levels import LEVELS
from harness.checkers.verdict import Checker, Verdict
from harness.errors import UsageError
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.inputs.unknown_names import nearest_names
from harness.workloads.base import LINEARIZABLE_MODELS, Workload, WorkloadOptions

REGISTER_MODELS: Final = ("sequential", "causal")
MODELS: Final = tuple(dict.fromkeys([*LINEARIZABLE_MODELS, *LEVELS, *REGISTER_MODELS]))


def can_check(workload: Workload | type[Workload], model: str) -> bool:
    """Return whether a workload, or its class, checks a model; empty means linearizability."""
    return model in ("", *LINEARIZABLE_MODELS, *workload.weaker_models)


def require_checkable(workload: Workload, name: str, options: WorkloadOptions) -> None:
    """Raise `UsageError` unless the workload `name` checks exactly the claimed model.

    Checking a stronger model instead would report anomalies that the database is allowed to have.
    """
    if promise := workload.weaker_promise:
        if options.concern is not None or options.max_loss_s is not None:
            raise UsageError(
                f"--write-concern and --max-loss do not apply to the promise {promise}: remove "
                "the option, or pass --consistency linearizable"
            )
        return  # the promise takes precedence over the general claim
    model = options.consistency
    if can_check(workload, model):
        if options.weaker_model and options.exposes:
            raise UsageError(f"--write-concern cannot be used with the consistency model {model}")
        return
    if model.lower().startswith("eventual"):
        raise UsageError(
            "eventual consistency is checked by a workload, which measures stale reads and "
            f"convergence: replace --consistency {model} with --workload replica-reads, or "
            "declare the promise eventual-set or eventual-counter"
        )
    if model not in MODELS:
        close = nearest_names(model, MODELS, "model")
        hint = f" (did you mean {' or '.join(close)}?)" if close else ""
        raise UsageError(f"unknown consistency model {model!r}{hint}; see `harness list models`")
    suitable = ["list-append", "rw-register", "bank"] if model in LEVELS else []
    suitable += ["register"] if model in REGISTER_MODELS else []
    advice = (
        "list the model in the `weaker_models` of the workload's class"
        if ":" in name
        else f"choose --workload from: {', '.join(suitable)}"
    )
    raise UsageError(
        f"workload {name} cannot check the consistency model {model}: {advice}; or pass "
        "--consistency linearizable to check that stronger model"
    )


def register_claims(model: str) -> dict[str, Checker]:
    """Return the checkers of independent registers for one of `REGISTER_MODELS`."""
    return {
        "consistency": _OnPrimary(model, keyed=True),
        "durable": DurableCommits(_register_steps),
    }


class _OnPrimary(Consistency):
    """Ignores reads that reached a replica only because of the harness's routing."""

    def check(self, recorded: Recorded, /) -> Verdict:
        return self.verdict(Sessions(recorded.primary_pairs, keyed=self.keyed))


def _register_steps(pair: Pair) -> Sequence[tuple[str, Hashable, Any]]:
    return transactions([pair], keyed=True)[0].steps
