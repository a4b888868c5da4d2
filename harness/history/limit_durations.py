"""The durations that a run needs in order to exceed --max-loss or --max-unavailable.

A server that is restarted every three seconds cannot lose five seconds of writes, and an outage
ends when its fault is healed. The planner uses these durations as defaults, and a run that could
not reach a limit names them as options.
"""

from typing import Final, NamedTuple

MARGIN: Final = 1.5  # a duration that must exceed a limit lasts this many times as long
REST_FACTOR: Final = 2  # a planned rest is 0.6 to 1.4 times its mean, so even the shortest suffices
LONGEST_JITTER: Final = 1.4
STEPS_S: Final = 5  # enough for the steps of a fault cycle with the default --interval


class LimitDurations(NamedTuple):
    """The values of --rest and --hold that reach a run's limits; 0 where any value does."""

    rest_s: float
    hold_s: float

    @classmethod
    def of(cls, max_loss_s: float | None, max_unavailable_s: float | None) -> LimitDurations:
        loss_s = max_loss_s or 0
        return cls(REST_FACTOR * loss_s, MARGIN * max(loss_s, max_unavailable_s or 0))


def longest_cycle_s(*, rest_s: float = 0, hold_s: float = 0) -> float:
    """Return a time limit into which one fault cycle with these options always fits."""
    return LONGEST_JITTER * rest_s + hold_s + STEPS_S
