"""The names of the models that are not sequential specifications.

`harness check` selects a checker by these names, and then imports only that checker. A test
compares the names with the checkers' own tables.
"""

from typing import Final

ISOLATION_LEVELS: Final = (
    "read-uncommitted",
    "read-committed",
    "monotonic-atomic-view",
    "strong-session-read-committed",
    "read-atomic",
    "causal",
    "snapshot-isolation",
    "repeatable-read",
    "serializable",
    "strong-partition-serializable",
    "strong-session-snapshot-isolation",
    "strong-session-serializable",
    "strong-snapshot-isolation",
    "strict-serializable",
)
# These levels constrain neither the order in real time nor the order within a process.
UNORDERED_LEVELS: Final = (
    "read-uncommitted",
    "read-committed",
    "monotonic-atomic-view",
    "snapshot-isolation",
    "repeatable-read",
    "serializable",
)
CONSISTENCY_MODELS: Final = (
    "sequential",
    "causal-convergence",
    "causal-memory",
    "causal",
    "read-your-writes",
    "monotonic-reads",
    "monotonic-writes",
    "writes-follow-reads",
)
CONVERGENT_MODELS: Final = (
    "g-set",
    "set-full",
    "broadcast",
    "pn-counter",
    "g-counter",
    "at-least-once-queue",
    "total-queue",
)
LOG_MODEL: Final = "log"
LOG_MODELS: Final = (LOG_MODEL, "kafka")  # synonyms: the operations determine the rules
WEAK_MODELS: Final = (*ISOLATION_LEVELS, *CONSISTENCY_MODELS, *CONVERGENT_MODELS, *LOG_MODELS)
ALL_MODELS: Final = "all"  # selects every model that fits the history
