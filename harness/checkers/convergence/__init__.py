"""Eventually consistent sets and counters: reads may be stale, but final reads must not be."""

from harness.checkers.convergence.checker import MODELS, check

__all__ = ["MODELS", "check"]
