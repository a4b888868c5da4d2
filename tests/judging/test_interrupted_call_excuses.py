"""A call that the supervisor may have interrupted makes each failure unknown."""

import pytest

from harness.history.event_types.observations import CallsInterrupted
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, set_run
from tests.support.replicated_runs import decided


@pytest.mark.parametrize(("is_interrupted", "code"), [(False, INVALID), (True, UNKNOWN)])
def test_the_reason_begins_with_the_interrupted_call(is_interrupted, code):
    run = set_run(ELEMENTS[1:])
    if is_interrupted:
        run.event(61_900, CallsInterrupted(process="n1", signals=[14]))
    results = run.judge()
    assert decided(results) == (code, "linearizable", "set")
    assert results.claims["set"].why.startswith("the seccomp supervisor") is is_interrupted
