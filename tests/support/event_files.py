"""Generates files of invocations and completions, in the styles in which recorders write them."""

import json
import re
from decimal import Decimal

from harness.formats import edn
from tests.support.record_files import CLOCKS, VALUES, write_records


def exact_clock(tick):
    """Seconds since 1970 with nanoseconds, which no float holds. `write_events` unquotes them."""
    return f"<{Decimal(1_790_000_000) + Decimal(tick) / 10**9:.9f}>"


EVENT_CLOCKS = (*CLOCKS, exact_clock, lambda tick: tick * 1.3e-9, lambda tick: None)
NAMES = (
    {},
    {"process": "client", "f": "op", "time": "timestamp"},
    {"process": "thread_id", "type": "event", "time": "ts_ms", "key": "object"},
)
EXTRAS = (
    lambda n: {},
    lambda n: {"index": n},
    lambda n: {"latency": n / 7, "node": f"n{n % 3}"},
    lambda n: {"debug": {"tries": [n, 0.5], "text": f'é "{n}"\b'}, "cpu": n / 9},
    lambda n: {"span": f"Zq{n * 7919:x}Yk_{n}", "tags": [f"t{i}" for i in range(n % 6)]},
)


def register_events(rng, count, *, stale=False):
    """Return a linearizable history of registers, unless it ends with a `stale` read."""
    spell = rng.choice(VALUES)
    keys = rng.choice(([None], [0, 1, 2], ["a", "usér:1"]))
    read, write = rng.choice((("read", "write"), ("read", "write"), ("GET", "SET")))
    result = rng.choice(("value", "value", "result"))
    repeats_key, acknowledgement = rng.random() < 0.7, rng.choice(("same", "same", "OK", None))
    state, events = {}, []
    for n in range(count):
        key, new, is_last = rng.choice(keys), spell(n), n >= count - 3
        f = rng.choice((read, read, write, "cas" if key in state else write))
        start, end = n + 5 - rng.randrange(2), n + 5 + rng.randrange(2)
        if is_last:
            key, f, start, end = keys[0], read if n == count - 1 else write, 2 * n, 2 * n + 1
        invocation = {"type": "invoke", "process": n % 4, "f": f, "time": 2 * start}
        completion = {"type": "ok", "process": n % 4, "f": f, "time": 2 * end + 1}
        if key is not None:
            invocation["key"] = key
            completion |= {"key": key} if repeats_key else {}
        if f == read:
            completion[result] = spell(n - 2) if stale and is_last else state.get(key)
        else:
            invocation["value"] = completion["value"] = [state[key], new] if f == "cas" else new
            if f == write and acknowledgement != "same":
                completion["value"] = acknowledgement
            outcome = "ok" if is_last else rng.choices(("ok", "info", "fail"), (18, 1, 1))[0]
            if outcome != "ok":
                completion |= {"type": outcome, "error": f"timed out after {n} ms"}
            if outcome != "fail":
                state[key] = new
        events += invocation, completion
    events.append({"type": "invoke", "process": 9, "f": read, "time": 4 * count})
    events[-1] |= {} if keys == [None] else {"key": keys[0]}
    return _restyle(rng, events)


def transaction_events(rng, count):
    """Return a serial history of transactions that append to lists and read them."""
    spell, lists, events = rng.choice(VALUES), {}, []
    for n in range(count):
        invoked, completed = [], []
        for step in range(rng.randint(1, 6)):
            key = rng.randrange(3) + n // 10
            if rng.random() < 0.5:
                lists[key] = [*lists.get(key, ()), spell(10 * n + step)]
                invoked.append(["append", key, lists[key][-1]])
                completed.append(invoked[-1])
            else:
                invoked.append(["r", key, None])
                completed.append(["r", key, lists.get(key)])
        common = {"process": n % 3, "f": "txn"}
        events.append({"type": "invoke", **common, "value": invoked, "time": 2 * n})
        events.append({"type": "ok", **common, "value": completed, "time": 2 * n + 1})
    return _restyle(rng, events)


def _restyle(rng, events):
    clock, names, extra = rng.choice(EVENT_CLOCKS), rng.choice(NAMES), rng.choice(EXTRAS)
    process = rng.choice((int, int, str, "worker-{}".format))
    events = sorted(events, key=lambda event: event["time"])
    if clock(1) is not None:
        if rng.random() < 0.2:  # a coarse clock, at which the events of different processes tie
            events = [event | {"time": event["time"] // 2} for event in events]
        if rng.random() < 0.3:  # concatenated logs
            events.sort(key=lambda event: event["process"])
    restyled = []
    for n, event in enumerate(events):
        event = event | {"process": process(event["process"]), "time": clock(event["time"] * 20)}
        if event["time"] is None:
            del event["time"]
        restyled.append({names.get(name, name): cell for name, cell in event.items()} | extra(n))
    if not names:
        nemesis = {"type": "info", "process": "nemesis", "f": "start", "value": {"n1": ["n2"]}}
        restyled.insert(len(restyled) // 2, nemesis)
    return restyled


def write_events(rng, folder, events, suffix=None):
    """Write a table, JSON in any layout or EDN, and return its path."""
    suffix = suffix or rng.choice(("csv", "jsonl", "json", "edn"))
    path = folder / f"history.{suffix}"
    if suffix == "edn":
        lines = [_edn_map(event) for event in events]
        text = rng.choice(("{}\n", "[{}]", "; a comment\n\n{}")).format("\n".join(lines))
    elif suffix == "json":
        document = rng.choice((events, {"run": {"seed": 1}, "history": events, "passed": True}))
        text = json.dumps(document, indent=rng.choice((None, 1)))
    elif suffix == "jsonl":
        text = "".join(f"{json.dumps(event)}\n" for event in events)
    else:
        text = write_records(rng, folder, events, suffix).read_bytes().decode()
    text = re.sub(r'"<([\d.]+)>"|<([\d.]+)>', lambda match: match[1] or match[2], text)
    path.write_bytes(text.encode())
    return path


def _edn_map(event):
    members = (
        f":{name} {edn.write(cell, keyword=name in ('type', 'f', 'process'))}"
        for name, cell in event.items()
    )
    return f"{{{', '.join(members)}}}"
