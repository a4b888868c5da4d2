"""Checks the recorded commands of an application against a model of the server.

The entry point is `analysis.Analyzer`. It analyzes a history once, and the checks share the result.
`harness.plugins.applications.workload` creates the analyzer and registers the checks.

Read these modules first, in this order:

1. `operations`: the recorded operations, in the form that the checks use.
2. `analysis`: prepares the operations, runs the diagnosis and collects its results.
3. `diagnosis`: finds the lost writes and the wrong replies, using the next three modules.
4. `lineage`: the tree of primaries, in which the writes on abandoned branches are lost.
5. `write_fates`: decides the fate of each acknowledged write.
6. `replay`: executes the operations in the model, and compares the replies.
7. `kept_writes` and `linearizable_replies`: turn the analysis into the two main verdicts.

The other modules, by purpose:

Executing commands in the model:
    `model`: the interface that a server model must provide.
    `execution`: executes and undoes single operations.
    `blocking`: narrows a blocking command on several keys to the key that served it.
    `unnamed_keys`: tracks whether keys may exist that no operation has named.

Finding an order that explains the replies:
    `streaming`: verifies most keys of a large recording in one pass, before the analysis.
    `branches`: distributes the operations over the branches of the lineage, and replays each.
    `replay_state`: the keyspace and the operations in flight during a replay.
    `measured_order`: orders writes by their positions (replication offsets).
    `lookahead`: explains a reply by first executing other operations in flight.
    `preconditions`: tests whether a write would get its reply, without executing it.
    `reordering`: explains a reply by reordering the most recent operations.
    `search`: the linearizability search for the replies that a replay could not explain.
    `pipelines`: enforces the order of pipelined commands in that search.
    `budget`: limits the work spent on alternative orders and cuts.

Deciding which writes were lost:
    `write_account`: gives each acknowledged write exactly one fate.
    `cuts`: infers from later replies which writes survived, where no position shows it.
    `empty_restarts`: decides whether a node that restarted empty has lost data.
    `change_evidence`: decides whether a lost write had changed data.
    `loss_effects`: finds the losses that matter, and their effect on each key.
    `witnesses`: checks the evidence that excuses a missing write against the later reads.
    `evictions` (package): explains missing keys by the evictions that the servers counted.

Applying the user's limits on data loss:
    `loss_policy`: which writes the options allow to be lost.
    `loss_window`: measures the loss windows for `--max-loss`.
    `tolerated_losses`: separates the tolerated losses from the violations.

Measuring how much was checked:
    `write_coverage`: finds the writes that the model could not check.
    `invisible_writes`: identifies the writes whose effect no read shows.
    `coverage_check`: the check `judged-keys`.

Reporting:
    `expectations`: computes the reply that the model expected in place of a wrong reply.
    `loss_summary`: groups the lost writes by primary, key pattern and effect.
    `formatting`: formats commands, keys and replies for messages.
    `confirmation_results`: adds the results of replays on a fault-free server to the verdicts.

Further checks and measurements:
    `replicas`: the check `replica-values`.
    `error_replies`: the check `error-replies`.
    `attempts`: the application's attempts to write, from which outages are measured.
    `connections`: interrupted connections, and writes that may have been retried.
    `symptoms` (package): the client-side checks, such as `stalled` and `stuck`.

In `evictions`, `finder` finds the keys that vanished, and `settlement` charges each to an eviction
in `periods`. `key_histories` bounds when a key vanished, and `unobserved` finds the intervals in
which no reply would have shown an eviction.

In `symptoms`, begin with `base` (symptoms to verdicts) and `recovery` (when the database worked).
The checks are in `stalled`, `items`, `stuck`, `stale_primary`, `resubscribed`, `continuity`,
`two_holders` and `time_to_recover`. `item_account` gives each queued item one outcome.
"""
