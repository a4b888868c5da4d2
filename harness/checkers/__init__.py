"""Checkers, which turn a recorded history into a verdict.

`verdict` defines the checker protocol, and each subpackage holds one family of checkers.

    from harness.checkers import linearizability

    verdict = linearizability.check(history, Register())
"""
