"""Deliberate bugs in how replies wait for the log to commit."""

from collections.abc import Iterable
from typing import Any

from targets.bugs import Bugs, Hit, OriginalMethod
from targets.engine.protocol import Blocked, Outcome
from targets.engine.table import CommandSpec
from targets.memorydb_py.node.admission import CLUSTERDOWN
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.execution import Execution
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.tracker import Tracker

BUGS = Bugs()


@BUGS.replaces(Execution, "log_outcome")
def reply_before_commit(
    right: OriginalMethod,
    hit: Hit,
    execution: Execution,
    session: Connection | None,
    outcome: Outcome,
) -> int:
    """The primary acknowledges a write before the transaction log has committed it."""
    position: int = right(execution, session, outcome)
    if outcome.effects and session is not None:
        hit()
        return 0
    return position


@BUGS.replaces(Tracker, "wait_position")
def reads_not_held(right: OriginalMethod, hit: Hit, tracker: Tracker, keys: Iterable[bytes]) -> int:
    """Reads return values that are not yet committed."""
    if right(tracker, keys):
        hit()
    return 0


@BUGS.replaces(Tracker, "wait_position")
def first_key_only(right: OriginalMethod, hit: Hit, tracker: Tracker, keys: Iterable[bytes]) -> int:
    """A multi-key read waits only for the first key's pending writes to commit."""
    all_keys = list(keys)
    first: int = right(tracker, all_keys[:1])
    if right(tracker, all_keys) > first:
        hit()
    return first


@BUGS.replaces(Execution, "_reply_or_block")
def no_ops_not_held(
    right: OriginalMethod,
    hit: Hit,
    execution: Execution,
    session: Connection,
    spec: CommandSpec[Any],
    out: Outcome,
) -> None:
    """Writes that fail or change nothing reply before the data that they read is committed."""
    if not spec.write or out.effects or type(out.reply) is Blocked:
        right(execution, session, spec, out)
        return
    if execution.log_outcome(session, out) > execution._tracker.committed:
        hit()
    session.reply(out.reply)


@BUGS.replaces(Execution, "log_outcome")
def deletions_not_tracked(
    right: OriginalMethod,
    hit: Hit,
    execution: Execution,
    session: Connection | None,
    outcome: Outcome,
) -> int:
    """A read reports a key as deleted before the deletion is committed."""
    position: int = right(execution, session, outcome)
    for key in outcome.writes:
        if key not in execution._engine.keys:
            hit()
            execution._tracker.dirty.pop(key, None)
    return position


@BUGS.replaces(Execution, "reply_when_committed")
def exec_of_reads_not_held(
    right: OriginalMethod,
    hit: Hit,
    execution: Execution,
    session: Connection,
    reply: Any,
    outcome: Outcome,
    after: int = 0,
) -> None:
    """Read-only transactions return values that are not yet committed."""
    # Engines return subclasses of `Outcome`, so the exact type identifies a transaction.
    if type(outcome) is not Outcome or outcome.effects:
        right(execution, session, reply, outcome, after)
        return
    if max(execution.log_outcome(session, outcome), after) > execution._tracker.committed:
        hit()
    session.reply(reply)


@BUGS.replaces(Node, "on_demotion")
def failed_commits_are_errors(right: OriginalMethod, hit: Hit, node: Node) -> None:
    """A demoted primary reports in-flight writes as failed, although they may still commit."""
    node.reclaim_held_replies()
    for session in node.sessions.values():
        waiting = session.parked
        if waiting:
            hit()
            node.parked -= waiting
            session._parked.clear()
            session._parked_bytes = 0
            for _ in range(waiting):
                session.reply(CLUSTERDOWN)
    right(node)
