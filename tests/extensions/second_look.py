"""A custom phase that makes the verdict unknown if the nodes have different numbers of keys."""

from harness.history.events import Doubt
from harness.running.context import RunContext
from harness.running.healing import heal
from harness.running.phases import after


async def count_keys(run: RunContext) -> None:
    run.begin("count-keys", "counting keys")
    counts = {}
    for node in run.env.nodes:
        connection = run.target.open_to(node, run.env.client_hosts[0], readonly=True)
        try:
            await connection.open()
            counts[node] = await connection.call("DBSIZE")
        finally:
            await connection.close()
    if len(set(counts.values())) > 1:
        run.note(Doubt(what=f"numbers of keys differ: {counts}"))


PHASES = after(heal, count_keys)
