"""Generates files with one record for each operation, in the styles in which users write them."""

import csv
import json
from datetime import UTC, datetime, timedelta

_EPOCH = datetime(2024, 5, 17, 23, 59, 58, tzinfo=UTC)
CLOCKS = (
    lambda ms: ms,
    lambda ms: str(ms),
    lambda ms: ms / 1000,
    lambda ms: 1715990398.1234567 + ms / 1000,
    lambda ms: 1715990398 * 10**9 + ms * 10**6,
    lambda ms: (_EPOCH + timedelta(milliseconds=ms)).isoformat(),
    lambda ms: f"{_EPOCH + timedelta(milliseconds=ms):%d %b %Y %I:%M:%S,%f %p}",
    lambda ms: f"{_EPOCH + timedelta(milliseconds=ms):%F %T.%f %z} UTC m=+{ms / 1000}",
)
VALUES = (
    lambda n: n,
    lambda n: -n,
    lambda n: n / 4,
    lambda n: 2**62 + n,
    lambda n: f"v{n}",
    lambda n: f"{n * 0x9E3779B1:x}-4a",
    lambda n: f'café, "{n}" \\ x',
)
ODD_CELLS = (
    None, "", " ", 0, 1, -1, -7, 1.5, 2.0, 1e30, 10**19, "007", "3", "1.10", "1,5", True, False,
    "OK", ":ok", "NULL", "(nil)", "fail", "Timeout", "timed out after 3 s", "ERR 12", "nemesis",
    "invoke", "GET", "del", "drain", "acquire", "cas", "x\ny", "\tx", "é", "-", '"7"', "[1 2]",
    "['a']", "[1,", "#{1}", [], [1, 2], [1, 2, 3], [["r", 1, None]], {"a": 1}, {"value": 3}, 500,
    "2024-05-17", "2024-13-01 00:00:00", "02/05/2024 10:00:00", "2024-05-18T02:00:09+02:00",
)  # fmt: skip
EXTRA_FIELDS = ("error", "note", "account", "code", "zone", "id", "host", "final", "got", "time")


def register_records(rng, count, *, stale=False):
    """Return a linearizable history of registers, unless it ends with a `stale` read."""
    clock, spell = rng.choice(CLOCKS), rng.choice(VALUES)
    keys = rng.choice(([None], [0, 1, 2], ["a", "user:1"]))
    read, write = rng.choice((("read", "write"), ("GET", "SET")))
    result, client = rng.choice(("value", "result")), rng.choice((int, str, "worker-{}".format))
    outcome = rng.choice(({"status": "timeout"}, {"error": "timed out"}, {"end": None}))
    reach, has_expected, extra = rng.choice((1, 2, 4)), rng.random() < 0.5, rng.random() < 0.5
    state, records = {}, []
    for n in range(count):
        key, new, is_last = rng.choice(keys), spell(n), n >= count - 3
        f = rng.choice((read, read, write, "cas" if key in state else write))
        start, end = n + 5 - rng.randrange(reach), n + 5 + rng.randrange(reach)
        if is_last:
            key, f, start, end = keys[0], read if n == count - 1 else write, 2 * n, 2 * n + 1
        record = {
            "client": client(n % 4),
            "op": f,
            "start": clock(start * 20),
            "end": clock(end * 20),
        }
        record |= {} if key is None else {"key": key}
        record |= {"status": "ok"} if "status" in outcome else {}
        record |= {"host": f"n{n % 3}", "cost": n / 7} if extra else {}
        if f == read:
            record[result] = spell(n - 2) if stale and is_last else state.get(key)
        else:
            record["value"] = [state[key], new] if f == "cas" and not has_expected else new
            record |= {"expected": state[key]} if f == "cas" and has_expected else {}
            record |= outcome if rng.random() < 0.05 and not is_last else {}
            state[key] = new
        records.append(record)
    if rng.random() < 0.5:
        rng.shuffle(records)
    return records


def log_records(rng, count, *, is_kafka):
    """Return a correct history of one log, in which every fourth operation is a poll."""
    position = int if is_kafka else rng.choice((int, "1715990398-{}".format))
    spell = rng.choice((*VALUES, lambda n: {"order": n, "items": [n, "a b"]}))
    entry = rng.choice((lambda at, v: [at, v], lambda at, v: {"value": v, "offset": at}))
    key = rng.choice(({}, {"key": 7}, {"topic": "orders", "partition": 2}))
    records = []
    for n in range(1, count + 1):
        record = {"client": n % 4, "start": 2 * n, "end": 2 * n + 1, **key}
        if n % 4:
            record |= {
                "op": "send" if is_kafka else "append",
                "value": spell(n),
                "result": position(n),
            }
        else:
            record |= {
                "op": "poll",
                "value": None if is_kafka or n == 4 else position(n - 5),
                "result": [entry(position(i), spell(i)) for i in range(n - 3, n)],
            }
        records.append(record)
    return records


def add_oddity(rng, records):
    """Change one cell, in a field that may be new."""
    name = rng.choice(rng.choice((list(rng.choice(records)), ("value", "result"), EXTRA_FIELDS)))
    if name in EXTRA_FIELDS and rng.random() < 0.5:
        usual = rng.choice((lambda n: 200, lambda n: n, lambda n: f"z{n % 3}", lambda n: n // 8))
        for n, record in enumerate(records):
            record.setdefault(name, usual(n))
    rng.choice(records)[name] = rng.choice(ODD_CELLS)


def write_records(rng, folder, records, suffix=None):
    """Write a table, JSON Lines or a JSON array, and return its path."""
    path = folder / f"history.{suffix or rng.choice(('csv', 'csv', 'jsonl', 'json'))}"
    with path.open("w", newline="", encoding="utf-8") as file:
        if path.suffix == ".json":
            json.dump(records, file, indent=rng.choice((None, 2)), ensure_ascii=False)
        elif path.suffix == ".jsonl":
            file.writelines(f"{json.dumps(each, ensure_ascii=False)}\n" for each in records)
        else:
            names = list({name: 0 for record in records for name in record})
            rows = [[_cell(record.get(name)) for name in names] for record in records]
            rows.insert(len(rows) // 2, rng.choice((names, [], [""] * len(names))))
            csv.writer(
                file,
                delimiter=rng.choice(",,;\t|"),
                lineterminator=rng.choice(("\n", "\r\n")),
                quoting=rng.choice((csv.QUOTE_MINIMAL, csv.QUOTE_ALL)),
            ).writerows([*rng.choice(([], [["Test run"], []])), names, *rows])
    return path


def _cell(value):
    return json.dumps(value, ensure_ascii=False) if type(value) in (list, dict) else value
