"""Retries the operations that once worked, and then kept failing until their clients moved on.

A write to an unused key does not show that existing keys, or all kinds of operation, work again.
But an error can also be an ordinary reply, such as the mismatch of a compare-and-set. An error
counts as ordinary if that kind of operation later succeeded on the same key at the same node.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.coverage import error_pattern
from harness.checkers.health.hangs import TIMEOUT
from harness.history.operations import Op, Pair
from harness.history.values.keyed_values import key_of
from harness.running.context import RunContext
from harness.running.execution.examination.examiner import Examiner, all_nodes_serve
from harness.running.execution.examination.refusals import is_reply

MIN_FAILURES: Final = 5  # a rarer error may be ordinary, although no success followed it
# Without concurrent operations, these kinds have no reason to fail, so none of their errors is
# ordinary.
UNCONDITIONAL: Final = frozenset({"write", "add", "append", "txn"})


class _Route(NamedTuple):
    """A kind of operation on one key. `node` is None for the primary."""

    f: str
    key: int
    node: str | None


class _Failure(NamedTuple):
    """A kind of operation, and the pattern of an error."""

    f: str
    pattern: str

    @classmethod
    def of(cls, done: Op) -> _Failure:
        return cls(done.f, error_pattern(done.error or ""))


async def retry_stuck_operations(run: RunContext, examiner: Examiner) -> dict[str, str]:
    """Return a problem, by node, if an operation still fails with its error at the deadline."""
    stuck = _last_failures(examiner.recorded.primary_table, by_node=all_nodes_serve(run))
    problems: dict[str, str] = {}
    async for _ in examiner.rounds():
        for route, last in list(stuck.items()):
            op = replace(last, type="invoke", time=run.now(), node=None, error=None)
            done = await examiner.invoke_at_owner(op, route.node)
            if _is_still_failing(done, last) or examiner.is_foreign_key(op, done):
                node = done.node or "the database"
                what = f"{node} still failed each {route.f} on key {route.key}: {done.error}"
                problems = {node: what}
                break
            del stuck[route]
        else:
            return {}
    return problems


def _is_still_failing(done: Op, last: Op) -> bool:
    """Return False after a success, or after another reply, such as the refusal of a duplicate."""
    return done.type != "ok" and (not is_reply(done) or _Failure.of(done) == _Failure.of(last))


def _last_failures(pairs: Sequence[Pair], *, by_node: bool) -> dict[_Route, Op]:
    """Return the last completion of each route that ended with a frequent, unusual error."""
    since_success: defaultdict[_Route, list[Op]] = defaultdict(list)
    ordinary, succeeded = set[_Failure](), set[str]()
    for pair in pairs:
        if (done := pair.done) is None or done.node is None:  # it reached no node
            continue
        route = _Route(done.f, key_of(pair.invoke), done.node if by_node else None)
        if done.type == "ok":
            succeeded.add(done.f)
            ordinary.update(map(_Failure.of, since_success.pop(route, ())))
        elif done.error:
            since_success[route].append(done)
    counts = Counter(_Failure.of(done) for each in since_success.values() for done in each)
    # A timeout is never a reply, so it is not ordinary even if it also occurred during a fault.
    unusual = {
        failure
        for failure, count in counts.items()
        if count >= MIN_FAILURES and failure.f in succeeded
        if failure not in ordinary or failure.f in UNCONDITIONAL or TIMEOUT.search(failure.pattern)
    }
    return {
        route: ops[-1] for route, ops in since_success.items() if _Failure.of(ops[-1]) in unusual
    }
