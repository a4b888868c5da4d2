"""Checks a history for linearizability against a sequential model.

    from harness.checkers import linearizability
    verdict = linearizability.check(history, Register())

`checker` is the entry point. `deciders` lists the algorithms; the last one is the general `search`.
`problem` and `entry` define their input, and `outcome` their result. `shrink` minimizes a violation
to a *core*, a small set of operations that is still not linearizable. `witness`, `diagnosis` and
`prefixes` turn the core into a readable counterexample.
"""

from harness.checkers.linearizability.checker import Linearizable, check
from harness.checkers.linearizability.outcome import Budget

__all__ = ["Budget", "Linearizable", "check"]
