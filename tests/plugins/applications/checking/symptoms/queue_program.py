"""A program that uses each kind of queue."""

from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.symptoms.item_account import ItemAccount
from harness.plugins.applications.checking.symptoms.recovery import Recovery
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.resp import decode
from tests.plugins.applications.checking.failover_recording import NEW, OLD, Failover
from tests.plugins.applications.checking.symptoms.scenario import (
    final_read,
)

COMMANDS = {  # add, take, remove, read
    "list": ("RPUSH q {}", "LPOP q", "LREM q 1 {}", "LRANGE q 0 -1"),
    "move": ("LPUSH q {}", "RPOPLPUSH q busy", "LREM q 1 {}", "LRANGE q 0 -1"),
    "zset": ("ZADD q 1 {}", "ZPOPMIN q", "ZREM q {}", "ZRANGE q 0 -1"),
    "stream": (
        "XADD q {} a b",
        "XREADGROUP GROUP g c COUNT 1 STREAMS q >",
        "XDEL q {}",
        "XRANGE q - +",
    ),
}


class Program:
    """A random program on servers whose failover loses writes. `truth` has each job's outcome."""

    def __init__(self, path, rng, kind):
        self.run, self.rng, self.kind = Failover(path, measured=True), rng, kind
        self.add, self.take, self.remove, self.read = COMMANDS[kind]
        self.truth, self.queue = {}, []
        if kind == "stream":
            self.run.send("XGROUP CREATE q g 0 MKSTREAM")
        self.run.send(self.take)

    def step(self, number, connection, *, is_kept):
        run, choice = self.run, self.rng.random()
        if choice < 0.55 or not self.queue:
            self.queue.append(job := f"{number}-0")
            run.send(self.add.format(job), connection)
            self.truth[job] = "waiting" if is_kept else "lost_by_database"
        elif choice < 0.75:
            run.send(self.take, connection)
            self.truth[self.queue.pop(0)] = "received"
        elif choice < 0.8 and is_kept:
            run.send(self.remove.format(job := self.queue.pop()), connection)
            self.end(job, "removed")
        else:
            run.open(number, "n1" if connection == OLD else "n2")
            if choice < 0.87:
                run.send(self.take, number, delivered=False)
            else:
                run.tape.request(self.take, number)
            if 0.87 <= choice < 0.94:
                run.execute(self.take, number)
            run.tape.close(number)
            if choice < 0.94 and (job := self.queue.pop(0)) and is_kept:
                self.end(job, "lost_in_delivery")

    def end(self, job, result):
        if self.truth[job] != "received":
            self.truth[job] = result

    def account(self):
        reads = [self.read, "LRANGE busy 0 -1"]
        if self.kind == "stream":
            reads += ["XINFO GROUPS q", "XPENDING q g - + 99"]
        self.run.check()
        last = final_read({each: decode(self.run.execute(each, NEW)) for each in reads})
        activity = self.run.tape.recording(last=last).activity
        recovery = Recovery(self.run.recorded, activity)
        return ItemAccount(activity, recovery, Analyzer(RecordedCommands()))
