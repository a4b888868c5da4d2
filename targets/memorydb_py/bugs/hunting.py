"""How `harness selftest` hunts the bugs of the reference."""

from __future__ import annotations

from harness.targets import Hunting, Pace, Trial

TWO, THREE = {"shards": "2"}, {"shards": "3"}

HUNTING = Hunting(
    # Reads of registers show most, and reads of several at once show what those of one can't.
    workloads=("register", "list-append", "rw-register", "set", "queue", "lock", "replica-reads",
               "counter", "ttl", "wait", "keyspace"),
    trials=(
        Trial(nemesis="cut-and-kill"),
        Trial(nemesis="move-slots", nodes=4, options=TWO),
        # A primary loses its place while clients use it.
        Trial(nemesis="partition-log"),
        Trial(nemesis="partition-acks"),
        Trial(nemesis="slow,partition-one-way"),
        Trial(nemesis="clock-jump,partition-log"),
        Trial(nemesis="pause-and-kill"),
        Trial(nemesis="pause"),
        Trial(nemesis="ambush,failover"),
        # A replica falls behind.
        Trial(nemesis="partition-one"),
        Trial(nemesis="restart"),
        Trial(nemesis="damage-snapshot"),
        # The log gets another leader, which may lack something.
        Trial(nemesis="split-and-kill"),
        Trial(nemesis="slow-disk,power-all"),
        Trial(nemesis="partition-azs,power-all"),
        # A move of slots is disturbed.
        Trial(nemesis="move-and-kill", nodes=4, options=TWO),
        Trial(nemesis="slow-disk,move-and-kill", nodes=4, options=TWO),
        Trial(nemesis="move-slots,membership", nodes=6, options=THREE),
        Trial(nemesis="move-slots,partition-log", nodes=4, options=TWO),
        Trial(nemesis="ambush,move-slots", nodes=4, options=TWO),
    ),
    first=2,
    options={"lease-ms": "500", "backoff-ms": "800", "snapshots": "60"},
    pace=Pace(interval_s=0.65, options={"lease-ms": "200", "backoff-ms": "350"}),
    # Not `max-record-bytes`: the model behind `commands` does not know who is refused for it.
    domains={
        "lease-ms": ("100",),
        "backoff-ms": ("1000",),
        "drift-percent": ("10",),
        "max-waiting": ("3", "20"),
        "client-output-buffer-limit": ("normal 200kb 0 0", "normal 1mb 10kb 1"),
        "engine-version": ("1", "2"),
        "snapshots": ("0", "15", "400"),
        "shards": ("2", "3"),
    },
)  # fmt: skip
