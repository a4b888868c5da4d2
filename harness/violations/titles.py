"""Readable titles of checks, for the terminal and the reports.

A title states the property that a check tests, or names the quantity that it measures. Next to an
unknown result or a measurement, a statement would read as a finding, so a neutral topic replaces
it. Files, JSON, JUnit and baselines use the ids, which never change.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

# The checks of an application or a client library that can warn, and that --fail-on accepts.
CLIENT_TITLES: Final[Mapping[str, str]] = {
    "application": "Exit code of the application",
    "connection-leak": "Connections do not accumulate",
    "callers": "Time that callers waited for a reply",
    "duplicate-deliveries": "Items that were delivered twice",
    "lost-items": "Items that leave a queue reach a client",
    "resubscribed": "Subscriptions are renewed",
    "sent-again": "Retried writes",
    "session-state": "Reconnections preserve session state",
    "stale-primary": "Clients leave a replaced primary",
    "stalled": "Consumers resume after faults",
    "stuck": "Errors end when the database has recovered",
}
TITLES: Final[Mapping[str, str]] = {
    # Checks of workloads
    "aborts": "Transactions abort only on conflict",
    "retained": "Functions and consumer groups are retained",
    "acknowledged": "Acknowledged writes are linearizable",
    "consistency": "The claimed consistency model holds",
    "converged": "Reads at all nodes converge",
    "counter": "Counters match their increments",
    "deliveries": "Pending stream entries match their deliveries",
    "dialogues": "Multi-connection scenarios match a single server",
    "wakeups": "Waiting clients react to changes of their keys",
    "redirections": "Clients are redirected when roles or slots change",
    "durable": "Acknowledged commits are durable",
    "exclusive": "Locks are mutually exclusive",
    "execution": "Commands complete and signal their changes",
    "semantics": "Commands have the expected replies and effects",
    "persistence": "Saved data loads to the same state",
    "replication": "Replicas match the primary after each batch",
    "fencing": "Fencing tokens increase",
    "resource": "Updates under a lock are retained",
    "isolation": "Transaction isolation level",
    "kept": "Popped elements are retained for their consumers",
    "linearizable": "Operations are linearizable",
    "log": "Log records are retained and delivered in order",
    "loss": "Data loss",
    "messages": "Pub/Sub messages arrive once and in order",
    "node-values": "Nodes return only values that were written",
    "queue": "Queue elements are delivered once and in order",
    "replica-prefixes": "Reads at each node never go back in time",
    "seen-then-gone": "Values that were read and later lost",
    "served": "Blocked clients are served in order",
    "sessions": "Session guarantees",
    "set": "Sets retain their elements",
    "staleness": "Replica staleness",
    "transfers": "Balances match the transfers",
    "true-time": "Expiry is correct despite clock faults",
    "ttl": "Keys expire on time",
    "unlike-the-model": "Replies match the command model",
    # Checks of applications and drivers
    **CLIENT_TITLES,
    "driver": "Library calls take effect at most once",
    "error-replies": "Most writes are accepted",
    "fresh-cache": "Client-side caches return no stale values",
    "interrupted": "Interruptions of connections",
    "judged-keys": "Enough writes could be checked",
    "kept-writes": "Acknowledged writes are retained",
    "others": "Traffic from other clients",
    "replica-values": "Replicas return only values that were written",
    "time-to-recover": "Time to recover, as callers saw it",
    # Checks of any run
    "at-least-once": "Queue elements are delivered at least once",
    "availability": "Availability",
    "consumers": "Replicas have the primary's stream consumers",
    "copies": "Replicas converge",
    "coverage": "The run tested enough",
    "crashes": "No process crashes",
    "damage": "No undetected or unexplained data corruption",
    "demoted": "Replicas reject operations meant for the primary",
    "invariants": "Internal invariants hold",
    "log-audit": "The transaction log matches the history",
    "one-primary": "No split brain",
    "performance": "Throughput and latency",
    "promised": "The target's guarantees cover the faults",
    "recovers": "The system recovers after faults",
    "replies": "Replies are well-formed",
    "fails-over": "A primary that is down is replaced",
    "responsive": "No server hangs without a fault",
    "routes": "Nodes report the correct topology",
    "slots": "Each slot has one owner",
    "waited": "Writes confirmed by WAIT are retained",
}

# For each check whose title asserts a property, a neutral title that names only the topic. It is
# shown if the check has no verdict.
TOPICS: Final[Mapping[str, str]] = {
    "aborts": "Causes of transaction aborts",
    "retained": "Retention of functions and consumer groups",
    "acknowledged": "Linearizability of acknowledged writes",
    "consistency": "Claimed consistency model",
    "converged": "Convergence of reads at all nodes",
    "counter": "Counter values",
    "deliveries": "Owners of pending stream entries",
    "dialogues": "Multi-connection scenarios",
    "wakeups": "Blocked and watching clients",
    "redirections": "Redirection of clients",
    "durable": "Durability of acknowledged commits",
    "exclusive": "Mutual exclusion of locks",
    "execution": "Crashes and signals of generated commands",
    "semantics": "Results of generated commands",
    "persistence": "State after loading saved data",
    "replication": "State of replicas after each batch",
    "fencing": "Order of fencing tokens",
    "resource": "Updates under a lock",
    "kept": "Retention of popped elements",
    "linearizable": "Linearizability",
    "log": "Delivery of log records",
    "messages": "Delivery of Pub/Sub messages",
    "node-values": "Values that each node returned",
    "at-least-once": "At-least-once delivery",
    "queue": "Delivery of queue elements",
    "replica-prefixes": "Monotonic reads at each node",
    "served": "Order in which blocked clients are served",
    "set": "Retention of set elements",
    "transfers": "Balances and transfers",
    "true-time": "Expiry under clock faults",
    "ttl": "Expiry of keys",
    "unlike-the-model": "Replies compared with the command model",
    "driver": "Repeated effects of library calls",
    "error-replies": "Error replies",
    "fresh-cache": "Staleness of client-side caches",
    "judged-keys": "Share of keys that could be checked",
    "kept-writes": "Retention of acknowledged writes",
    "replica-values": "Values that replicas returned",
    "lost-items": "Lost items",
    "resubscribed": "Renewal of subscriptions",
    "session-state": "Session state after reconnections",
    "connection-leak": "Open connections",
    "stale-primary": "Writes to a replaced primary",
    "stalled": "Stalled consumers",
    "stuck": "Errors after recovery",
    "consumers": "Stream consumers on replicas",
    "copies": "Convergence of replicas",
    "coverage": "Test coverage",
    "crashes": "Process crashes",
    "damage": "Data corruption",
    "demoted": "Primary operations served by replicas",
    "invariants": "Internal invariants",
    "log-audit": "Audit of the transaction log",
    "one-primary": "Split brain",
    "promised": "Scope of the target's guarantees",
    "recovers": "Recovery after faults",
    "replies": "Form of replies",
    "fails-over": "Automatic failover",
    "responsive": "Hung servers",
    "routes": "Topology that nodes report",
    "slots": "Slot ownership",
    "waited": "Retention of writes confirmed by WAIT",
}


def title(check_id: str, decided: bool = True) -> str:
    """Return the title of a check.

    A plug-in's check, or a model of `harness check`, is titled by its id: `no-double-spend` becomes
    `No double spend`.

    Args:
        decided: Whether the check passed or failed. False if it is unknown or only a measurement.
    """
    if not decided and check_id in TOPICS:
        return TOPICS[check_id]
    words = check_id.replace("-", " ").replace("_", " ").strip()
    return TITLES.get(check_id) or words[:1].upper() + words[1:] or check_id
