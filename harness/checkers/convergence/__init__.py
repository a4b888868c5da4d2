"""Eventually consistent sets and counters: reads may be stale, but final reads must not be.

The history needs a real-time order. A set starts empty, and a counter at 0 or at its initial value.
A read of nil counts as an empty set, or as 0. Final reads are the completed reads that the history
marks as final. Without marks, the completed read of each key that was invoked last is final; for a
counter, that read must begin after the last add.

An at-least-once queue is checked likewise. Its final read is a last dequeue that finds it empty.

docs/reference/violations.md lists the violations. The evidence has one counterexample for each
violation id, the counts in `violations_by_id`, and up to 100 affected elements for each id in
`elements`.

Without a violation, the verdict is unknown if:

- a key with acknowledged adds has no final read, or no final read confirms any add;
- an element is missing from the final reads, but was acknowledged or first read after they began;
- adds to a counter continued after a final read began;
- final reads differ, and an indeterminate add may have taken effect between them;
- no read is marked, and the last read differs from a concurrent read that also began after the last
  add;
- a counter has too many large, distinct indeterminate amounts to search their sums.

Differences from Jepsen and Maelstrom:

- An acknowledged element that is never read afterwards is unknown here, because nothing shows
  whether it survived. `set-full` accepts it if another element is stable; `set` reports it as lost.
- A marked final read that lacks an element which a later read returns is invalid here, because one
  replica did not converge. `set-full` accepts that read as stale.
- A read of an element whose add failed is invalid here, and valid there.
- A read of an element that was never added is invalid here and for `set`; `set-full` ignores it.
- A read that returns an element twice is invalid here; `set` ignores the duplicate.
- Final reads of a counter that are each possible but differ are invalid or unknown here, and valid
  there.
- A counter without a marked read is valid there. Here the last read decides, or the verdict is
  unknown.
- A non-final read of a counter that is out of range is invalid here, and ignored there.
"""

from harness.checkers.convergence.checker import check
from harness.checkers.convergent_models import MODELS

__all__ = ["MODELS", "check"]
