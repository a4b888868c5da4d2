"""A reference implementation of Amazon MemoryDB: a Redis engine on a transaction log.

The server, which imports little from `harness` beyond the `Host` protocol:

- `log/`: the transaction log, replicated over three availability zones (AZs).
- `entries.py`: the format of log entries.
- `node/`: a primary or replica of a shard. `targets.engine` implements its data commands.
- `snapshots/`: off-box snapshots. `snapshots/snapshotter.py` takes them, `snapshots/snapshot.py`
  encodes them, `snapshots/object_store.py` stores them, and `snapshots/recovery.py` selects one.
  `snapshots/schedule.py` decides when a snapshot is due.
  `snapshots/restores.py` has the log line that reports a recovery to the harness.
- `slots/`: slot ownership and migration between shards.
- `thresholds.py`: the sizes, counts and times that select another code path.
- `invariants.py`: the runtime checks of each process.
- `arguments.py`, `__main__.py`: the command line of one process.
- `processes.py`: assembles a process. Replace the engine or the log here.

The other modules connect the server to the harness:

- `target.py`: the target `MemoryDB`; start here.
- `configuration.py`: the values of `--option`.
- `logins.py`: the users of `--user` and `--acl-file`.
- `deployment.py`: which processes exist, and how each is started.
- `topology.py`: the primary and the slots of each shard.
- `split_brain.py`: the proof that two nodes serve as one shard's primary during start-up.
- `operator.py`: restarts, upgrades, planned failovers, slot migrations and membership changes.
- `audit/`: `audit/collector.py` reads the log, `audit/reconstruction.py` replays it,
  `audit/auditor.py` compares the result with nodes and snapshots, and `audit/differences.py`
  reports the keys that differ.
- `simulated/`: the observer of global invariants, and the legal actions of `buggify`.
- `bugs/`: the deliberate bugs of `--bug`.
"""
