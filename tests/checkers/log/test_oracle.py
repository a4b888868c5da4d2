"""Compares the log checker with a search for a log that explains every reply."""

import itertools
import random
from collections import Counter

import pytest

from harness.checkers.log.checker import Options, OrderedLog, check_logs
from harness.history import History, Op
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.violations import TYPES
from harness.workloads.log import records_of

POSITIONS = range(5)
VALUES = range(3)


class Server:
    """A log with sparse positions and lagging polls, which corrupts a share of its replies."""

    def __init__(self, rng: random.Random, error_rate: float) -> None:
        self.rng, self.error_rate = rng, error_rate
        self.free = sorted(rng.sample(POSITIONS, len(VALUES)))
        self.records: list[list[int]] = []
        self.start = self.announced = 0

    def errs(self) -> bool:
        return self.rng.random() < self.error_rate

    def execute(self, f, argument):
        rng = self.rng
        if f == "trim":
            self.start = max(self.start, min([argument, *self.free]))
            return rng.choice(["ok", "info"]), argument
        if f == "append":
            outcome = rng.choice(["ok", "ok", "ok", "info", "fail"])
            position = self.free.pop(-self.errs())
            if {"ok": True, "fail": False, "info": rng.random() < 0.5}[outcome] != self.errs():
                self.records = sorted([*self.records, [position, argument]])
            return outcome, [argument, rng.choice([position, position, None])]
        announced = rng.choice(POSITIONS) if rng.random() < 0.2 else None
        if announced is None:
            start = rng.choice([0, self.announced]) if f == "read" else 0
        else:
            start = announced if self.errs() else min([announced, *self.free])
            self.announced = max(self.announced, start)
        low = max(self.start, start, 0 if argument is None else argument + 1)
        records = [list(each) for each in self.records if each[0] >= low]
        records = records if f == "read" else records[: rng.randrange(5)]
        if records and self.errs():
            self.corrupt(records, rng.randrange(len(records)))
        return "ok", records if announced is None else {"start": announced, "records": records}

    def corrupt(self, records, i) -> None:
        match self.rng.randrange(6):
            case 0:
                records.reverse()
            case 1:
                records.insert(i, self.rng.choice(self.records))
            case 2:
                records[i][0] = self.rng.choice(POSITIONS)
            case 3:
                records[i][1] = self.rng.randrange(len(VALUES) + 1)
            case _:
                del records[i]


def generate(rng: random.Random, error_rate: float) -> Recorded:
    server, history = Server(rng, error_rate), History()

    def steps(process, f, argument):
        history.append(Op(len(history), len(history), "invoke", process, f, [0, argument]))
        yield True
        outcome, result = server.execute(f, argument)
        yield True
        history.append(Op(len(history), len(history), outcome, process, f, [0, result]))

    polls = [("poll", rng.choice([None, 0, 1])) for _ in range(4)]
    requests = [("append", value) for value in VALUES] + polls[:2]
    requests += [("trim", rng.choice(POSITIONS))] * (rng.random() < 0.2)
    rng.shuffle(requests)
    clients = [steps(i, *request) for i, request in enumerate(requests + polls[2:])]
    while clients:
        if not next(client := rng.choice(clients[:2]), False):
            clients.remove(client)
    for _ in range(rng.choice([1, 2])):
        list(steps(0, "read", None))
    return Recorded(history)


def announcement(pair: Pair) -> int | None:
    return pair.value[1]["start"] if isinstance(pair.value[1], dict) else None


def trims_for(poll: Pair, pairs: list[Pair]) -> list[tuple[Pair, int]]:
    """Return the operations that let a reply lack records, each with its start."""
    earlier = [p for p in pairs if p.invoke.index < poll.done.index]
    inherits = poll.invoke.f == "read" and announcement(poll) is None
    announced = [(p, announcement(p)) for p in (earlier if inherits else [poll])]
    requested = [(p, p.value[1]) for p in earlier if p.invoke.f == "trim"]
    return [(p, start) for p, start in announced + requested if start]


def explains(
    log: dict[int, int], appends: dict[int, Pair], pairs: list[Pair], is_run: bool
) -> bool:
    """Return whether a log, as the position of each value, explains all replies."""
    if len(set(log.values())) < len(log):
        return False
    acknowledged = [value for value in log if appends[value].type == "ok"]
    for a, b in itertools.permutations(acknowledged, 2):
        if appends[a].done.index < appends[b].invoke.index and log[a] > log[b]:
            return False
    whole = sorted([position, value] for value, position in log.items())
    for poll in (p for p in pairs if p.invoke.f in ("poll", "read")):
        earlier = [p for p in pairs if p.invoke.index < poll.done.index]
        after, received = poll.invoke.value[1], records_of(poll.done)
        is_read, trimmed = poll.invoke.f == "read", []
        for trim, start in trims_for(poll, pairs):
            for position, value in whole:
                is_later = trim.type == "ok" and appends[value].invoke.index > trim.done.index
                if position >= start or is_later or (is_read and [position, value] in received):
                    break
                trimmed.append(value)
        due = [r for r in whole if after is None or r[0] > after]
        due = [r for r in due if r[1] not in trimmed or r in received]
        if is_read and (poll is pairs[-1] or not is_run):
            # An indeterminate append may take effect after the read.
            polls = [p for p in earlier if p.invoke.f in ("poll", "read")]
            shown = {*acknowledged, *(v for p in polls for _, v in records_of(p.done))}
            if any(value in shown for _, value in due[len(received) :]):
                return False
        if received != due[: len(received)]:
            return False
        if any(appends[value] not in earlier for _, value in received):
            return False
    return True


def oracle(pairs: list[Pair], is_run: bool) -> bool:
    appends = {p.invoke.value[1]: p for p in pairs if p.invoke.f == "append"}

    def candidates(append: Pair):
        if append.type != "ok":
            return [None, *(POSITIONS if append.type == "info" else ())]
        return POSITIONS if append.value[1][1] is None else [append.value[1][1]]

    return any(
        explains(
            {v: p for v, p in zip(appends, choice, strict=True) if p is not None},
            appends,
            pairs,
            is_run,
        )
        for choice in itertools.product(*map(candidates, appends.values()))
    )


def has_unplaced_trimmed_record(pairs: list[Pair]) -> bool:
    """Return whether a trimmed log has a record whose position no reply shows."""
    seen = {v for p in pairs if p.invoke.f in ("poll", "read") for _, v in records_of(p.done)}
    results = [p.value[1] for p in pairs if p.invoke.f == "append" and p.type == "ok"]
    is_trimmed = bool(trims_for(pairs[-1], pairs))
    return is_trimmed and any(at is None and value not in seen for value, at in results)


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(1_000, marks=pytest.mark.slow), pytest.param(20_000, marks=pytest.mark.soak)],
)
def test_the_checker_agrees_with_a_search_over_all_logs(seeds: int) -> None:
    verdicts, ids = Counter(), set()
    for seed in range(seeds):
        error_rate = 0.15 * (seed % 3)
        recorded = generate(random.Random(seed), error_rate)
        is_run = seed % 2 == 0
        verdict = check_logs(
            recorded.pairs, recorded, recorded.by_index.__getitem__, Options(is_run=is_run)
        )
        is_explained = oracle(recorded.pairs, is_run)
        assert is_explained or error_rate, seed
        if is_explained:
            assert verdict.valid is not False, (seed, verdict.why)
        elif has_unplaced_trimmed_record(recorded.pairs):
            assert verdict.valid is not True, (seed, verdict.why)
        else:
            assert verdict.valid is False, (seed, verdict.why)
        verdicts[verdict.valid] += 1
        ids.update(verdict.evidence.get("violations_by_id", ()))
    assert min(verdicts[True], verdicts[False]) > seeds / 5
    ids |= {"log-read-before-commit", "log-transaction-cycle"}  # these need transactions
    assert ids == {id for id, type in TYPES.items() if type.noun == "log"}


@pytest.mark.parametrize(("outcome", "valid"), [("info", True), ("ok", False)])
def test_a_write_concern_protects_only_acknowledged_records(outcome, valid) -> None:
    history = History()
    for f, argument, type, result in [
        ("append", 1, "ok", [1, 10]),
        ("append", 2, outcome, [2, 20]),
        ("poll", None, "ok", [[10, 1], [20, 2]]),
        ("read", None, "ok", [[10, 1]]),
    ]:
        i = len(history)
        history += [Op(i, i, "invoke", i, f, [0, argument]), Op(i + 1, i, type, i, f, [0, result])]
    assert OrderedLog(acknowledged_only=True).check(Recorded(history)).valid is valid
    assert OrderedLog().check(Recorded(history)).valid is False
