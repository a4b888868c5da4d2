"""The random waits of generated fault plans."""

import random

MIN_INTERVAL_MS = 10
# One cycle of faults in this many is healed at about the moment when another node takes over as the
# primary, so that healing and failover race.
TAKEOVER_RACE_ODDS = 3
# The range of the healing time relative to the failover. Packets that a partition held back arrive
# within 200 ms.
TAKEOVER_OFFSET_MS = (-150, 100)


def jittered(ms: int, rng: random.Random) -> int:
    """Return 0.6 to 1.4 times a nominal wait."""
    return ms * rng.randint(60, 140) // 100


def takeover_race_ms(takeover_ms: int, rng: random.Random) -> int:
    """Return the duration of a fault that ends at about the moment when another node takes over."""
    return max(MIN_INTERVAL_MS, takeover_ms + rng.randint(*TAKEOVER_OFFSET_MS))
