"""The lost writes of an application that are no violation of `kept-writes`."""

from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.plugins.applications.history.wait_outcomes import UNCONFIRMED, UNWAITED, WaitOutcomes
from tests.support.application.judged_runs import (
    ApplicationRun,
)
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import assert_exit_code, set_aside, table

UNDELIVERED = "unheard"


def losing(command="SET cache:1 page", *, how=None, waits=None, later=(), **spec):
    """Return a run that loses a write, acknowledged at 8 s, in a failover at 10 s."""
    run = ApplicationRun(**spec)
    run.traffic["waits"] = waits and WaitOutcomes(**waits)
    run.send(7999, command, how=how)
    run.fail_over(10_000, lost=1)
    for number, step in enumerate(later):
        run.send(20_000 + 10 * number, *step)
    return run


CACHE, OPTION = {"may_lose": ("cache:*",)}, {"loss-option": 1}
BOTH_KEYS = "MSET cache:1 page order:1 paid"


@table(
    ("options", "exemptions"),
    {
        "no option": ({}, None),
        "a matching pattern": (CACHE, OPTION),
        "one of two patterns": ({"may_lose": ("x", "cache:?")}, OPTION),
        "a pattern that matches a prefix": ({"may_lose": ("cache:",)}, None),
        "a pattern for one of two keys": ({"command": BOTH_KEYS, **CACHE}, None),
        "a pattern for both keys": ({"command": BOTH_KEYS, "may_lose": ("*:1",)}, OPTION),
        "a protected key": ({**CACHE, "must_keep": ("*:1",)}, None),
        "another protected key": ({**CACHE, "must_keep": ("anchor",)}, OPTION),
        "one protected key of two": (
            {"command": BOTH_KEYS, "may_lose": ("*",), "must_keep": ("order:*",)},
            None,
        ),
        "a window at the limit": ({"max_loss_s": 2}, OPTION),
        "a longer window": ({"max_loss_s": 1.999}, None),
        "a limit of zero": ({"max_loss_s": 0}, None),
        "a protected key within the limit": ({"max_loss_s": 5, "must_keep": ("cache:*",)}, None),
        "a matching pattern beyond the limit": ({"max_loss_s": 1, **CACHE}, OPTION),
    },
)
def test_the_options_tolerate_exactly_the_losses_that_they_name(options, exemptions):
    results = losing(later=[("GET cache:1", None)], **options).judge()
    assert_exit_code(results, "kept-writes", VALID if exemptions else INVALID)
    assert set_aside(results, "kept-writes") == (exemptions or {})


SOME_SHORT = {"confirmed": 1, "unconfirmed": 1}


@table(
    ("how", "waits", "options", "expected"),
    {
        "its WAIT fell short": (UNCONFIRMED, SOME_SHORT, {}, VALID),
        "also on a protected key": (UNCONFIRMED, SOME_SHORT, {"must_keep": ("*",)}, VALID),
        "it was confirmed": (None, SOME_SHORT, {}, INVALID),
        "no WAIT followed": (UNWAITED, {**SOME_SHORT, "unwaited": 1}, {}, INVALID),
        "every WAIT fell short": (UNCONFIRMED, {"unconfirmed": 2}, {}, UNKNOWN),
        "only a weaker WAIT succeeded": (UNCONFIRMED, {"unconfirmed": 1, "weaker": 1}, {}, VALID),
    },
)
def test_a_write_concern_tolerates_only_unconfirmed_writes(how, waits, options, expected):
    results = losing(how=how, waits=waits, write_concern="wait=2", **options).judge()
    assert_exit_code(results, "kept-writes", expected)
    assert set_aside(results, "kept-writes") == ({"write-concern": 1} if how == UNCONFIRMED else {})


def test_an_application_that_never_waits_passes_without_a_loss():
    run = ApplicationRun(write_concern="wait=2")
    run.traffic["waits"] = WaitOutcomes(unwaited=1)
    assert_exit_code(run.judge(), "kept-writes", VALID)


@table(
    ("command", "later", "expected"),
    {
        "replaced before a read": ("SET k 1", [("SET k 2",), ("GET k", "2")], VALID),
        "replaced after a read": ("SET k 1", [("GET k", None), ("SET k 2",)], INVALID),
        "another key was replaced": ("SET k 1", [("SET j 2",)], INVALID),
        "one of its keys was replaced": ("MSET k 1 j 1", [("SET k 2",)], INVALID),
        "expired before a read": ("SET k 1 PX 5000", [("GET k", None)], VALID),
        "read before it expired": ("SET k 1 PX 15000", [("GET k", None)], INVALID),
    },
)
def test_a_loss_without_a_visible_effect_is_tolerated(command, later, expected):
    results = losing(command, later=later).judge()
    assert_exit_code(results, "kept-writes", expected)
    assert set_aside(results, "kept-writes") == ({} if expected else {"no-effect": 1})


def test_a_write_whose_reply_never_arrived_may_be_lost():
    results = losing(how=UNDELIVERED, later=[("GET cache:1", None)]).judge()
    assert_exit_code(results, "kept-writes", VALID)
    assert set_aside(results, "kept-writes") == {}


@table(
    ("seen", "expected"),
    {
        "another program wrote": ({"written": {"n1": {"del": 1}}}, UNKNOWN),
        "another program may have written": ({"untold": "INFO was refused"}, UNKNOWN),
        "another program only read": ({"readers": ["10.0.0.1:1"]}, INVALID),
    },
)
def test_unrecorded_writes_make_a_loss_unknown(seen, expected):
    run = losing()
    run.event(61_900, UnrecordedTrafficSeen(**seen))
    assert_exit_code(run.judge(), "kept-writes", expected)
