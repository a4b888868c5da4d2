"""Names the option that adjusts a run, for the sentences of checks and warnings.

The option depends on the run: a plan has no --interval, and an application has no --rate. A spec of
None stands for a run with the default options.
"""

from enum import StrEnum
from typing import Final

from harness.spec import Spec
from harness.wording.runs import wording_of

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
    return wording_of(spec or Spec()).run_longer()


def more_load(spec: Spec | None) -> str:
    return wording_of(spec or Spec()).more_load()


def less_load(spec: Spec | None) -> str:
    return wording_of(spec or Spec()).less_load()


def fewer_faults(spec: Spec | None) -> str:
    if spec is not None and (spec.plan is not None or spec.nemesis == "none"):
        return "shorten the faults, or leave more time between them"
    if spec is not None and spec.requested_failovers:  # --interval does not apply to requests
        return run_longer(spec)
    return "increase --interval or choose other faults"
