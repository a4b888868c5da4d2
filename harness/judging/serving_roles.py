"""The role in which a node served an operation."""

from collections.abc import Sequence
from typing import Final

from harness.account.primaries import Primaries, Role
from harness.account.primary_changes import Change, PrimaryChanges
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.violations.wording import node_of

PRIMARY: Final = "primary"
OLD_PRIMARY: Final = "old primary"
REPLICA: Final = "replica"


def role_of(pair: Pair, recorded: Recorded) -> str:
    """Return `primary`, `old primary` or `replica`; "" if the run does not show the role.

    An old primary has been replaced, but does not know that yet.
    """
    node, sent, primaries = node_of(pair), pair.invoke.time, Primaries.of(recorded)
    changes = PrimaryChanges.of(recorded)
    if pair.outcome.role == REPLICA:
        return REPLICA
    reported = {
        each.role
        for each in primaries.roles_of(node)
        if each.since <= pair.outcome.time and sent < each.until
    }
    promotions = [c for c in changes.changes if c.new == node and c.earliest <= pair.outcome.time]
    roles = primaries.roles_of(node)
    is_promoted = any(sent < _first_report_of(each, roles) for each in promotions)
    replied_as_primary = pair.outcome.role == PRIMARY  # a reply outweighs a poll, which is older
    if reported == {REPLICA} and not (is_promoted or replied_as_primary):
        return REPLICA
    routes = [each for each in primaries.routes_to(node) if each.since <= pair.outcome.time]
    has_peers = recorded.record is None or len(recorded.record.nodes) != 1
    if node is None or not has_peers or not (promotions or routes or replied_as_primary):
        return ""
    # A read that a client sent to a chosen node says nothing about that node's role.
    if pair.invoke.node is not None and PRIMARY not in (*reported, pair.outcome.role):
        return ""
    since = max((each.time for each in promotions), default=-1)
    successors = (
        each
        for each in changes.changes
        if since < each.time < sent and each.new not in (node, None)
        if changes.may_share_data(node, each.new, sent) and _has_replaced(each, node, primaries)
    )
    if next(successors, None) is None:
        return PRIMARY
    # A node that polls show as a replica may have been promoted again, unnoticed.
    is_primary = PRIMARY in reported or (replied_as_primary and REPLICA not in reported)
    return OLD_PRIMARY if not primaries.roles or is_primary else ""


def _first_report_of(promotion: Change, roles: Sequence[Role]) -> int:
    """Return the time until which polls may still show the role from before a promotion."""
    report = next((each for each in roles if each.since >= promotion.earliest), None)
    is_shown = report is not None and report.role == PRIMARY
    return max(promotion.latest + 1, report.since if report and is_shown else 0)


def _has_replaced(change: Change, node: str, primaries: Primaries) -> bool:
    """Return whether clients of a node's shard were sent to a promoted node, sooner or later."""
    shards = {each.shard for each in primaries.routes_to(node)}
    routes = primaries.routes_to(change.new)
    return any(each.shard in shards and each.since >= change.earliest for each in routes)
