"""Checkers: from a recorded history to a verdict.

`verdict` defines the checker protocol, and each subpackage holds one family of checkers.

    from harness.checkers import linearizability

    verdict = linearizability.check(history, Register())
"""
