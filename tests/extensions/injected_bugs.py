"""Bugs in the reference MemoryDB's handling of blocked clients, stream entries and TTLs.

Each bug is a function that patches MemoryDB in this process with pytest's `monkeypatch`.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import msgspec
import pytest

from harness.history.record import PlannedFault, PlannedOperation
from harness.plugins.fuzzers.dialogues.generator import AFTER_DISCONNECT_MS
from harness.plugins.fuzzers.dialogues.history import (
    AWAIT_REPLY,
    HANG_UP,
    KEYS,
    PAUSE,
    REPLICA,
    Step,
)
from harness.redis.bindings.queue import ABANDON_EVERY, ABORTED
from harness.redis.resp import Command
from harness.redis.workloads.wait import EXTRA_REPLICA_EVERY, WITH_WAIT
from harness.workloads.queue import ELEMENTS_PER_QUEUE
from targets.engine.datatypes import keys, lists
from targets.engine.protocol import Blocked, Context, Outcome
from targets.engine.python import PythonEngine
from targets.memorydb_py.node.admission import TRYAGAIN
from targets.memorydb_py.node.blocking import Blocking, WaitingClients
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.execution import Execution
from targets.servers.transactions import Transactions
from tests.support.scripted_runs import fault, operation

Patch = pytest.MonkeyPatch
BugInjector = Callable[[Patch], None]
REFUSED_EVERY = 50  # one in this many executed writes gets a TRYAGAIN reply


def the_last_one_is_served_first(patch: Patch) -> None:
    """Wake the clients that are blocked on a key in reverse order of arrival."""
    original = Blocking.clients_blocked_on
    patch.setattr(Blocking, "clients_blocked_on", lambda self, key: original(self, key)[::-1])


def waits_for_the_first_key_only(patch: Patch) -> None:
    """Make a command that blocks on several keys wait only for the first key."""
    original = Blocking.block_session

    def add(self: Blocking, session: Connection, blocked: Blocked) -> None:
        original(self, session, blocked._replace(keys=blocked.keys[:1]))

    patch.setattr(Blocking, "block_session", add)


def skip_wakeups_for(*names: bytes) -> BugInjector:
    """Return a bug in which the named commands do not wake clients blocked on their keys."""

    def inject(patch: Patch) -> None:
        last = [b""]
        execute, touch = PythonEngine.execute, Blocking.mark_keys_ready

        def noted(self: PythonEngine, command: Command, context: Context) -> Outcome:
            last[0] = command[0].upper()
            return execute(self, command, context)

        def touched(self: Blocking, keys: Any) -> None:
            if last[0] not in names:
                touch(self, keys)

        patch.setattr(PythonEngine, "execute", noted)
        patch.setattr(Blocking, "mark_keys_ready", touched)

    return inject


def those_who_left_are_served(patch: Patch) -> None:
    """Keep disconnected clients in the wait queues, so that they still consume elements."""
    original = Blocking.remove

    def remove(self: Blocking, session: Connection) -> Any:
        return None if session.closing and self._serving is None else original(self, session)

    patch.setattr(Blocking, "remove", remove)


def those_who_left_pop(patch: Patch) -> None:
    """Let disconnected clients still pop elements. BLMOVE is exempt, as it could wake itself
    forever.
    """
    original = Blocking.remove

    def remove(self: Blocking, session: Connection) -> Any:
        on = self.blocked_on(session) if session.closing and self._serving is None else None
        pops = on is not None and b"POP" in on.again[on.keys[0]][0]
        return None if pops else original(self, session)

    patch.setattr(Blocking, "remove", remove)


def skip_logging_of(*names: bytes) -> BugInjector:
    """Return a bug in which these commands change the primary, but are not written to the log."""

    def inject(patch: Patch) -> None:
        original = PythonEngine.execute

        def execute(self: PythonEngine, command: Command, context: Context) -> Outcome:
            outcome = original(self, command, context)
            if command[0].upper() in names:
                outcome.effects = []
            return outcome

        patch.setattr(PythonEngine, "execute", execute)

    return inject


def a_refused_move_loses_the_element(patch: Patch) -> None:
    """Make a list move drop the source element when it fails with WRONGTYPE."""
    original = lists._move

    def move(call: Any, source: bytes, target: bytes, from_left: bool, to_left: bool) -> Any:
        value = call.state.values.get(source)
        if value and type(call.state.values.get(target)) is bytes:
            call.touch_or_delete_empty(source, value.popleft() and value)
        return original(call, source, target, from_left, to_left)

    patch.setattr(lists, "_move", move)


def an_aborted_transaction_is_executed(patch: Patch) -> None:
    """Make EXEC run a transaction that should fail with EXECABORT."""
    original = Transactions.queue

    def queue(self: Transactions, session: Any, command: Command, error: Any) -> Any:
        reply = original(self, session, command, error)
        session.aborted = False
        return reply

    patch.setattr(Transactions, "queue", queue)


def what_was_done_is_refused(patch: Patch) -> None:
    """Reply TRYAGAIN to every 50th write, although the write was executed."""
    original, count = Execution.reply_when_committed, [0]

    def answer(self: Execution, session: Any, reply: Any, outcome: Any, after: int = 0) -> None:
        count[0] += bool(outcome.effects)
        is_refused = outcome.effects and count[0] % REFUSED_EVERY == 0
        original(self, session, TRYAGAIN if is_refused else reply, outcome, after)

    patch.setattr(Execution, "reply_when_committed", answer)


def a_renamed_key_lives_for_ever(patch: Patch) -> None:
    """Make RENAME drop the key's TTL."""
    original = keys._renamed

    def renamed(call: Any, old: bytes, new: bytes, *, replace: bool) -> bool | None:
        done = original(call, old, new, replace=replace)
        call.state.expires.pop(new, None)
        return done

    patch.setattr(keys, "_renamed", renamed)


def copies_forget_times_to_live(patch: Patch) -> None:
    """Make a write that should keep a key's TTL drop it when the write is replayed from the log.

    This affects replicas and the `log-audit` check.
    """
    original = PythonEngine.apply

    def apply(self: PythonEngine, effects: Sequence[Sequence[bytes]]) -> Outcome:
        outcome = original(self, effects)
        for effect in effects:
            if effect[0] in (b"APPEND", b"SETRANGE", b"INCRBY"):
                self._expires.pop(effect[1], None)
        return outcome

    patch.setattr(PythonEngine, "apply", apply)


def wait_forgets_what_is_not_committed(patch: Patch) -> None:
    """Make WAIT ignore the client's writes that are not yet committed."""
    original = WaitingClients.block_session

    def add(self: WaitingClients, session: Connection, *rest) -> None:
        session.written = min(session.written, self._log.committed)
        original(self, session, *rest)

    patch.setattr(WaitingClients, "block_session", add)


def wait_counts_the_primary(patch: Patch) -> None:
    """Make WAIT report one replica too many."""
    original = WaitingClients.count_replicas_at
    patch.setattr(
        WaitingClients, "count_replicas_at", lambda self, position: original(self, position) + 1
    )


def blocked_pops(pop: str, push: str) -> list[PlannedOperation]:
    """Return pops that block on separate queues, and a push to each queue before they time out.

    The workload varies a pop by its index in the history: it adds a second key, uses a destination
    key of the wrong type, or disconnects after 100 ms. Consecutive pops cover all of these
    variants. The two `waiting` operations list the blocked clients, which shows who has
    disconnected before the pushes.
    """
    keys = range(ABANDON_EVERY)
    return [
        *(operation(0.1, key, "pop", [key, None], how=pop) for key in keys),
        *(operation(at_s, len(keys), "waiting", [0, None]) for at_s in (0.16, 0.22)),
        *(
            operation(0.24, len(keys) + 1 + key, "push", [key, key * ELEMENTS_PER_QUEUE], how=push)
            for key in keys
        ),
    ]


def two_waiters(pop: str, push: str) -> list[PlannedOperation]:
    """Return two pops that block on one queue in a known order, and one push."""
    return [
        operation(0.1, 0, "pop", [0, None], how=pop),
        operation(0.16, 1, "waiting", [0, None]),
        operation(0.18, 2, "pop", [0, None], how=pop),
        operation(0.24, 3, "push", [0, 1], how=push),
    ]


def pending_entry(f: str, value: Any, how: str | None = None) -> list[PlannedOperation]:
    """Return the delivery of entry 1 to a consumer, and then an operation on that entry."""
    return [
        operation(0.1, 0, "push", [0, 1], how="XADD"),
        operation(0.1, 0, "pop", [0, None], how="c0"),
        operation(0.1, 0, f, [0, value], how=how),
    ]


def touched_key(how: str) -> list[PlannedOperation]:
    """Return a SET with a TTL, a write that must keep the TTL, and a read after the expiry."""
    return [
        operation(0.1, 0, "set", [0, 1500]),
        operation(0.1, 0, "touch", [0, None], how=how),
        operation(1.9, 0, "read", [0, None]),
    ]


def writes(*values: int) -> list[PlannedOperation]:
    """Return consecutive writes of the values, each in a pipeline with WAIT.

    The value selects the WAIT argument: an odd value waits for all replicas, and the value
    `EXTRA_REPLICA_EVERY - 1` waits for one more replica than exists.
    """
    return [operation(0.1, 0, "write", [0, value], how=WITH_WAIT) for value in values]


def dialogue(*steps: Step) -> list[PlannedOperation]:
    """Return an operation that runs the steps as one multi-connection scenario."""
    return [operation(0.1, 0, "dialogue", [0, msgspec.json.decode(msgspec.json.encode(steps))])]


KEY = KEYS[0]
PUSH_AFTER_DISCONNECT = dialogue(
    Step("a", [["BLPOP", KEY, "0.4"]], 20),
    Step("a", [[HANG_UP]], AFTER_DISCONNECT_MS),
    Step("b", [["RPUSH", KEY, "w"]], AWAIT_REPLY),
    Step("b", [["LRANGE", KEY, "0", "-1"]], AWAIT_REPLY),
)
EXPIRY_AT_REPLICA = dialogue(
    Step("a", [["SET", KEY, "v", "PX", "1000000"]], AWAIT_REPLY),
    Step("a", [["APPEND", KEY, "w"]], AWAIT_REPLY),
    Step(PAUSE, [], 100),
    Step(REPLICA, [["GET", KEY]], AWAIT_REPLY),
    Step(REPLICA, [["PEXPIRETIME", KEY]], AWAIT_REPLY),
)


class BugScenario(NamedTuple):
    """A bug, and a scripted run that triggers it with any seed.

    Attributes:
        inject: The function that injects the bug.
        claim: The property that the run must report as violated.
    """

    inject: BugInjector
    workload: str
    claim: str
    operations: Sequence[PlannedOperation]
    faults: Sequence[PlannedFault] = ()
    time_limit_s: float = 0.6


BUG_SCENARIOS: dict[str, BugScenario] = {
    "last first": BugScenario(
        the_last_one_is_served_first, "queue", "served", two_waiters("BLPOP", "RPUSH")
    ),
    "last consumer first": BugScenario(
        the_last_one_is_served_first, "stream", "served", two_waiters("c1", "XADD")
    ),
    "first key only": BugScenario(
        waits_for_the_first_key_only, "queue", "served", blocked_pops("BLPOP", "RPUSH")
    ),
    "LMOVE wakes nobody": BugScenario(
        skip_wakeups_for(b"LMOVE"), "queue", "served", blocked_pops("BLPOP", "LMOVE")
    ),
    "RENAMENX wakes nobody": BugScenario(
        skip_wakeups_for(b"RENAMENX"), "queue", "served", blocked_pops("BLPOP", "RENAMENX")
    ),
    "scripts wake nobody": BugScenario(
        skip_wakeups_for(b"EVAL"), "queue", "served", blocked_pops("BLPOP", "EVAL")
    ),
    "served after they left": BugScenario(
        those_who_left_are_served, "queue", "kept", blocked_pops("BLMOVE", "RPUSH")
    ),
    "element lost by WRONGTYPE": BugScenario(
        a_refused_move_loses_the_element, "queue", "queue", blocked_pops("BLMOVE", "RPUSH")
    ),
    "EXECABORT executes": BugScenario(
        an_aborted_transaction_is_executed,
        "queue",
        "replies",
        [operation(0.1, 0, "push", [0, 1], how=ABORTED)],
    ),
    "TRYAGAIN after execution": BugScenario(
        what_was_done_is_refused,
        "queue",
        "queue",
        [operation(0.1, 0, "push", [0, n], how="RPUSH") for n in range(REFUSED_EVERY)],
        time_limit_s=1.5,
    ),
    "XACK not logged": BugScenario(
        skip_logging_of(b"XACK"), "stream", "log-audit", pending_entry("ack", 1)
    ),
    "XCLAIM not logged": BugScenario(
        skip_logging_of(b"XCLAIM"),
        "stream",
        "log-audit",
        pending_entry("claim", [1, "c2", None], how="XCLAIM"),
    ),
    "RENAME forgets": BugScenario(
        a_renamed_key_lives_for_ever, "ttl", "ttl", touched_key("RENAME"), time_limit_s=2
    ),
    "copies forget": BugScenario(
        copies_forget_times_to_live,
        "ttl",
        "ttl",
        touched_key("APPEND"),
        faults=[fault("cut-and-kill", 0.3, 1.6, victim="primary")],
        time_limit_s=2,
    ),
    # This bug appears only if the replicas have already acknowledged the log entry before the
    # write, as they have after an earlier WAIT.
    "WAIT in a pipeline": BugScenario(
        wait_forgets_what_is_not_committed, "wait", "replies", writes(1, 3, 5, 9, 11, 13)
    ),
    "WAIT counts too many": BugScenario(
        wait_counts_the_primary, "wait", "replies", writes(EXTRA_REPLICA_EVERY - 1)
    ),
    "served after a hang-up": BugScenario(
        those_who_left_pop, "dialogues", "dialogues", PUSH_AFTER_DISCONNECT
    ),
    "replicas forget": BugScenario(
        copies_forget_times_to_live, "dialogues", "dialogues", EXPIRY_AT_REPLICA
    ),
}
