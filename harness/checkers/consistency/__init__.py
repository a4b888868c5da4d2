"""Consistency models weaker than linearizability: sequential, causal, and session guarantees.

from harness.checkers import consistency

verdict = consistency.check(history, "monotonic-reads")
"""

from harness.checkers.consistency.checker import MODELS, Consistency, check

__all__ = ["MODELS", "Consistency", "check"]
