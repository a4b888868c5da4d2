"""Linearizability of a history against a sequential model.

    from harness.checkers import linearizability

    verdict = linearizability.check(history, Register())

`checker` is the entry point. `deciders` lists the algorithms, of which `search` is the last;
`problem` is what each gets, and `entry` and `outcome` define its operations and results.
`shrink` minimizes a violation, which `witness`, `diagnosis` and `prefixes` describe.
"""

from harness.checkers.linearizability.checker import Linearizable, check
from harness.checkers.linearizability.outcome import Budget

__all__ = ["Budget", "Linearizable", "check"]
