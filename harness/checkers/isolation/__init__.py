"""Checks histories of transactions against isolation levels.

Example:
    from harness.checkers import isolation

    verdict = isolation.check(history, "serializable")
"""

from harness.checkers.isolation.checker import Isolation, check
from harness.checkers.isolation.levels import LEVELS

__all__ = ["LEVELS", "Isolation", "check"]
