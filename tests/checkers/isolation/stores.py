"""Generates transaction histories on a small multi-version store that may be faulty."""

from collections import deque
from collections.abc import Collection, Iterator, Sequence
from itertools import count
from random import Random
from typing import Any

from harness.history import Op

READS = ("snapshot", "snapshot", "stale", "stale", "committed", "any", "any", "dirty")
CHECKS = ("reads and writes", "writes", "writes", "nothing", "nothing")


class Store:
    """A multi-version store whose isolation is chosen at random.

    Attributes:
        reads: Which version a transaction reads from; one of `READS`.
        checks: Which keys must be unchanged for a transaction to commit; one of `CHECKS`.
        merges: Whether a commit appends to the current lists rather than to the lists of its
            snapshot.
    """

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.reads = rng.choice(READS)
        self.checks = rng.choice(CHECKS)
        self.merges = rng.random() < 0.7
        self.versions: list[dict[str, Any]] = [{}]
        self.uncommitted: dict[str, Any] = {}

    def run(self, steps: list[list[Any]]) -> Iterator[str]:
        """Run a transaction, and store the results of its reads in `steps`.

        Other transactions may run at each yield. Yields "ok" or "fail" once the outcome is known,
        and "" before that.
        """
        latest = len(self.versions) - 1
        begun = self.rng.randint(0, latest) if self.reads == "stale" else latest
        own: dict[str, Any] = {}
        for step in steps:
            yield ""
            f, key, value = step
            snapshot = self.versions[begun]
            if self.reads == "committed":
                snapshot = self.versions[-1]
            elif self.reads == "any":
                snapshot = self.rng.choice(self.versions)
            elif self.reads == "dirty":
                snapshot = self.versions[-1] | self.uncommitted
            now = own.get(key, snapshot.get(key))
            if f == "r":
                step[2] = now
            else:
                own[key] = value if f == "w" else [*(now or []), value]
                self.uncommitted[key] = own[key]
        yield ""
        checked = {"nothing": (), "writes": own}.get(self.checks, [key for _, key, _ in steps])
        if any(self.versions[begun].get(key) != self.versions[-1].get(key) for key in checked):
            yield "fail"
        if self.merges:
            for key in own:
                added = [value for f, k, value in steps if f == "append" and k == key]
                own[key] = [*self.versions[-1].get(key, []), *added] if added else own[key]
        self.versions.append(self.versions[-1] | own)
        yield ""
        yield "ok"


def generate(rng: Random) -> list[Op]:
    """Return a history of two to five transactions."""
    store = Store(rng)
    keys = "xyz"[: rng.choice((1, 2, 2, 3))]
    lists = [key for key in keys if rng.random() < 0.5]
    todo = rng.choice((2, 3, 4, 5, 5))
    clients = rng.randint(1, todo)
    stickiness = rng.choice((0.0, 0.3, 0.7, 1.0))  # chance that the same process continues
    # chance of a lost reply, each time a transaction advances
    loss_probability = rng.choice((0.0, 0.0, 0.05, 0.1))
    events: list[tuple[Any, int, list[Any]]] = []
    # The running transactions by process. Those whose reply was lost continue under negative keys.
    running: dict[int, tuple[list[Any], Iterator[str]]] = {}
    values = count(1)
    process = 0
    while todo or any(each >= 0 for each in running):
        if process not in running or rng.random() >= stickiness:
            process = rng.choice([*range(clients), *(each for each in running if each < 0)])
        if process not in running:
            if process >= 0 and todo:
                todo -= 1
                steps: list[list[Any]] = []
                for _ in range(rng.randint(1, 3)):
                    key = rng.choice(keys)
                    write = ["append" if key in lists else "w", key, next(values)]
                    steps.append(write if rng.random() < 0.5 else ["r", key, None])
                events.append(("invoke", process, [list(step) for step in steps]))
                running[process] = steps, store.run(steps)
            continue
        steps, run = running[process]
        outcome = next(run)
        if process >= 0 and not outcome and rng.random() < loss_probability:
            events.append(("info", process, [list(step) for step in steps]))
            running[-len(events)] = running.pop(process)
        elif outcome:
            del running[process]
            if process >= 0:
                events.append((outcome, process, steps))
    corruption_probability = rng.choice((0.0, 0.0, 0.2, 0.7))  # chance per read of a wrong result
    for step in (step for kind, _, steps in events if kind != "invoke" for step in steps):
        if step[0] == "r":
            if rng.random() < corruption_probability:
                step[2] = rng.choice(store.versions).get(step[1])
            step[2] = step[2] or ([] if step[1] in lists else None)
    if rng.random() < 0.1:
        events.pop()  # the last transaction has no outcome
    return [Op(i, i, kind, who, "txn", steps) for i, (kind, who, steps) in enumerate(events)]


def generate_long(rng: Random) -> list[Op]:
    """Return a history of several clients and many transactions, on registers, lists or both."""
    store = Store(rng)
    keys = [f"k{i}" for i in range(rng.choice((2, 3, 5, 10)))]
    share = rng.choice((0.0, 0.0, 0.5, 1.0))
    lists = {key for key in keys if rng.random() < share}
    todo, values = rng.choice((6, 20, 40, 60)), count(1)
    clients = [*range(rng.choice((3, 5, 8)))]  # the current process of each client
    numbers = count(len(clients))
    events: list[tuple[str, int, list[Any]]] = []
    running: dict[int, tuple[list[Any], Iterator[str]]] = {}
    while todo or running:
        client = rng.randrange(len(clients))
        process = clients[client]
        if process not in running:
            if todo:
                todo -= 1
                steps = [
                    _random_step(rng, keys, lists, next(values)) for _ in range(rng.randint(1, 4))
                ]
                events.append(("invoke", process, [list(step) for step in steps]))
                running[process] = steps, store.run(steps)
            continue
        steps, run = running[process]
        outcome = next(run)
        if outcome or rng.random() < 0.01:  # finished, or the reply is lost
            del running[process]
            events.append((outcome or "info", process, steps))
        if not outcome and process not in running:
            clients[client] = next(numbers)
            if rng.random() < 0.5:
                # The transaction runs to its end although the client saw no outcome.
                deque(run, maxlen=0)
    for step in (step for kind, _, steps in events if kind == "ok" for step in steps):
        if step[0] == "r":
            step[2] = step[2] or ([] if step[1] in lists else None)
    return [Op(i, i, kind, who, "txn", steps) for i, (kind, who, steps) in enumerate(events)]


def _random_step(rng: Random, keys: Sequence[str], lists: Collection[str], value: int) -> list[Any]:
    key = rng.choice(keys)
    if rng.random() < 0.5:
        return ["r", key, None]
    return ["append" if key in lists else "w", key, value]
