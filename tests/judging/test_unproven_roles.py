"""A stale read fails a run only at a node that is known to have been the primary."""

import pytest
from msgspec.structs import replace

from harness.history.events import NodeRole, Primaries, RolesSeen
from tests.support.history_builders import MS
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, VALID, set_run

ALL = [*ELEMENTS, 100]


def run_with_a_read(elements, *, has_written=False, **fields):
    """Return a run in which n2 acknowledges a write, and n1 then serves a read."""
    run = set_run(ALL)
    run.operation(2000, "add", [0, 100], served_by="n2")
    if has_written:
        run.operation(2500, "add", [1, 101])
    run.operation(3000, "read", [0, None], [0, elements], **fields)
    run.operation(5000, "add", [1, 102])
    run.operation(61_100, "read", [1, None], [1, [101, 102] if has_written else [102]])
    changes = [(0, "s1", "n1"), (1500 * MS, "s1", "n2"), (3100 * MS, "s1", "n1")]
    run.event(61_900, Primaries(changes=changes))
    return run


def exit_code(run):
    return run.judge().exit_codes()["linearizable"]


@pytest.mark.parametrize(
    ("missing", "elements", "has_written", "expected"),
    [
        ({"ROLE": []}, ALL, False, VALID),
        ({"ROLE": []}, ELEMENTS, False, UNKNOWN),
        ({"ROLE": []}, ELEMENTS, True, INVALID),
        ({}, ELEMENTS, False, INVALID),
    ],
)
def test_a_server_without_role(missing, elements, has_written, expected):
    run = run_with_a_read(elements, has_written=has_written)
    run.record = replace(run.record, target=replace(run.record.target, missing=missing))
    assert exit_code(run) == expected


@pytest.mark.parametrize(
    ("new_id", "framing", "expected"),
    [("a", "confirmed", UNKNOWN), ("a", None, INVALID), ("b", "confirmed", INVALID)],
)
def test_a_server_that_keeps_its_replication_id(new_id, framing, expected):
    run = run_with_a_read(ELEMENTS, role="primary", framing=framing)
    reports = [(0, "primary", "a"), (1500, "replica", "a"), (3100, "primary", new_id)]
    roles = [
        NodeRole(since=at * MS, node="n1", role=role, history=id_) for at, role, id_ in reports
    ]
    run.event(61_900, RolesSeen(changes=roles))
    assert exit_code(run) == expected
