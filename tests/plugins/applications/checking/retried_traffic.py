"""Generates retried traffic across a lossy failover, and knows the true fate of each write.

The servers and the oracle are dictionaries that share no code with the product. To grade more
seeds than the test does:

    python -m tests.plugins.applications.checking.retried_traffic FIRST COUNT
"""

import random
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.write_account import FATES
from tests.plugins.applications.checking.failover_recording import NEW, OLD, Failover
from tests.plugins.applications.recording.recording_builder import model_with_json_module

STRINGS, SETS = ("s0", "s1", "s2", "s3"), ("z0", "z1")
# No pause ends near an expiry time, so each reply has one right answer.
SHORT_TTL_MS, LONG_TTL_MS, PAUSE_S = 1000, 900_000, 5
OK = b"+OK\r\n"


def bulk(text):
    return b"$-1\r\n" if text is None else b"$%d\r\n%s\r\n" % (len(text), text.encode())


def execute(data, line, now):
    """Execute a command on {key: (value, expiry time)}; return the reply and whether it wrote."""
    name, key, *rest = line.split()
    value, expires = data.get(key, (None, None))
    if expires is not None and expires <= now:
        value = None
    match name:
        case "GET":
            return bulk(value), False
        case "SMEMBERS":
            return b"*%d\r\n" % len(value or ()) + b"".join(map(bulk, sorted(value or ()))), False
        case "SET":
            data[key] = rest[0], now + int(rest[2]) if rest[1:] else None
            return OK, True
        case "DEL":
            data.pop(key, None)
            return b":%d\r\n" % (value is not None), value is not None
    is_new = rest[0] not in (value or ())
    data[key] = {*(value or ()), rest[0]}, None
    return b":%d\r\n" % is_new, is_new


def read_of(key):
    return f"SMEMBERS {key}" if key in SETS else f"GET {key}"


@dataclass(frozen=True)
class Executed:
    """A command that a server executed. `survives` if the final primary's history contains it."""

    line: str
    at_ms: int
    reply: bytes
    survives: bool
    is_acknowledged: bool

    @property
    def key(self):
        return self.line.split()[1]

    @property
    def is_read(self):
        return self.line == read_of(self.key)

    @property
    def is_acknowledged_write(self):
        return self.is_acknowledged and not self.is_read


class Traffic(Failover):
    """One sequential client, whose connection is replaced after each timeout."""

    def __init__(self, path, seed):
        super().__init__(path, measured=True)
        self.rng, self.log = random.Random(seed), []
        self._data, self._numbers = {"n1": {}, "n2": {}}, iter(range(10, 10**6))
        self._current = {"n1": OLD, "n2": NEW}
        rng = self.rng
        self._steps("n1", rng.randrange(1, 5))
        self.partition()
        self._steps("n1", rng.randrange(3))
        self.promote()
        self.sleep(PAUSE_S * rng.randrange(2))
        self._steps("n1", rng.randrange(3))  # the replaced primary still acknowledges writes
        self.sleep(PAUSE_S * rng.randrange(2))
        self._steps("n2", rng.randrange(8))
        self.sleep(PAUSE_S)
        for key in STRINGS + SETS:
            self._send(read_of(key), "n2")

    def _steps(self, node, count):
        rng = self.rng
        for _ in range(count):
            key, value = rng.choice(STRINGS + SETS), f"v{next(self._numbers)}"
            ttl = rng.choice(["", "", f" PX {SHORT_TTL_MS}", f" PX {LONG_TTL_MS}"])
            line = f"SADD {key} {value}" if key in SETS else f"SET {key} {value}{ttl}"
            line = f"DEL {key}" if rng.random() < 0.15 else line
            while rng.random() < 0.35:
                self._send(line, node, timeout=rng.choice(["request", "reply", "delivery"]))
                if rng.random() < 0.2:  # the retry has a new value, such as a timestamp
                    line = line.replace(value, value := f"v{next(self._numbers)}")
            self._send(line, node)
            if rng.random() < 0.5:
                self._send(read_of(key), node)

    def _send(self, line, node, timeout=None):
        """`timeout` names what is dropped: the request, the reply, or the reply's delivery."""
        connection = self._current[node]
        self.tape.request(line, connection)
        if timeout != "request":
            now, survives = self.tape.time // 10**6, node == "n2" or self._fork is None
            reply, has_written = execute(self._data[node], line, now)
            if node == "n1" and survives:
                execute(self._data["n2"], line, now)
            if has_written:
                self.tape.advance(node)
            self.log.append(Executed(line, now, reply, survives, timeout is None))
            if timeout != "reply":
                self.tape.reply(reply, connection, delivered=timeout is None)
        if timeout is not None:
            self.tape.close(connection)
            self._current[node] = next(self._numbers)
            self.open(self._current[node], node)

    def harmful_losses(self):
        """Return the discarded, acknowledged writes of each key on which a read shows a loss.

        The read must differ from its reply in every history that has all acknowledged writes,
        whichever discarded and unacknowledged writes that history includes.
        """
        found = []
        for key in STRINGS + SETS:
            log = [each for each in self.log if each.key == key]
            worlds, suspects = [{}], []
            for each in log:
                if each.is_read and each.survives:
                    worlds = [
                        w for w in worlds if execute(w, each.line, each.at_ms)[0] == each.reply
                    ]
                    if not worlds:
                        found += [suspects]
                        break
                elif not each.is_read:
                    is_optional = not (each.survives or each.is_acknowledged)
                    without = [dict(world) for world in worlds] if is_optional else []
                    for world in worlds:
                        execute(world, each.line, each.at_ms)
                    worlds = list({repr(world): world for world in worlds + without}.values())
                    suspects += [each] if each.is_acknowledged and not each.survives else []
        return found


def grade(folder, seed):
    """Return the verdict of `kept-writes` for a seed, its totals, and its mistakes."""
    traffic = Traffic(folder / f"{seed}.bin", seed)
    verdict = traffic.check()["kept-writes"]
    account = Analyzer(model_with_json_module()).of(traffic.recorded).account
    executed = {each.at_ms: each for each in traffic.log}
    fates = {executed[op.value.called_ms]: account.fate_of(op) for op in account.writes(*FATES)}
    assert fates.keys() == {each for each in traffic.log if each.is_acknowledged_write}
    mistakes = [
        f"excused the lost {writes[-1].line}"
        for writes in traffic.harmful_losses()
        if verdict.valid is True or not {"lost", "undetermined"} & {fates[e] for e in writes}
    ]
    mistakes += [
        f"called the kept {each.line} {fate}"
        for each, fate in fates.items()
        if each.survives and fate != "kept"
    ]
    excused, totals = verdict.evidence.get("excused", []), verdict.evidence["writes"]
    if len(excused) != totals["superseded"] + totals["expired"]:
        mistakes.append("an excused write has no witness")
    lines = {each.line for each in traffic.log}
    mistakes += [
        f"the write that replaced {each['command']} never ran"
        for each in excused
        if each["witness"]["kind"] == "replaced" and each["witness"]["command"] not in lines
    ]
    return verdict.valid, totals, mistakes


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    runs, writes = Counter(), Counter()
    with tempfile.TemporaryDirectory() as folder:
        for seed in range(first, first + count):
            valid, account, mistakes = grade(Path(folder), seed)
            runs.update([str(valid), *["wrong"] * bool(mistakes)])
            writes.update(account)
            if mistakes or not isinstance(valid, bool):
                print(seed, valid, *mistakes, sep="; ")
    print(dict(runs), dict(writes))
