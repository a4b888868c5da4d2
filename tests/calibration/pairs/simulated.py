"""Pairs that run in the simulator, on `memorydb` unless they name another target."""

import asyncio
from collections import defaultdict
from dataclasses import replace

from harness import Client, Database, Features, ProcessSpec
from harness.db import FailoverPolicy, FailoverTiming
from harness.environments.simulated import SimulatedEnvironment
from harness.history.record import Promise
from harness.running.context import RunContext
from harness.running.execution import record, starting
from targets.engine.python import PythonEngine
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.node.admission import AdmissionControl
from targets.memorydb_py.node.channels import PubSubChannels
from targets.memorydb_py.node.commands import cluster
from targets.memorydb_py.node.election import PrimaryElection
from targets.memorydb_py.target import MemoryDB
from targets.replicated.guarantees import PROMISE_BY_FAULT
from targets.replicated.redis_model.node import NOREPLICAS, Node
from targets.replicated.redis_model.target import RedisModel
from targets.servers.transactions import Transactions
from tests.calibration.pairs.variant import fails
from tests.extensions.injected_bugs import BUG_SCENARIOS, pending_entry
from tests.support.scripted_runs import AZS, NODES, fault, operation, partition

MODEL = "redis-model"
DURABLE = {"appendonly": "yes", "appendfsync": "always"}
TWO_SHARDS = {"nodes": 4, "options": {"shards": "2"}}
RESTART = fault("kill", 0.5, 0.7, victim="n1")
LOSSY_FAILOVER = partition("primary", 0.3, 1, "n1", NODES[1:]), fault("failover", 0.6, 1, to="n2")


def faulty_server(variant, name, workload, **fields):
    """Run a class of `tests/extensions/faulty_servers.py`."""
    target = f"tests.extensions.faulty_servers:Target{name}" if variant.broken else MODEL
    return variant.simulate(target=target, workload=workload, **fields)


def deliberate_bug(variant, name, *faults, **fields):
    """Run a bug of `harness list bugs`."""
    return variant.simulate(*faults, bug=name if variant.broken else None, **fields)


def injected_bug(variant, name, *more_operations):
    """Run a scenario of `tests/extensions/injected_bugs.py`."""
    bug = BUG_SCENARIOS[name]
    if variant.broken:
        bug.inject(variant.patch)
    return variant.simulate(
        *bug.faults,
        operations=[*bug.operations, *more_operations],
        workload=bug.workload,
        time_limit_s=bug.time_limit_s,
        concurrency=20,
    )


def break_replies(variant, name, alter):
    """Make the broken system's engine pass each reply to a command through `alter`."""

    def execute(original, engine, command, context):
        outcome = original(engine, command, context)
        if command[0].upper() == name:
            outcome.reply = alter(outcome.reply)
        return outcome

    variant.break_method(PythonEngine, "execute", execute)


def break_process(variant, name, action, after_s=1):
    """Call `action(host)` in a process of the broken system, some time after its start."""

    def start(original, env, spec):
        async def main(host):
            asyncio.get_running_loop().call_later(after_s, action, host)
            await spec.main(host)

        return original(env, replace(spec, main=main) if spec.name == name else spec)

    variant.break_method(SimulatedEnvironment, "start", start)


# --- Data types


@fails("set", "loss", "linearizable")
def discarded_elements(variant):
    return faulty_server(variant, "StoresNothing", "set")


@fails("counter")
def repeated_increments(variant):
    return faulty_server(variant, "ExecutesTwice", "counter")


@fails("log")
def repeated_log_records(variant):
    return faulty_server(variant, "ExecutesTwice", "log")


@fails("replies")
def truncated_values(variant):
    return faulty_server(variant, "CutsLongValues", "set", value_size=2000)


@fails("unlike-the-model")
def reply_of_another_type(variant):
    break_replies(variant, b"STRLEN", lambda length: [length])
    script = [
        operation(0, 0, "write", [0, [["SET", "h:{0}0", "a"], None]]),
        operation(0, 0, "read", [0, [["GET", "h:{0}0"], None]]),
        operation(0, 0, "read", [0, [["STRLEN", "h:{0}0"], None]]),
    ]
    return variant.simulate(
        target=MODEL, answers_as="redis-7.0", workload="commands", operations=script
    )


# --- Expiry and locks


@fails("ttl")
def keys_never_expire(variant):
    return faulty_server(variant, "ForgetsTimesToLive", "ttl", time_limit_s=4)


@fails("true-time")
def wrong_clock_on_the_primary(variant):
    jump = fault("clock-jump", 1, 2, victim="n1" if variant.broken else "n2", ms=1500)
    return variant.simulate(jump, target=MODEL, workload="ttl", time_limit_s=4)


@fails("exclusive")
def locks_expire_early(variant):
    return faulty_server(variant, "ExpiresEarly", "lock", time_limit_s=3)


@fails("fencing")
def tokens_lost_in_a_restart(variant):
    options = {} if variant.broken else DURABLE
    return variant.simulate(RESTART, target=MODEL, workload="lock", options=options, time_limit_s=3)


@fails("resource")
def resource_ignores_tokens(variant):
    options = {"resource": "unfenced" if variant.broken else "fenced"}
    return variant.simulate(target=MODEL, workload="lock", workload_options=options, time_limit_s=4)


# --- Transactions


@fails("transfers")
def repeated_transfers(variant):
    return faulty_server(variant, "ExecutesTwice", "bank")


@fails("isolation")
def transactions_read_a_stale_copy(variant):
    return faulty_server(variant, "AnswersFromACopy", "rw-register")


@fails("consistency", "durable")
def commits_lost_in_a_restart(variant):
    return variant.simulate(
        RESTART,
        target=MODEL,
        workload="list-append",
        consistency="serializable",
        options={} if variant.broken else DURABLE,
        max_recovery_s=3,
    )


@fails("aborts")
def any_write_aborts_every_transaction(variant):
    variant.break_method(Transactions, "touch", lambda touch, own, _: touch(own, [*own.watchers]))
    script = [
        operation(0.1, 0, "watched", [0, [["r", 0, None], ["w", 0, 1]]], how="held for 100 ms"),
        operation(0.15, 1, "txn", [0, [["w", 1, 2]]]),
        # A justified abort, so that the twin has an abort to check.
        operation(0.3, 0, "watched", [1, [["r", 0, None], ["w", 0, 1]]], how="held for 100 ms"),
        operation(0.35, 1, "txn", [1, [["w", 0, 2]]]),
    ]
    return variant.simulate(workload="rw-register", operations=script, timeout_s=2)


@fails("retained")
def functions_vanish_after_a_call(variant):
    lapses = iter([True])

    def execute(original, engine, command, context):
        if command[0] == b"FCALL" and engine.keys and next(lapses, False):
            original(engine, (b"FUNCTION", b"FLUSH"), context)
        return original(engine, command, context)

    variant.break_method(PythonEngine, "execute", execute)
    calls = [operation(n / 5, 0, "script", [0, [["w", 0, n]]], how="FCALL") for n in (1, 2)]
    return variant.simulate(workload="rw-register", operations=calls)


# --- Queues, streams and messages


@fails("queue")
def reordered_elements(variant):
    return faulty_server(variant, "ReordersQueues", "queue", rate=200)


class BrokerClient(Client):
    """Keeps the queues in memory, and delivers every element twice."""

    def push(self, key, element):
        self.queues[key] += [element, element]

    async def invoke(self, op, /):
        await asyncio.sleep(0.001)
        key, element = op.value
        if op.f == "push":
            self.push(key, element)
            return op.completed("ok")
        queue = self.queues[key]
        return op.completed("ok", value=[key, queue.pop(0) if queue else None])


class Broker(Database):
    clients = {"queue": BrokerClient}
    features = Features(promises=frozenset({"at-least-once-queue"}))

    def process(self, node):
        async def idle(host):
            await asyncio.sleep(1000)

        return ProcessSpec(name=node, node=node, main=idle)

    async def ready(self, node):
        return True


@fails("at-least-once")
def discarded_messages(variant):
    variant.patch.setattr(BrokerClient, "queues", defaultdict(list), raising=False)
    variant.break_method(BrokerClient, "push", lambda push, own, k, n: n % 10 and push(own, k, n))
    return variant.simulate(target=f"{__name__}:Broker", workload="queue", max_recovery_s=2)


@fails("served")
def last_blocked_client_is_served_first(variant):
    # The twin shows the order only if both clients are served.
    return injected_bug(variant, "last first", operation(0.26, 3, "push", [0, 2], how="RPUSH"))


@fails("kept")
def disconnected_clients_are_served(variant):
    return injected_bug(variant, "served after they left")


@fails("deliveries")
def delivery_counts_are_too_high(variant):
    break_replies(variant, b"XPENDING", lambda rows: [[*row[:3], row[3] + 5] for row in rows])
    return variant.simulate(workload="stream", rate=200)


@fails("messages")
def messages_are_delivered_twice(variant):
    variant.break_method(PubSubChannels, "deliver", lambda send, own, all: send(own, [*all, *all]))
    return variant.simulate(workload="messages")


# --- Replication


@fails("dialogues")
def replicas_forget_ttls(variant):
    return injected_bug(variant, "replicas forget")


@fails("log-audit")
def acknowledgements_are_not_logged(variant):
    return injected_bug(variant, "XACK not logged")


@fails("copies", "converged")
def replicas_skip_writes(variant):
    return faulty_server(variant, "DivergesAReplica", "replica-reads")


@fails("node-values")
def repeated_appends(variant):
    return faulty_server(variant, "ExecutesTwice", "replica-reads")


@fails("replica-prefixes", "sessions", "seen-then-gone")
def lists_lost_in_a_restart(variant):
    variant.patch.setattr(RedisModel, "promises", frozenset({"replica-prefixes"}))
    options = {} if variant.broken else DURABLE
    return variant.simulate(RESTART, target=MODEL, workload="replica-reads", options=options)


@fails("consumers")
def replicas_invent_a_consumer(variant):
    def apply(original, engine, effects):
        groups = [each[2:4] for each in effects if tuple(each[:2]) == (b"XGROUP", b"CREATE")]
        invented = [(b"XGROUP", b"CREATECONSUMER", *each, b"invented") for each in groups]
        return original(engine, [*effects, *invented])

    variant.break_method(PythonEngine, "apply", apply)
    return variant.simulate(workload="stream", operations=pending_entry("ack", 1))


@fails("waited")
def wait_counts_disconnected_replicas(variant):
    script = [operation(0.1, 0, "write", [0, 1]), operation(0.4, 0, "write", [0, 3])]
    return deliberate_bug(
        variant,
        "wait-counts-what-was-sent",
        *LOSSY_FAILOVER,
        target=MODEL,
        workload="wait",
        operations=[*script, operation(0.8, 1, "read", [0, None])],
    )


@fails("acknowledged")
def write_concern_counts_disconnected_replicas(variant):
    return deliberate_bug(
        variant,
        "wait-counts-what-was-sent",
        *LOSSY_FAILOVER,
        target=MODEL,
        workload="counter",
        write_concern="wait=2",
        time_limit_s=3,
    )


# --- Roles and slots


@fails("one-primary")
def primary_outlives_its_lease(variant):
    isolation = partition("log", 0.4, 2, "primary", AZS)
    return deliberate_bug(variant, "lease-not-checked", isolation, workload="set", time_limit_s=3)


@fails("demoted")
def replicas_serve_every_read(variant):
    def routing_error(original, admission, session, command, spec):
        return original(admission, session, command, spec) if spec.write else None

    variant.break_method(AdmissionControl, "routing_error", routing_error)
    reads = [operation(at_s, n, "read", [0, None]) for at_s in (0.2, 1.3, 1.4) for n in range(9)]
    script = [operation(0.1, 9, "write", [0, 1]), *reads]
    return variant.simulate(fault("failover", 0.3, 1), operations=script, keys=0)


@fails("slots")
def migrated_keys_are_kept(variant):
    migration = fault("move-slots", 0.8, 0.82, slot=0, count=4000, to=0, aimed=True)
    return deliberate_bug(variant, "moved-keys-kept", migration, workload="set", **TWO_SHARDS)


@fails("routes")
def every_node_reports_itself_as_primary(variant):
    variant.break_method(cluster, "leader_of", lambda _, node, shard: node.host.name)
    return variant.simulate(workload="set")


# --- Health


@fails("crashes")
def failed_assertion(variant):
    def crash(host):
        raise AssertionError("the offset decreased")

    break_process(variant, "n2", crash, after_s=2)
    return variant.simulate(target=MODEL, workload="set")


@fails("invariants")
def broken_invariant(variant):
    def violate(host):
        raise InvariantViolation("the commit index decreased")

    break_process(variant, "az1", violate)
    return variant.simulate(workload="set")


@fails("global-invariants")
def commit_precedes_the_sync_of_a_new_file(variant):
    return deliberate_bug(variant, "directory-not-synced", options={"snapshots": "5"})


@fails("damage")
def corruption_without_a_disk_fault(variant):
    break_process(variant, "az1", lambda host: host.log(MemoryDB.damage[0]))
    return variant.simulate(workload="set")


@fails("responsive")
def primary_hangs(variant):
    def begin_time(run, original=RunContext.begin_time):
        original(run)
        run.stalls.start()  # the check needs the stall meter, which simulations omit

    def hang(host):
        asyncio.get_running_loop().call_later(8, setattr, Node, "handle", Node.handle)
        variant.patch.setattr(Node, "handle", lambda node, session, commands: commands.clear())

    variant.patch.setattr(RunContext, "begin_time", begin_time)
    break_process(variant, "n1", hang, after_s=3)
    load = {"workload": "set", "time_limit_s": 12, "rate": 20, "timeout_s": 1}
    return variant.simulate(target=MODEL, max_recovery_s=6, **load)


@fails("fails-over")
def replicas_never_campaign(variant):
    # Simulations omit the check only because its polling would change their traces.
    for module in record, starting:
        variant.patch.setattr(module, "watches_failovers", lambda _: True)
    policy = FailoverPolicy(timing=FailoverTiming(expected_ms=2000, retry_ms=2000), monitors=NODES)
    variant.patch.setattr(MemoryDB, "failover_policy", lambda *_: policy)
    variant.break_method(
        PrimaryElection, "may_campaign", lambda may, own: may(own) and not own.leader
    )
    crash = fault("kill", 1, 19, victim="primary")
    return variant.simulate(crash, workload="set", time_limit_s=20, rate=10, max_recovery_s=5)


@fails("recovers", "availability")
def read_only_after_a_failover(variant):
    variant.break_method(
        Node, "denied", lambda denied, node: NOREPLICAS if node.host.name == "n2" else denied(node)
    )
    return variant.simulate(
        fault("failover", 0.5, 0.7, to="n2"),
        target=MODEL,
        workload="set",
        time_limit_s=3,
        write_concern="wait=2",
        max_recovery_s=3,
        max_unavailable_s=2,
    )


@fails("performance")
def slow_disk(variant):
    disk = fault("slow-disk", 0.1, 1.4, fsync_ms=80 if variant.broken else 2)
    return variant.simulate(disk, target=MODEL, workload="set", options=DURABLE, max_p99_s=0.05)


@fails("coverage")
def writes_are_refused(variant):
    options = {"min-replicas-to-write": "3" if variant.broken else "2"}
    return variant.simulate(target=MODEL, workload="set", options=options)


@fails("promised")
def loss_under_a_fault_without_guarantees(variant):
    variant.patch.setitem(PROMISE_BY_FAULT, "kill", Promise("data may be lost", binds=False))
    options = {} if variant.broken else DURABLE
    return variant.simulate(RESTART, target=MODEL, workload="set", options=options)
