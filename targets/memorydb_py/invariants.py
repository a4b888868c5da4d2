"""Runtime checks of the server's internal invariants.

Clients notice a violated invariant late, if at all: a commit index that decreases shows as a lost
write only if the key is read after a failover. Each invariant is therefore checked where it could
break, and a violation exits the process immediately, before it can hide or spread the fault. With a
plain `assert`, the message would be buried in a traceback and the harness could not distinguish the
violation from any other crash.

The checks also run in real processes, so each must be as cheap as a comparison.
"""

VIOLATION_PREFIX = "invariant: "  # prefix of the last log line after a violation


class InvariantViolation(SystemExit):
    """An invariant violation. Exits with status 1, with the message as the last log line."""

    def __init__(self, sentence: str) -> None:
        super().__init__(VIOLATION_PREFIX + sentence)
