"""Sample waiters and results of the blocking scenarios."""

from harness.plugins.fuzzers.blocking.records import Value, Waiter, WaiterResult

LIST = {"0@a": Value("list", ("e",))}
POP, WATCH = Waiter("BLPOP @a 0"), Waiter("WATCH @a")
EXECUTED, ABORTED = WaiterResult([[]]), WaiterResult([None])
