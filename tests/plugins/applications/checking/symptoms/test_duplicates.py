"""`duplicate-deliveries` counts the repeated jobs however a queue pops them, or says it cannot."""

import io
import random
from collections import Counter

import pytest

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.activity import accounts
from harness.plugins.applications.recording.monitor import Monitor
from harness.redis.resp import encode
from tests.plugins.applications.checking.symptoms.scenario import OK, Scenario, outcome
from tests.support.exploration import seeds

FIELDS = [b"a", b"b"]


class Primaries:
    """A run with a connection to each of two primaries, whose scripts MONITOR shows."""

    def __init__(self, folder):
        self.run, self.time = Scenario(folder), 1.0
        self._connections = {node: self.run.connect(0, node) for node in ("n1", "n2")}
        self._monitors = dict.fromkeys(self._connections, "\r\n")
        for connection in self._connections.values():
            self.run.frame(0, frames.PORT, connection, b"7")

    def send(self, node, command, reply, *trace):
        self.time += 0.01
        self.run.call(self.time, self._connections[node], command, encode(reply))
        for source, line in [("127.0.0.1:7", command), *(("lua", each) for each in trace)]:
            words = " ".join(f'"{word}"' for word in line.split())
            self._monitors[node] += f"+{self.time + 0.0005:.6f} [0 {source}] {words}\r\n"

    def transaction(self, node, *commands):
        for command in "MULTI", *commands:
            self.time += 0.01
            reply = OK if command == "MULTI" else b"+QUEUED\r\n"
            self.run.call(self.time, self._connections[node], command, reply)
        self.send(node, "EXEC", [1] * len(commands))

    def partition(self):
        self.run.fault("partition-primary", self.time, self.time + 5)

    def verdict(self, *, is_traced=True):
        end = '+50.000000 [0 127.0.0.1:8] "PING"\r\n'
        if is_traced:
            self.run.monitor = lambda: Monitor(
                {node: io.BytesIO((each + end).encode()) for node, each in self._monitors.items()},
                0,
            )
        return self.run.verdicts(20)["duplicate-deliveries"]


def script(reply, *trace, name="take"):
    return (f"EVALSHA {name} 1 q", reply, *trace)


def each_of(jobs, template):
    return [template.replace("#", job.decode()) for job in jobs]


def entries(jobs):
    return [[b"q", [[job, FIELDS] for job in jobs]]] if jobs else None


def like_bullmq(jobs, *pops):
    """The job's fields, which precede its id in the reply, equal the ids of other jobs."""
    fields = [b"priority", b"3", b"attempts", b"1"]
    reply = [fields, jobs[0], 0, 0] if jobs else [0, 0, 0, 0]
    return [script(reply, *pops, *each_of(jobs, "HGETALL job:#"))]


def one(jobs):
    return jobs[0] if jobs else None


PUSH, SCHEDULE, APPEND = "RPUSH q #", "ZADD q 1 #", "XADD q * a b"
READ_GROUP = "XREADGROUP GROUP g c STREAMS q >"
DUE = "ZRANGEBYSCORE q 0 5"
# How a job is added, the largest batch, and the commands with which a worker takes a batch.
QUEUES = {
    "pop": (PUSH, 1, lambda jobs: [("LPOP q", one(jobs))]),
    "blocking move": (
        PUSH,
        1,
        lambda jobs: [
            ("BLMOVE q busy LEFT LEFT 1", one(jobs)),
            *((each, 1) for each in each_of(jobs, "LREM busy 1 #")),
        ],
    ),
    "read and pop": (PUSH, 1, lambda jobs: [("LINDEX q 0", one(jobs)), ("LPOP q", one(jobs))]),
    "read and trim": (PUSH, 3, lambda jobs: [("LRANGE q 0 2", jobs), ("LTRIM q 3 -1", b"OK")]),
    "read and remove": (
        SCHEDULE,
        3,
        lambda jobs: [(DUE, jobs), *((each, 1) for each in each_of(jobs, "ZREM q #"))],
    ),
    "group": (APPEND, 3, lambda jobs: [(READ_GROUP, entries(jobs))]),
    "script": (PUSH, 1, lambda jobs: [script(one(jobs) or b"empty", "LPOP q")]),
    "script with fields": (PUSH, 1, lambda jobs: like_bullmq(jobs, "RPOPLPUSH q busy")),
    "script with priorities": (
        SCHEDULE,
        1,
        lambda jobs: like_bullmq(
            jobs, "RPOPLPUSH w busy", "ZPOPMIN q", *each_of(jobs, "LPUSH busy #")
        ),
    ),
    "script with a flag": (PUSH, 1, lambda jobs: [script([b"1", *jobs], "LPOP q")]),
    "script with a loop": (PUSH, 3, lambda jobs: [script(jobs, *["LPOP q"] * 3)]),
    "script with a lease": (
        SCHEDULE,
        3,
        lambda jobs: [
            script(jobs, DUE, *each_of(jobs, "ZREM q #"), *each_of(jobs, "ZADD leases 9 #"))
        ],
    ),
    "script with a range": (PUSH, 3, lambda jobs: [script(jobs, "LRANGE q 0 2", "LTRIM q 3 -1")]),
    "script that promotes": (
        "ZADD delayed 1 #",
        1,
        lambda jobs: like_bullmq(
            jobs,
            "ZRANGEBYSCORE delayed 0 5",
            *each_of(jobs, "ZREM delayed #"),
            *each_of(jobs, "LPUSH q #"),
            "RPOPLPUSH q busy",
        ),
    ),
    "script that returns data": (
        PUSH,
        1,
        lambda jobs: [script(b"data" if jobs else None, "LPOP q", *each_of(jobs, "GET job:#"))],
    ),
    "script with a group": (APPEND, 3, lambda jobs: [script(entries(jobs), READ_GROUP)]),
}


@pytest.mark.parametrize("kind", QUEUES)
@pytest.mark.parametrize("seed", seeds(1, 100))
def test_the_count_equals_the_repeated_jobs_of_two_primaries(tmp_path, kind, seed):
    rng, world = random.Random(f"{kind} {seed}"), Primaries(tmp_path)
    add, batch, take = QUEUES[kind]
    names = ["job-%d"] if kind == "script that returns data" else ["job-%d", "%d"]
    name = "%d-0" if add == APPEND else rng.choice(names)
    queues, runs, added = {"n1": []}, Counter(), 0

    def produce(node):
        nonlocal added
        added += 1
        queues[node].append(job := (name % added).encode())
        world.send(node, add.replace("#", job.decode()), job if add == APPEND else 1)

    def work(node):
        jobs, queues[node] = queues[node][:batch], queues[node][batch:]
        runs.update(jobs)
        return [(node, *each) for each in take(jobs)]

    for _ in range(rng.randrange(15, 25)):
        produce("n1")
    for _ in range(rng.randrange(4)):
        for command in work("n1"):
            world.send(*command)
    world.partition()
    queues["n2"] = list(queues["n1"])
    # One process moves to the new primary, or several processes use both primaries at once.
    nodes = rng.choices(["n1", "n2"], k=30)
    if rng.random() < 0.5:
        nodes.sort()
    in_progress = {"n1": [], "n2": []}
    for node in nodes + ["n2"] * 20:
        if not in_progress[node]:
            if rng.random() < 0.2:
                produce(node)
            in_progress[node] = work(node)
        world.send(*in_progress[node].pop(0))
    for command in in_progress["n1"] + in_progress["n2"]:
        world.send(*command)
    verdict, repeated = world.verdict(), runs.total() - len(runs)
    assert (verdict.evidence["duplicates"], outcome(verdict)) == (repeated, "possible")
    assert "uncounted" not in verdict.evidence


def backlog(folder, jobs="1 2"):
    world = Primaries(folder)
    world.send("n1", f"RPUSH q {jobs}", 2)
    world.partition()
    return world


@pytest.mark.parametrize(("node", "duplicates"), [("n2", 1), ("n1", 0)])
def test_a_job_that_a_new_primary_requeues_is_repeated_but_a_retry_is_not(
    tmp_path, node, duplicates
):
    world = backlog(tmp_path, "7")
    world.send("n1", *script(b"7", "RPOPLPUSH q busy"))
    world.send(node, *script(1, "LREM busy 1 7", "RPUSH q 7", name="requeue"))
    world.send(node, *script(b"7", "RPOPLPUSH q busy"))
    assert world.verdict().evidence["duplicates"] == duplicates


@pytest.mark.parametrize(("node", "duplicates"), [("n2", 1), ("n1", 0)])
@pytest.mark.parametrize("again", ["{tag:job-7}", "{tag:job-7,redelivered:true}"])
def test_a_worker_may_requeue_its_unacknowledged_job(tmp_path, again, node, duplicates):
    world = backlog(tmp_path, "{tag:job-7}")
    world.send("n1", "BRPOP q 1", [b"q", b"{tag:job-7}"])
    world.send("n1", "ZADD unacked 1 job-7", 1)
    world.transaction(node, "ZREM unacked job-7", f"RPUSH q {again}")
    world.send(node, "BRPOP q 1", [b"q", again.encode()])
    assert world.verdict().evidence["duplicates"] == duplicates


def test_a_script_that_lists_the_jobs_that_it_requeues_delivers_none(tmp_path):
    world = backlog(tmp_path, "7")
    world.send("n1", *script(b"7", "RPOPLPUSH q busy"))
    for node in "n1", "n2":
        trace = "LRANGE busy 0 -1", "LREM busy 1 7", "RPUSH q 7"
        world.send(node, *script([b"7"], *trace, name="requeue"))
    assert world.verdict().evidence["duplicates"] == 0


@pytest.mark.parametrize(("node", "duplicates"), [("n2", 1), ("n1", 0)])
def test_a_job_may_be_requeued_without_its_priority(tmp_path, node, duplicates):
    world = Primaries(tmp_path)
    world.send("n1", "ZADD urgent 1 7", 1)
    world.send("n1", *script(b"7", "RPOPLPUSH q busy", "ZPOPMIN urgent", "LPUSH busy 7"))
    world.partition()
    world.send(node, *script(1, "LREM busy 1 7", "RPUSH q 7", name="requeue"))
    world.send(node, *script(b"7", "RPOPLPUSH q busy"))
    assert world.verdict().evidence["duplicates"] == duplicates


def test_a_job_is_repeated_in_the_queue_to_which_it_was_moved(tmp_path):
    world = backlog(tmp_path, "7")
    world.send("n1", "LMOVE q ready LEFT LEFT", b"7")
    for node in "n1", "n2":
        world.send(node, "LPOP ready", b"7")
    assert world.verdict().evidence["duplicates"] == 1


def test_an_entry_that_a_script_added_is_repeated(tmp_path):
    world = backlog(tmp_path)
    world.send("n1", *script(1, "XADD s * a b"))
    for node in "n1", "n2":
        world.send(node, "XREADGROUP GROUP g c STREAMS s >", [[b"s", [[b"1-0", FIELDS]]]])
    assert world.verdict().evidence["duplicates"] == 1


def test_a_member_that_both_primaries_accepted_is_not_repeated(tmp_path):
    world = backlog(tmp_path)
    for command, reply in ("ZADD z NX 1 job", 1), ("BZPOPMIN z 1", [b"z", b"job", b"1"]):
        for node in "n1", "n2":
            world.send(node, command, reply)
    assert outcome(world.verdict()) == "passed"


def test_an_untraced_call_counts_if_other_calls_of_its_script_were_traced(tmp_path):
    world = backlog(tmp_path)
    world.send("n1", *script([b"data", b"1"], "LPOP q"))
    world.run.call(3, world.run.connect(3, "n3"), "EVALSHA take 1 q", encode([b"data", b"1"]))
    assert world.verdict().evidence["duplicates"] == 1


@pytest.mark.parametrize(
    ("command", "is_traced", "why"),
    [
        (script(b"{job:1}", "LPOP q"), True, "without returning them"),
        (script(1, "LPOP q"), True, "without returning them"),
        (script(b"[1,2]", "LRANGE q 0 -1", "DEL q"), True, "without returning them"),
        (script(b"1", "LPOP q"), False, "were not observed"),
        (("LPOP other", b"job"), True, "additions were not recorded"),
        (("SPOP jobs", b"job"), True, "with SPOP"),
        (("SPOP jobs 2", [b"job"]), True, "with SPOP"),
        (script(b"job", "SPOP jobs"), True, "with SPOP"),
    ],
)
def test_the_check_says_why_it_cannot_count(tmp_path, command, is_traced, why):
    world = backlog(tmp_path)
    for node in "n1", "n2":
        world.send(node, *command)
    verdict = world.verdict(is_traced=is_traced)
    assert outcome(verdict) == "unknown"
    assert "cannot count" in verdict.why
    assert why in verdict.why


@pytest.mark.parametrize(
    "command",
    [
        script(None, "LPOP q"),  # the script consumes the item itself
        script(b"empty", "LPOP other"),
        script(b"1", "GET k"),
        script(None, "SPOP jobs"),
        ("SPOP jobs", None),
    ],
)
def test_a_script_that_delivers_no_item_hides_no_duplicate(tmp_path, command):
    world = backlog(tmp_path)
    world.send("n1", "LPOP q", b"1")
    for node in "n1", "n2":
        world.send(node, *command)
    assert outcome(world.verdict()) == "passed"


def test_unidentified_items_before_all_faults_hide_no_duplicate(tmp_path):
    world = Primaries(tmp_path)
    world.send("n1", "RPUSH q 1", 1)
    world.send("n1", *script(b"{job:1}", "LPOP q"))
    world.run.fault("reset", 9)
    assert outcome(world.verdict()) == "passed"


def test_a_partial_count_is_a_lower_bound(tmp_path):
    world = backlog(tmp_path)
    for node in "n1", "n2":
        world.send(node, "LPOP q", b"1")
        world.send(node, "LPOP other", b"job")
    verdict = world.verdict()
    assert outcome(verdict) == "possible"
    assert "at least 1 duplicate from q" in verdict.why


@pytest.mark.parametrize(("is_repeated", "expected"), [(True, "unknown"), (False, "passed")])
@pytest.mark.parametrize("kind", ["pop", "script", "group"])
def test_a_forgotten_item_may_be_a_duplicate(tmp_path, monkeypatch, kind, is_repeated, expected):
    monkeypatch.setattr(accounts, "SWEEP_COMMANDS", 4)
    world, (add, _, take) = Primaries(tmp_path), QUEUES[kind]
    world.partition()
    for job in (b"%d-0" % number for number in range(1, 12)):
        world.send("n1", add.replace("#", job.decode()), job if add == APPEND else 1)
        world.send("n1", *take([job])[0])
    if is_repeated:
        world.send("n2", *take([b"1-0"])[0])
    assert outcome(world.verdict()) == expected


@pytest.mark.parametrize("reply", [1, [1, 0], 0, None])
@pytest.mark.parametrize(
    ("trace", "expected", "duplicates"),
    [(["RPOPLPUSH q mine"], "unknown", 0), (["RPOP q", "LPUSH mine job-b"], "possible", 1)],
)
def test_a_worker_may_read_the_item_that_its_script_stored(
    tmp_path, trace, expected, duplicates, reply
):
    world = backlog(tmp_path, "job-a job-b")
    for node in "n1", "n2":
        world.send(node, *script(reply, *trace))
        world.send(node, "LINDEX mine 0", b"job-b")
        world.send(node, "DEL mine", 1)
    verdict = world.verdict()
    assert (outcome(verdict), verdict.evidence["duplicates"]) == (expected, duplicates)
    assert "without returning them" in verdict.why


def test_a_failover_may_restore_the_item_that_a_script_stored(tmp_path):
    world = Primaries(tmp_path)
    world.send("n1", "RPUSH q job-a", 1)
    world.send("n1", *script(1, "RPOPLPUSH q mine"))
    world.time += 5
    world.partition()
    world.send("n2", *script(1, "RPOPLPUSH q mine"))
    assert outcome(world.verdict()) == "unknown"


@pytest.mark.parametrize("reply", [None, 0, [0, 0, 0, 0]])
def test_a_script_that_finds_a_job_lost_hides_no_duplicate(tmp_path, reply):
    world = backlog(tmp_path, "job-a")
    world.send("n2", *script(reply, "RPOPLPUSH q busy"))
    assert outcome(world.verdict()) == "passed"


def test_an_empty_reply_of_a_script_that_returns_its_items_hides_no_duplicate(tmp_path):
    world = backlog(tmp_path, "job-a job-b")
    world.send("n1", *script(None, "RPOPLPUSH q busy"))
    world.send("n1", *script(b"job-b", "RPOPLPUSH q busy"))
    assert outcome(world.verdict()) == "passed"


def test_a_script_that_forwards_an_item_to_a_queue_hides_no_duplicate(tmp_path):
    world = backlog(tmp_path, "job-a")
    world.send("n1", "LPOP ready", None)
    world.send("n1", *script(1, "LPOP q", "RPUSH ready job-a"))
    world.send("n1", "LPOP ready", b"job-a")
    assert outcome(world.verdict()) == "passed"
