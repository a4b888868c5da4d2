"""Names the option that adjusts a run, for the sentences of checks and warnings.

The option depends on the run: a plan has no --interval, and an application has no --rate. A spec of
None stands for a run with the default options.
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from harness.spec import Spec

# Tests whether a spec accepts --max-loss.
LOSS_LIMIT: Final = {"max_loss_s": 2.0}


class Purpose(StrEnum):
    """What a change in `RunRecord.follow_ups` tests. `ONLY` is followed by the name of a fault."""

    FAILOVER = "failover"
    STALENESS = "staleness"
    CRASH = "crash"
    PARTITION = "partition"
    LOSS_LIMIT = "loss-limit"
    ONLY = "only"


def run_longer(spec: Spec | None) -> str:
    if spec is None or not _has_own_load(spec):
        return "increase --time-limit"
    return "keep the application running longer" if spec.repeat_s is None else "increase --for"


def more_load(spec: Spec | None) -> str:
    if spec is not None and _has_own_load(spec):
        return "make the application send more commands"
    return "increase --concurrency" if spec is not None and not spec.rate else "increase --rate"


def less_load(spec: Spec | None) -> str:
    if spec is not None and _has_own_load(spec):
        return "make the application send fewer commands"
    return "set a --rate" if spec is not None and not spec.rate else "lower --rate"


def fewer_faults(spec: Spec | None) -> str:
    if spec is not None and (spec.plan is not None or spec.nemesis == "none"):
        return "shorten the faults, or leave more time between them"
    if spec is not None and spec.requested_failovers:  # --interval does not apply to requests
        return run_longer(spec)
    return "increase --interval or choose other faults"


def _has_own_load(spec: Spec) -> bool:
    return spec.workload == "application"
