"""An oracle that decides whether a correct server could have produced a recorded history.

The oracle uses none of the harness's models or checkers. For each key, it searches for an order of
the operations that respects real time and in which a tiny model server returns every recorded reply
(the algorithm of Wing and Gong). TTLs and replica reads, which such a search cannot check, have
their own definitions here.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any

from harness.history.operations import Pair
from tests.checkers.recorded import model_servers
from tests.checkers.recorded.model_servers import Server

Moment = tuple[float, float]  # time in ns, and position in the history to break ties
NEVER: Moment = (inf, inf)
MS = 1_000_000
MAX_CLOCK_ERROR_NS = 10 * MS  # of one reading of the target's clock
MAX_INTERVAL_ERROR_NS = 2 * MAX_CLOCK_ERROR_NS
ROUNDING_ERROR_NS = MS  # of a time that is reported in ms
LEASE_NS = 150 * MS
KEYS = 3  # per bank, or per group of registers or lists


@dataclass(frozen=True)
class Step:
    """An operation that the server executed between the moments `call` and `ret`.

    Attributes:
        known: Whether the operation certainly took effect, and its reply is known.
        after: The index of a step that must precede this step, or -1.
    """

    f: str
    request: Any
    reply: Any
    call: Moment
    ret: Moment
    known: bool = True
    after: int = -1


def step_of(pair: Pair) -> Step:
    known = pair.type == "ok"
    request = pair.invoke.how if pair.invoke.f == "pop" else pair.invoke.value[1]
    return Step(
        pair.invoke.f,
        request,
        pair.value[1] if known else None,
        (pair.invoke.time, pair.invoke.index),
        return_moment(pair),
        known,
    )


def return_moment(pair: Pair) -> Moment:
    return (pair.done.time, pair.done.index) if pair.done and pair.type == "ok" else NEVER


def accept_any_state(last: Any) -> bool:
    return True


def is_linearizable(
    steps: Sequence[Step],
    state: Any,
    serve: Server,
    accepts: Callable[[Any], bool] = accept_any_state,
) -> bool:
    """Whether the server returns every recorded reply in some order that respects real time.

    Steps with an unknown outcome may be omitted.

    Args:
        accepts: Whether a final state is acceptable.
    """
    steps = sorted_steps(steps)
    all_known = sum(1 << i for i, step in enumerate(steps) if step.ret != NEVER)
    tried, stack = set(), [(0, state)]
    while stack:
        configuration = stack.pop()
        if configuration in tried:
            continue
        tried.add(configuration)
        done, state = configuration
        if done & all_known == all_known and accepts(state):
            return True
        found = []
        for i in reversed(_next_candidates(steps, done)):
            step = steps[i]
            reply, after = serve(state, step.f, step.request, step.reply)
            if step.known and reply == step.reply and after == state:
                # An operation whose reply matches and that changes no state can safely go first, so
                # no alternative is tried.
                found = [(done | 1 << i, after)]
                break
            if not step.known or reply == step.reply:
                found.append((done | 1 << i, after))
        stack += found
    return False


def sorted_steps(steps: Sequence[Step]) -> list[Step]:
    """Return the operations sorted by invocation, with their `after` indexes adjusted to match."""
    order = sorted(range(len(steps)), key=lambda i: steps[i].call)
    new_index = {-1: -1, **{i: position for position, i in enumerate(order)}}
    return [Step(**{**vars(steps[i]), "after": new_index[steps[i].after]}) for i in order]


def _next_candidates(steps: Sequence[Step], done: int) -> list[int]:
    """Return the operations that may run next: those invoked before any remaining one returned.

    Args:
        done: A bit mask of the operations that have run.
    """
    found, first = [], NEVER
    i = (~done & done + 1).bit_length() - 1  # the first remaining operation
    while i < len(steps) and steps[i].call <= first:
        if not done >> i & 1:
            first = min(first, steps[i].ret)
            if steps[i].after < 0 or done >> steps[i].after & 1:
                found.append(i)
        i += 1
    return [i for i in found if steps[i].call <= first]


# --- workloads


def linearizability_oracle(server: Server, state: Any) -> Callable[[Sequence[Pair]], bool]:
    def explains(pairs: Sequence[Pair]) -> bool:
        return is_linearizable([step_of(p) for p in pairs], state, server)

    return explains


def queue_oracle(server: Server) -> Callable[[Sequence[Pair]], bool]:
    """Return an oracle for a queue.

    If an element is popped before the pop of another element is invoked, it must have been pushed
    first. Other orders of the pushes are pruned, because there are too many to try.
    """

    def explains(pairs: Sequence[Pair]) -> bool:
        steps = [step_of(p) for p in pairs]
        leaves: dict[Any, tuple[Moment, Moment]] = {}
        for step in steps:
            if step.f == "read" and step.known:
                leaves |= {v: ((inf, i), (inf, i)) for i, v in enumerate(step.reply)}
        leaves |= {
            step.reply: (step.call, step.ret)
            for step in steps
            if step.f == "pop" and step.reply is not None
        }

        def serve(state: Any, f: str, request: Any, recorded_reply: Any) -> tuple[Any, Any]:
            if f == "push" and request in leaves:
                until = leaves[request][1]
                if any(until < leaves[v][0] for v in state[0] if v in leaves):
                    return "overtaken", state
            return server(state, f, request, recorded_reply)

        return is_linearizable(steps, ((), ()), serve)

    return explains


def is_valid_lock_history(pairs: Sequence[Pair]) -> bool:
    """Check a lock whose holder loses it when the lease expires, unless it releases it first."""
    steps = [step_of(p) for p in pairs]
    for i, step in enumerate(list(steps)):
        if step.f == "acquire" and (not step.known or step.reply[1] is not None):
            begins, ends = step.call[0] + LEASE_NS, step.ret[0] + LEASE_NS
            steps.append(
                Step(
                    "release",
                    step.request[0],
                    None,
                    (begins - MAX_INTERVAL_ERROR_NS, -1),
                    (ends + MAX_INTERVAL_ERROR_NS, inf),
                    known=False,
                    after=i,
                )
            )
    return is_linearizable(steps, (None, 0), model_servers.lock)


def is_valid_ttl_history(pairs: Sequence[Pair]) -> bool:
    """Check a key that is set once, and expires when a clock reaches its expiry time.

    Each clock reading may be off by up to `MAX_CLOCK_ERROR_NS`.
    """
    reads = [step_of(p) for p in pairs if p.invoke.f != "set" and p.type == "ok"]
    sets = [step_of(p) for p in pairs if p.invoke.f == "set"]
    if not sets:
        return all(read.reply is None for read in reads)
    (set_step,) = sets
    if any(
        read.f != "left" and read.reply not in (None, pairs[0].invoke.value[0]) for read in reads
    ):
        return False  # the workload stores each key's number as its value
    ttl = set_step.request * MS
    ends = {moment[0] for read in reads for moment in (read.call, read.ret)}
    reported_expiries = {
        end + read.reply * MS
        for read in reads
        if read.f == "left" and read.reply
        for end in (read.call[0], read.ret[0])
    }
    errors = {
        by + rounded
        for by in (-MAX_INTERVAL_ERROR_NS, 0, MAX_INTERVAL_ERROR_NS)
        for rounded in (0, ROUNDING_ERROR_NS)
    }
    near = {end - ttl + by for end in ends | reported_expiries for by in errors}
    for begins in sorted({set_step.call[0], set_step.ret[0], *ends, *near}):
        if set_step.call[0] <= begins <= set_step.ret[0]:
            last = {
                begins + ttl + MAX_INTERVAL_ERROR_NS,
                *(end + by for end in reported_expiries for by in errors),
            }
            near_end = [
                gone for gone in last | ends if abs(gone - begins - ttl) <= MAX_INTERVAL_ERROR_NS
            ]
            if any(
                _lifetime_explains_reads(reads, begins, gone, begins + ttl) for gone in near_end
            ):
                return True
            if begins == inf:  # the SET never took effect
                return all(read.reply is None for read in reads)
    return False


def _lifetime_explains_reads(
    reads: Sequence[Step], begins: float, gone: float, ends: float
) -> bool:
    """Whether the reads are consistent with a key that existed from `begins` until `gone`.

    Args:
        ends: The key's expiry time if all clocks are exact.
    """
    earliest, latest = max(ends, gone) - MAX_CLOCK_ERROR_NS, min(ends, gone) + MAX_CLOCK_ERROR_NS
    for read in reads:
        first, last = max(read.call[0], begins), min(read.ret[0], gone)
        if read.reply is None:
            if read.call[0] > begins and read.ret[0] < gone:
                return False
        elif first > last:
            return False
        elif read.f == "left":
            earliest = max(earliest, first + read.reply * MS - MAX_CLOCK_ERROR_NS)
            latest = min(latest, last + read.reply * MS + ROUNDING_ERROR_NS + MAX_CLOCK_ERROR_NS)
    return earliest <= latest


def is_valid_replicated_list_history(pairs: Sequence[Pair]) -> bool:
    """Check lists on a primary, of which each replica shows a growing prefix.

    An element that WAIT confirmed on every replica must be in every later read.
    """
    at_primary = [p for p in pairs if p.invoke.node is None or p.done.role == "primary"]
    at_nodes = [p for p in pairs if p.invoke.node is not None and p.type == "ok"]
    appended = {p.invoke.value[1]: p for p in pairs if p.invoke.f == "append"}
    replicated = [p for p in appended.values() if p.done is not None and p.done.everywhere]

    def is_prefix(read: Pair, log: tuple) -> bool:
        recorded_reply = tuple(read.value[1])
        return recorded_reply == log[: len(recorded_reply)] and all(
            appended[v].invoke.index < read.done.index for v in recorded_reply
        )

    for read in at_nodes:
        earlier = [
            p
            for p in at_nodes
            if p.done.node == read.done.node and p.done.index < read.invoke.index
        ]
        if any(len(p.value[1]) > len(read.value[1]) for p in earlier):
            return False
        if any(
            p.done.index < read.invoke.index and p.invoke.value[1] not in read.value[1]
            for p in replicated
        ):
            return False
    return is_linearizable(
        [step_of(p) for p in at_primary],
        (),
        model_servers.growing_list,
        lambda log: all(is_prefix(read, log) for read in at_nodes),
    )


def is_valid_replicated_register_history(pairs: Sequence[Pair]) -> bool:
    """Check registers on a primary with replicas.

    A replica may be stale, but must not return a value older than a write that WAIT confirmed on
    every replica.
    """
    writes = [p for p in pairs if p.invoke.f == "write" and p.type == "ok"]
    at_nodes = [p for p in pairs if p.invoke.node is not None and p.type == "ok"]
    for read in at_nodes:
        recorded_reply = next((p for p in writes if p.value[1] == read.value[1]), None)
        for write in writes:
            if not write.done.everywhere or write.done.index > read.invoke.index:
                continue
            if read.value[1] is None or (
                recorded_reply and recorded_reply.done.index < write.invoke.index
            ):
                return False
    at_primary = [p for p in pairs if p.invoke.node is None]
    return is_linearizable([step_of(p) for p in at_primary], None, model_servers.register)


ORACLES: dict[str, Callable[[Sequence[Pair]], bool]] = {
    "bank": linearizability_oracle(model_servers.bank, ((10,) * KEYS, ())),
    "counter": linearizability_oracle(model_servers.counter, 0),
    "keyspace": linearizability_oracle(model_servers.keyspace, frozenset()),
    "list-append": linearizability_oracle(model_servers.transactions, ((),) * KEYS),
    "lock": is_valid_lock_history,
    "queue": queue_oracle(model_servers.queue),
    "register": linearizability_oracle(model_servers.register, None),
    "replica-reads": is_valid_replicated_list_history,
    "rw-register": linearizability_oracle(model_servers.transactions, (None,) * KEYS),
    "sessions": is_valid_replicated_list_history,
    "set": linearizability_oracle(model_servers.grow_only_set, frozenset()),
    "stream": queue_oracle(model_servers.stream),
    "ttl": is_valid_ttl_history,
    "wait": is_valid_replicated_register_history,
}


def is_valid_history(workload: str, pairs: Sequence[Pair], original: Sequence[Pair]) -> bool:
    """Whether a correct server could have returned these replies, for every key.

    Args:
        original: The uncorrupted history. In the `commands` workload, one client sends commands
            sequentially, so only the original replies are correct.
    """
    if workload == "commands":
        replies = {p.invoke.index: p.value for p in original}
        return all(p.value == replies[p.invoke.index] for p in pairs if p.type == "ok")
    by_key: dict[Any, list[Pair]] = {}
    for p in pairs:
        if p.type != "fail" and p.invoke.f not in ("waiting", "next"):
            by_key.setdefault(p.invoke.value[0], []).append(p)
    return all(ORACLES[workload](each) for each in by_key.values())
