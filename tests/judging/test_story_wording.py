"""The words for hand-made events of a story. Times are in ms."""

from harness.account.loss_causes import Cause, MissingWrite, Visit
from harness.account.primary_changes import Change
from harness.history import Op
from harness.history.fault_table import facts_of
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import FaultFacts
from harness.history.operations import Pair
from harness.judging.missing_writes import ViolationCause
from harness.judging.story import Kind, Part, Story, StoryEvent
from harness.judging.story_wording import circumstance_clause, describe_event, stale_primary_clause
from tests.support.history_builders import MS
from tests.support.short_runs import table

SPAN = (10_000 * MS, 20_000 * MS)
CUT = {"n2": ["n1"]}
ASKED = {"command": "ask", "requested": True}


def span(name, began=12_000, injected=None, healed=16_000, *, fields=None, **details):
    """Return a fault. `fields` are further fields of `FaultSpan`."""
    return FaultSpan(
        fault=name,
        began=began * MS,
        injected=round((injected or began) * MS),
        healing=healed * MS,
        healed=healed * MS,
        confirmed=True,
        details=details,
        **{"facts": facts_of(name), **(fields or {})},
    )


def tagged(*tags, **fields):
    return {"facts": FaultFacts(tags=tags), **fields}


def injection(fault, part=Part.CONTEXT, at=None):
    return StoryEvent(kind=Kind.FAULT, time=at * MS if at else fault.began, part=part, fault=fault)


def healing(fault, part=Part.CONTEXT):
    return StoryEvent(kind=Kind.HEALING, time=fault.healing, part=part, fault=fault)


def promotion(old="n1", new="n2", at=15_000, *, request=None, part=Part.CONTEXT):
    earliest = request.began if request else (at - 2_000) * MS
    return StoryEvent(
        kind=Kind.PROMOTION,
        time=at * MS,
        earliest=earliest,
        part=part,
        node=new or "",
        fault=request,
        change=Change(old, new, earliest, at * MS, request),
    )


def operation(sent, answered):
    invoke, done = Op(0, sent * MS, "invoke", 0, "read"), Op(1, answered * MS, "ok", 0, "read")
    return StoryEvent(kind=Kind.OPERATION, time=invoke.time, operation=Pair(invoke, done))


@table(
    "fault, text",
    {
        "the role of the victim": (
            span("pause-and-kill", node="n1", was_primary=True, paused=["n2"]),
            "n1, the primary, was killed",
        ),
        "an unknown victim": (
            span("split-and-kill", grudge=CUT, fields={"wording": "the network was split"}),
            "the network was split",
        ),
        "a kill that is still to come": (
            span("cut-and-kill", node="n1", grudge=CUT, fields={"wording": "n1 was isolated"}),
            "n1 was isolated",
        ),
        "a kill that declares no restart": (
            span("mine", fields=tagged("kills", "momentary", wording="n1 was killed")),
            "n1 was killed",
        ),
        "a label that already has the restart": (
            span("restart", fields={"wording": "n1 was restarted"}),
            "n1 was restarted",
        ),
        "an imported fault only shares the name of a built-in fault": (
            span("wipe", node="n1", fields={"wording": "wipe began"}),
            "wipe began",
        ),
        "a failed injection erased no disk": (
            span("wipe", node="n1", fields={"error": "timeout"}),
            "wipe",
        ),
    },
)
def test_an_injection(fault, text):
    assert describe_event(injection(fault), Story(events=[])) == text


@table(
    "name, injected, text",
    {
        "a slow restart": ("restart", 12_500, "n1 was killed and restarted (back by 12.500 s)"),
        "less than the printed precision": ("pause", 12_000.4, "n1 was paused"),
    },
)
def test_an_injection_during_an_operation(name, injected, text):
    event = injection(span(name, 12_000, injected, node="n1"))
    assert describe_event(event, Story(events=[operation(11_000, 13_000), event])) == text


@table(
    "fault",
    {
        "a kill of unknown nodes": span("kill"),
        "a late kill of unknown nodes": span("cut-and-kill"),
        "a pause of unknown nodes": span("pause"),
        "the node was never paused": span("clock-drift", node="n1"),
        "the pod was replaced earlier": span("delete-pod", node="n1"),
        "files changed under a running node": span(
            "mine", node="n1", fields=tagged("alters-files")
        ),
    },
)
def test_a_healing_that_names_no_process(fault):
    text = describe_event(healing(fault), Story(events=[]))
    assert text == f"the fault {fault.fault} of 12.000 s ended"


def test_the_healing_of_a_log_replica():
    event = healing(span("wipe", process="az1"))
    assert describe_event(event, Story(events=[])) == "az1 was restarted"


def failover(began, old="n1", new="n2", **options):
    request = span("failover", began, old=old, new=new, how="FAILOVER")
    return promotion(old, new, began, request=request, **options)


EARLIER = failover(11_000, "n3", "n1")


@table(
    "event, text",
    {
        "an unknown predecessor": (promotion(old=None), "n2 became the primary (by this time)"),
        "the step of another request": (
            failover(15_000),
            "n2 was promoted with FAILOVER, in place of n1",
        ),
        "a moved endpoint": (
            promotion(request=span("endpoint-move", 15_000, old="n1", new="n2")),
            "n2 was promoted, in place of n1",
        ),
        "a request has an exact time, and names no successor": (
            promotion(old=None, request=span("ask", how="FAILOVER", **ASKED)),
            "a failover was requested",
        ),
        "a request that replaced nobody": (
            promotion(new=None, request=span("ask", **ASKED)),
            "a failover was requested",
        ),
    },
)
def test_a_promotion(event, text):
    other = StoryEvent(
        kind=Kind.REQUEST, time=EARLIER.time, fault=EARLIER.fault, change=EARLIER.change
    )
    assert describe_event(event, Story(events=[other, event])) == text


@table(
    "old, new, at",
    {
        "the writer was promoted again later": ("n2", "n1", 15_000),
        "the writer was not the replaced primary": ("n3", "n2", 10_500),
    },
)
def test_a_successor_that_merely_lacked_the_write(old, new, at):
    written = Visit("n1", 10_000 * MS, 10_001 * MS)
    event = promotion(old, new, at, part=Part.CAUSE)
    cause = Cause([event.change], is_measured=True)
    story = Story(
        events=[event], found=ViolationCause(cause, MissingWrite(written, written, SPAN[1]))
    )
    assert describe_event(event, story).endswith(f"(the cause: {new} lacked the write)")


def test_a_long_label_of_another_fault_is_not_called_a_partition():
    label = "the command “systemctl stop the-database.service” ran for n1"
    fault = span("mine", node="n1", command="systemctl stop the-database.service")
    clause = stale_primary_clause(Story(events=[injection(fault)]), promotion().change)
    assert clause.endswith(f" after {label}")


def candidate(name, *times, at=None, **details):
    return injection(span(name, *times, **details), Part.CANDIDATE, at)


ELECTION = promotion(part=Part.CANDIDATE)
REFUSED = promotion(new=None, request=span("ask", 15_000, **ASKED), part=Part.CANDIDATE)
EARLY_KILL = span("kill", 9_000, healed=11_000, node="n2")
PROMOTED, TWO = " after n2 was promoted", " after 2 failovers or restarts of the primary"


@table(
    "events, clause",
    {
        "a kill that may precede the write": ([candidate("kill", 9_000, at=11_000, node="n1")], ""),
        "only its preparation does": (
            [candidate("pause-and-kill", 9_000, at=11_000, node="n1")],
            " after n1 was killed",
        ),
        "only its partition does": (
            [healing(span("cut-and-kill", 9_000, node="n1"), Part.CANDIDATE)],
            " after n1 was killed and restarted",
        ),
        "a measured cause needs no measured effect": (
            [injection(span("kill", node="n1", fields={"effective": False}), Part.CAUSE)],
            " after n1 was killed",
        ),
        "a migration": (
            [candidate("move-slots", fields={"wording": "slots were moved"})],
            " after slots were moved",
        ),
        "a lasting fault that kills": (
            [candidate("chase", 12_000, None, 30_000)],
            " while processes were interrupted at failpoints",
        ),
        "a kill that never came": (
            [candidate("cut-and-kill", node="n1", fields={"wording": "n1 was isolated"})],
            " after n1 was isolated",
        ),
        "a request without a successor": ([REFUSED], " after a failover was requested"),
        "it did not replace a killed primary": ([candidate("kill", node="n1"), REFUSED], TWO),
        "the kill of another primary": ([candidate("kill", node="n3"), ELECTION], TWO),
        "a failover is not the kill behind the next": (
            [failover(14_000, "n3", "n1", part=Part.CANDIDATE), ELECTION],
            TWO,
        ),
        "the successor was only paused": (
            [injection(span("pause", node="n2")), ELECTION],
            PROMOTED,
        ),
        "it was killed before the write": (
            [injection(EARLY_KILL), healing(EARLY_KILL), ELECTION],
            PROMOTED,
        ),
        "it was killed after its promotion": (
            [ELECTION, injection(span("kill", 15_500, node="n2"))],
            PROMOTED,
        ),
        "it was partitioned after its promotion": (
            [ELECTION, injection(span("partition", 15_500, grudge=CUT))],
            PROMOTED,
        ),
    },
)
def test_the_circumstance_of_a_headline(events, clause):
    assert circumstance_clause(Story(events=events, window=SPAN), SPAN) == clause


@table(
    "event, clause",
    {
        "a mere candidate": (candidate("kill", node="n1"), " after n1 was killed"),
        "an unknown victim": (
            injection(span("mine", command="reboot"), Part.CAUSE),
            " after the command “reboot” ran",
        ),
    },
)
def test_only_a_known_node_is_called_a_second_primary(event, clause):
    story = Story(events=[event], found=ViolationCause(Cause(has_second_primary=True)))
    assert circumstance_clause(story, SPAN) == clause
