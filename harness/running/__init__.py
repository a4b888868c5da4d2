"""One run, in three steps: `resolution`, `building` and `execution`.

The modules next to these packages are the public interface for custom phases and listeners.

`phases` has the sequence: start, prepare, connect, drive, heal, final reads, compare the nodes,
audit, and search for crashes. A phase is a function of the shared `RunContext`. A phase that starts
something registers its cleanup with the context, and the runner executes the cleanup in reverse
order, however the run ends. No `stop` phase therefore has to know how far the run got.

Each line of the history, each phase and each message is emitted as an event (`events`). One
listener writes the history file and another the progress line. `harness.pipeline.run` accepts more
listeners, and a custom sequence of phases.
"""
