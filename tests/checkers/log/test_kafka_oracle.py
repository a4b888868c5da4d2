"""Compares the checker with a naive statement of the `kafka` rules, on a simulated broker."""

import random
from collections import Counter, defaultdict

import pytest

from harness.checkers.log.checker import Options, check_logs
from harness.history import History, Op
from harness.history.recorded import Recorded

KEYS = "ab"


def simulate(rng: random.Random):
    """Yield the process, name, outcome and result of each operation on a correct broker."""
    logs, offset = {key: [] for key in KEYS}, 0
    cursors = defaultdict(lambda: dict.fromkeys(KEYS, 0))
    for _ in range(9):
        process, outcome = rng.randrange(2), rng.choice(["ok"] * 4 + ["info", "fail"])
        own, steps = dict(cursors[process]), []
        if rng.random() < 0.2:
            keys = rng.sample(KEYS, rng.choice([1, 2]))
            own = {key: own.get(key, rng.randint(0, len(logs[key]))) for key in keys}
        else:
            for _ in range(rng.randint(1, 3)):
                if rng.random() < 0.5:
                    offset += 1
                    steps.append(["send", rng.choice(KEYS), [offset, -offset]])
                else:
                    key = rng.choice(list(own))
                    records = logs[key][own[key] :][: rng.randint(1, 3)]
                    own[key] += len(records)
                    steps.append(["poll", {key: records}])
        if outcome == "ok" or (outcome == "info" and rng.random() < 0.5):
            cursors[process] = own
            for _, key, record in (step for step in steps if step[0] == "send"):
                logs[key].append(tuple(record))
        yield process, "txn" if steps else "assign", outcome, steps or list(own)
    yield 2, "txn", "ok", [["poll", logs]]


def records_in(operations):
    """Return the sends and the polled lists, each after its operation's number and its key."""
    steps = [(i, s) for i, (_, f, _, value) in enumerate(operations) if f == "txn" for s in value]
    polls = [(i, *each) for i, step in steps if step[0] == "poll" for each in step[1].items()]
    return [(i, *step[1:]) for i, step in steps if step[0] == "send"], polls


def corrupt(rng: random.Random, operations) -> None:
    sends, polls = records_in(operations)
    if not sends:
        return
    _, key, sent = rng.choice(sends)
    records = rng.choice([records for _, k, records in polls if k == key])
    match rng.randrange(5):
        case 0:
            sent[0] = rng.choice(sends)[2][0]
        case 1:
            records.append(tuple(sent))
        case 2:
            del records[:1]
        case choice:  # the record vanishes or moves in all replies
            moved = sent[0] = sent[0] if choice == 3 else 0
            for _, _, each in polls:
                others = [r for r in each if r[1] != sent[1]]
                each[:] = others if moved or others == each else [tuple(sent), *others]


def is_forbidden(operations, key: str) -> bool:
    sends, polls = records_in(operations)
    outcomes, writers = [op[2] for op in operations], {v: i for i, _, (_, v) in sends}
    received = {(k, *r) for i, k, records in polls if outcomes[i] == "ok" for r in records}
    visible = {writers[value] for _, _, value in received}
    committed = {
        tuple(r) for i, k, r in sends if k == key and (outcomes[i] == "ok" or i in visible)
    }
    known = committed | {r for _, k, records in polls if k == key for r in records}
    highest = max((at for k, at, _ in received if k == key), default=0)
    return (
        any(outcomes[i] == "fail" for i in visible)
        or any(writers[value] >= i for i, _, records in polls for _, value in records)
        or any(len({record[part] for record in known}) < len(known) for part in (0, 1))
        or any(at < highest and (key, at, value) not in received for at, value in committed)
        or any(
            is_out_of_order([op for op in operations if op[0] == process], key, known, committed)
            for process in range(3)
        )
    )


def is_out_of_order(operations, key: str, known, committed) -> bool:
    """Track the possible indices of a client's next record, and the offset of its last send."""
    log = sorted(known)
    anywhere = set(range(len(log) + 1))
    possible, last_send = anywhere, -1
    for _, f, outcome, value in operations:
        if f == "assign":
            if outcome != "fail" and key not in value:
                possible, last_send = anywhere, -1
            continue
        following, sent = possible, last_send
        for step in value:
            if step[0] == "poll":
                for record in step[1].get(key, ()):
                    if log.index(record) not in following:
                        return True
                    following = {log.index(record) + 1}
            elif tuple(step[2]) in committed:
                if step[2][0] < sent:
                    return True
                sent = step[2][0]
        if outcome == "ok":
            possible, last_send = following, sent
        elif outcome == "info":
            possible = set(range(min(possible), max(possible | following) + 1))
    return False


def check(operations):
    history = History()
    for process, f, outcome, value in operations:
        i, invoked = len(history), value
        if f == "txn":
            invoked = [[*step[:2], step[2][1]] if step[0] == "send" else ["poll"] for step in value]
        history += [
            Op(i, i, "invoke", process, f, invoked),
            Op(i + 1, i, outcome, process, f, value),
        ]
    recorded, options = Recorded(history), Options(is_run=False, is_kafka=True)
    return check_logs(recorded.pairs, recorded, recorded.by_index.__getitem__, options)


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(1_000, marks=pytest.mark.slow), pytest.param(20_000, marks=pytest.mark.soak)],
)
def test_the_checker_agrees_with_the_naive_rules(seeds: int) -> None:
    verdicts = Counter()
    for seed in range(seeds):
        operations = list(simulate(rng := random.Random(seed)))
        verdict = check(operations)
        assert verdict.valid is True or "nothing to check" in verdict.why, (seed, verdict.why)
        corrupt(rng, operations)
        verdict, expected = check(operations), any(is_forbidden(operations, key) for key in KEYS)
        assert (verdict.valid is False) == expected, (seed, verdict.why)
        verdicts[verdict.valid] += 1
    assert min(verdicts[True], verdicts[False]) > seeds / 5
