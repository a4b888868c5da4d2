"""The global invariants of the reference, and the record of their evaluations.

docs/design/memorydb-rules.md derives the rules.
"""

from collections import Counter
from collections.abc import Callable
from enum import StrEnum

from harness.history.event_types.global_invariants import (
    ClockAssumption,
    GlobalViolation,
    InvariantsObserved,
)


class Rule(StrEnum):
    """The id of a global invariant. Results store the values."""

    ONE_RECORD = "one-record"  # a Raft index and term identify one record
    ONE_LEADER = "one-leader"  # at most one AZ leads a term
    DURABLE_COMMIT = "durable-commit"  # two AZs have synced a record before it commits
    FINAL_COMMIT = "final-commit"  # a committed record never changes, and later leaders have it
    ENTRY_CHAIN = "entry-chain"  # entries have no gaps, and only the elected primary writes them
    COMMITTED_PREFIX = "committed-prefix"  # a serving node's data is a prefix of the log
    GROWING_PREFIX = "growing-prefix"  # that prefix never shrinks
    ONE_LEASE = "one-lease"  # at most one node of a shard holds a lease
    ONE_OWNER = "one-owner"  # at most one shard serves a slot


class Observations:
    """Counts the evaluations of each rule, and stores its first violation at each process.

    Later violations are mostly consequences, and a broken state may persist for thousands of
    evaluations.
    """

    def __init__(self, now: Callable[[], int]) -> None:
        self.now = now
        # One shard cannot break the rule of slots, so it is listed only once it is evaluated.
        self.evaluations = Counter[Rule]({rule: 0 for rule in Rule if rule != Rule.ONE_OWNER})
        self._violations: dict[tuple[Rule, str, frozenset[str]], GlobalViolation] = {}

    def report(
        self,
        rule: Rule,
        process: str,
        what: str,
        *,
        time: int | None = None,
        clocks: ClockAssumption | None = None,
    ) -> None:
        """Record a violation, by default at the present time. See `GlobalViolation`."""
        # A violation that a clock fault may excuse must not hide one between other nodes.
        key = rule, process, frozenset(clocks.nodes if clocks else ())
        if key not in self._violations:
            self._violations[key] = GlobalViolation(
                rule=rule.value,
                process=process,
                time=self.now() if time is None else time,
                what=what,
                clocks=clocks,
            )

    def as_event(self) -> InvariantsObserved:
        return InvariantsObserved(
            evaluations={rule.value: count for rule, count in self.evaluations.items()},
            violations=sorted(self._violations.values(), key=lambda each: each.time),
        )
