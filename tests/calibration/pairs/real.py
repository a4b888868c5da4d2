"""Pairs for the checks that need real servers in real time, or a user's program."""

import shlex
import sys
from pathlib import Path

from harness.plugins.applications.checking.drivers.client_cache import STALE_CACHE_VALUE
from harness.plugins.applications.workload import Application
from harness.plugins.fuzzers.differential import scratch_rounds, triage
from harness.plugins.fuzzers.differential.actions import Action, action
from harness.plugins.fuzzers.differential.rounds import RoundPlan
from tests.calibration.pairs.variant import fails
from tests.conftest import ROOT, require_server_binary
from tests.support.managed.service import Failover, managed_service
from tests.support.scripted_runs import fault

DURABLE = {"appendonly": "yes", "appendfsync": "always"}
RESTART = fault("kill", 1.5, 2, victim="primary")
LONG_S = 120  # a limit that no run reaches, because each ends on a condition


def program(variant, name):
    """Return the command that runs a function of programs.py."""
    file = str(Path(__file__).with_name("programs.py"))
    return shlex.join([sys.executable, "-S", file, name, "broken" if variant.broken else "correct"])


def application(variant, name, *faults, nodes=1, **fields):
    command = program(variant, name)
    return variant.run(*faults, application=command, nodes=nodes, time_limit_s=LONG_S, **fields)


def sample_driver(variant, file, argument, **fields):
    command = shlex.join([sys.executable, str(ROOT / "tests" / "drivers" / file), argument])
    return variant.run(driver=command, nodes=1, time_limit_s=2, **fields)


# --- An application's database


@fails("kept-writes")
def restart_without_persistence(variant):
    options = {} if variant.broken else DURABLE
    return application(variant, "count_until_restart", RESTART, options=options)


@fails("judged-keys")
def application_erases_the_evidence(variant):
    restart = fault("kill", 4, 4.1, victim="primary")  # leaves a busy disk time for SAVE
    binary = str(require_server_binary("redis-6.2"))  # its INFO does not count snapshots
    return application(variant, "flush_after_restart", restart, binary=binary)


@fails("error-replies")
def server_is_out_of_memory(variant):
    options = {"maxmemory": "1" if variant.broken else "1gb"}
    return application(variant, "write_many_keys", options=options)


@fails("replica-values", "linearizable")
def replica_invents_a_value(variant):
    # A replay on the same binary would repeat the wrong reply, and attribute it to the model.
    variant.break_method(Application, "confirm", lambda *_: None)
    binary = variant.break_command("GET", executes="DUMP")
    return application(variant, "read_from_replica", binary=binary, nodes=2)


# --- An application's client


@fails("stalled", "stuck", "resubscribed")
def client_ignores_a_restart(variant):
    # The kill can fall between a pop and its reply.
    fields = {"options": DURABLE, "may_lose": ("jobs",)}
    results = application(variant, "work_through_restart", RESTART, **fields)
    assert results.valid is True, "a client's failure is not the database's"
    failed = {name for name, check in results.claims.items() if check.valid is False}
    assert failed <= {"stalled", "stuck", "resubscribed"}
    return results


@fails("session-state", "lost-items", "sent-again", "duplicate-deliveries", "application")
def client_mishandles_lost_replies(variant):
    drops = fault("command", 0.1, LONG_S, action="drop-reply", key="lossy*", count=3, delay_ms=50)
    warnings = "sent-again", "duplicate-deliveries"
    return application(variant, "handle_lost_replies", drops, fail_on=warnings)


@fails("two-holders")
def restart_forgets_a_lock(variant):
    restart = fault("kill", 0.3, 0.4, victim="primary")
    fields = {"options": {} if variant.broken else DURABLE, "fail_on": ("two-holders",)}
    return application(variant, "lock_across_restart", restart, **fields)


@fails("connection-leak")
def client_leaks_connections(variant):
    errors = [
        fault("command", n / 2, n / 2 + 0.4, action="error", error="LOADING", count=1)
        for n in range(1, LONG_S)
    ]
    return application(variant, "replace_connections", *errors, fail_on=("connection-leak",))


@fails("stale-primary")
def client_ignores_a_failover(variant):
    isolation = fault("partition-primary", 1, LONG_S)
    return application(variant, "write_through_failover", isolation, target="sentinel", nodes=3)


# --- Client libraries


@fails("driver")
def library_repeats_commands(variant):
    return sample_driver(variant, "careless.py", "twice" if variant.broken else "once", rate=100)


@fails("fresh-cache")
def library_ignores_invalidations(variant):
    behavior = "ignores" if variant.broken else "heeds"
    results = sample_driver(variant, "caching.py", behavior, workload="cache")
    if variant.broken:
        assert list(results.claims["fresh-cache"].evidence["violations"]) == [STALE_CACHE_VALUE]
    return results


@fails("callers", "availability")
def library_never_reconnects(variant):
    results = variant.run(
        RESTART,
        driver=program(variant, "reconnecting_driver"),
        nodes=1,
        rate=20,
        time_limit_s=4,
        options=DURABLE,
        max_unavailable_s=5 if variant.broken else LONG_S,
    )
    if variant.broken:
        assert results.claims["callers"].evidence["stuck"] == list(range(10))
        assert results.application.result == "failed"
    return results


# --- Servers


@fails("replication", "persistence", "execution", "semantics")
def defective_commands(variant):
    script = b"redis.set_repl(redis.REPL_REPLICA) redis.call('SET','h:k','v')"
    unsaved = Action(((b"EVAL", script, b"0"),))
    unreplicated = action("debug populate 1 h:k")
    no_notifications = action("CONFIG SET notify-keyspace-events Kg")

    def batch(plan, now_ms):
        plan.left = 0
        # A mismatch of the replica ends a round before its AOF is compared, so it comes second.
        defects = [no_notifications, unreplicated] if plan._source.avoided else [unsaved]
        return [*defects * (variant.broken and plan._scratch), action("SADD h:set a")]

    variant.patch.setattr(RoundPlan, "batch", batch)
    variant.patch.setattr(scratch_rounds, "reply_round", lambda *_: [action("DECR h:number")])
    variant.patch.setattr(triage, "TRIALS", 2)
    binary = variant.break_command("DECR", executes="INCR")
    return variant.run(workload="differential", binary=binary, nodes=1, time_limit_s=0.5)


@fails("redundancy")
def provider_never_replaces_a_node(variant):
    failover = Failover(delay_s=0, replacement_s=3600 if variant.broken else 1)
    request = "aws elasticache test-failover --replication-group-id my-cache --node-group-id 0001"
    stubs = variant.folder / "service"
    with managed_service(stubs, "primary", failover) as service:
        return variant.run(
            workload="set",
            nodes=",".join(service.addresses),
            username="harness",
            password_command=f"cat {stubs}/token",
            tls=True,
            tls_ca=service.variables["SSL_CERT_FILE"],
            nemesis="provider",
            fault_commands={"provider": f"request={stubs}/{request}"},
            concurrency=2,
            rate=50,
            time_limit_s=3,
            rest_s=2,
            overtime_s=LONG_S,
            max_degraded_s=2 if variant.broken else LONG_S,
        )
