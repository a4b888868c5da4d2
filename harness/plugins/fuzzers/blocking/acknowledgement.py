"""Executes an `Acknowledgement`: several clients block in WAIT and WAITAOF at the same time.

A paused replica stops applying the replication stream. If it resumes while the clients wait, one
acknowledgement concerns all of them. If it stays paused, its offset proves which writes it lacks.
"""

from typing import Final

from harness.plugins.fuzzers.blocking.records import (
    Acknowledgement,
    AcknowledgementResult,
    WaitResult,
)
from harness.plugins.fuzzers.blocking.session import (
    INFO,
    PAUSE,
    Disturbed,
    Session,
    lead_over,
    time_ms,
)
from harness.redis.info import parse_info_fields

# The fields of INFO that change when a replica connects or disconnects.
STABLE_FIELDS: Final = ("master_replid", "connected_slaves", "sync_full", "sync_partial_ok")


async def execute_acknowledgement(
    session: Session, scenario: Acknowledgement
) -> AcknowledgementResult:
    """Return the result. Raises `Disturbed`, and the errors of connections."""
    control, *clients = [await session.connect(session.primary) for _ in [0, *scenario.waits]]
    replicas = [await session.connect(node, readonly=True) for node in session.shard.replicas]
    paused = replicas[: scenario.paused_replicas]
    before = []  # the primary's INFO before each write
    for at, (client, write) in enumerate(zip(clients, scenario.writes, strict=True)):
        for replica in paused if at == scenario.pause_before else ():
            await session.run(replica, PAUSE)
        before.append(parse_info_fields((await session.run(client, INFO, *write))[0]))
    began = {}
    for at in scenario.order:
        wait = scenario.waits[at]
        recount = "WAITAOF 0 0 0" if wait.startswith("WAITAOF") else "WAIT 0 0"
        await session.send(clients[at], "TIME", wait, recount, "TIME")
        began[at] = time_ms(await clients[at].receive())
    for replica in paused if scenario.resumes else ():
        await session.run(replica, "CLIENT UNPAUSE")
    replies = [[await session.receive(client) for _ in range(3)] for client in clients]
    infos = [parse_info_fields((await session.run(r, INFO, "CLIENT UNPAUSE"))[0]) for r in replicas]
    after = parse_info_fields(*await session.run(control, INFO))
    if after["role"] != "master" or any(before[0][f] != after[f] for f in STABLE_FIELDS):
        raise Disturbed("the node's role or its replicas changed")
    results = []
    for at, (reply, recounted, ended) in enumerate(replies):
        lacking = sum(
            lead is not None and lead <= 0 for lead in (lead_over(before[at], i) for i in infos)
        )
        max_acks = max(len(replicas), int(after["connected_slaves"])) - lacking
        results.append(WaitResult(reply, recounted, time_ms(ended) - began[at], max_acks))
    return AcknowledgementResult(session.primary, results)
