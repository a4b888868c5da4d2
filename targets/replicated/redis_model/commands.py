"""The commands that a node handles outside the engine: transactions, replication, INFO, CLIENT."""

from typing import Final

from harness.points import sometimes
from harness.redis.resp import OK, Command, Error, Simple
from targets.engine.parsing import integer
from targets.engine.table import Table
from targets.replicated.redis_model.node import Node, Run
from targets.replicated.redis_model.replication import PrimaryLink, ReplicaSession
from targets.servers.transactions import NO_MULTI

COMMANDS: Final[Table[Run]] = Table()


# --- transactions


@COMMANDS.command("MULTI", 1)
def _multi_command(node: Node, session: ReplicaSession, command: Command) -> None:
    session.reply(node.transactions.multi(session), node.position())


@COMMANDS.command("EXEC", 1)
def _exec_command(node: Node, session: ReplicaSession, command: Command) -> None:
    if session.queued is None:
        session.reply(NO_MULTI, node.position())
    else:
        node.exec(session)


@COMMANDS.command("DISCARD", 1)
def _discard_command(node: Node, session: ReplicaSession, command: Command) -> None:
    session.reply(node.transactions.discard(session), node.position())


@COMMANDS.command("WATCH", -2)
def _watch_command(node: Node, session: ReplicaSession, command: Command) -> None:
    node.transactions.watch(session, command[1:], node.time_ms())
    session.reply(OK, node.position())


@COMMANDS.command("UNWATCH", 1)
def _unwatch_command(node: Node, session: ReplicaSession, command: Command) -> None:
    node.transactions.unwatch(session)
    session.reply(OK, node.position())


# --- replication


@COMMANDS.command("WAIT", 3)
def _wait_command(node: Node, session: ReplicaSession, command: Command) -> None:
    if node.link is not None:
        session.reply(
            Error(
                "ERR WAIT cannot be used with replica instances. Please also note that since "
                "Redis 4.0 if a replica is configured to be writable (which is not the "
                "default) writes to replicas are just local and are not propagated."
            ),
            node.position(),
        )
        return
    try:
        wanted = integer(command[1])
        timeout_ms = integer(command[2], "ERR timeout is not an integer or out of range")
        if timeout_ms < 0:
            raise Error("ERR timeout is negative")
    except Error as e:
        session.reply(e, node.position())
        return
    if session.diverted is not None:  # inside EXEC, WAIT returns without blocking
        session.reply(node.primary.count_replicas_at(session.written))
        return
    reached = node.primary.start_wait(session, wanted, timeout_ms)
    if reached is None:
        session.block()
    else:
        session.reply(reached, node.position())


@COMMANDS.command("ROLE", 1)
def _role_command(node: Node, session: ReplicaSession, command: Command) -> None:
    if node.link is None:
        feeds = [
            [f.address[0].encode(), b"%d" % f.address[1], b"%d" % f.acknowledged]
            for f in node.primary.replicas.values()
        ]
        session.reply([b"master", node.stream.offset, feeds], node.position())
        return
    host, port = node.link.address
    session.reply(
        [b"slave", host.encode(), port, node.link.state.encode(), node.stream.offset],
        node.position(),
    )


@COMMANDS.command("REPLICAOF", 3)
def _replicaof_command(node: Node, session: ReplicaSession, command: Command) -> None:
    session.reply(
        _change_primary(node, command[1].decode("utf-8", "replace"), command[2]), node.position()
    )


def _change_primary(node: Node, host: str, port: bytes) -> Simple | Error:
    """Start replicating from an address, or become a primary for `NO ONE`; return the reply."""
    if (host.upper(), port.upper()) == ("NO", b"ONE"):
        if node.link is not None:
            if node.link.state != "connected":
                sometimes("a replica was promoted without a link to its primary")
            node.link.close()
            node.link = None
            node.stream.switch_replication_id()
            node.primary.disconnect_replicas_and_waiters()
            node.host.log(f"role: primary from {node.stream.offset}")
        return OK
    if not port.isdigit() or not 0 < int(port) < 65536:
        return Error("ERR Invalid master port")
    address = (host, int(port))
    if node.link is not None:
        if node.link.address == address:
            return Simple(b"OK Already connected to specified master")
        node.link.close()
    node.flush()
    node.link = PrimaryLink(node, address)
    node.primary.disconnect_replicas_and_waiters()
    node.host.log(f"role: replica of {host} from {node.stream.offset}")
    return OK


@COMMANDS.command("REPLCONF", -1, "no_multi")
def _replconf_command(node: Node, session: ReplicaSession, command: Command) -> None:
    arguments = [w.lower() for w in command[1:]]
    try:
        if arguments[:1] == [b"ack"] and len(arguments) == 2:
            # As in Redis, REPLCONF ACK has no reply.
            node.primary.record_ack(session, integer(arguments[1]))
            return
        if arguments[:1] == [b"listening-port"] and len(arguments) == 2:
            session.listening_port = integer(arguments[1])
    except Error as e:
        session.reply(e, node.position())
        return
    session.reply(OK, node.position())


@COMMANDS.command("PSYNC", 3, "no_multi")
def _psync_command(node: Node, session: ReplicaSession, command: Command) -> None:
    # Send the buffered replication stream first, or the new replica would receive those commands
    # twice.
    node.flush()
    if node.link is not None and node.link.state != "connected":
        session.reply(Error("NOMASTERLINK Can't SYNC while not connected with my master"))
        return
    try:
        offset = integer(command[2])
    except Error as e:
        session.reply(e, node.position())
        return
    sync_reply = node.primary.add_replica(session, command[1].decode("ascii", "replace"), offset)
    session.send(sync_reply, node.position())


# --- server information


@COMMANDS.command("INFO", -1)
def _info_command(node: Node, session: ReplicaSession, command: Command) -> None:
    replication_info = node.replication()
    lines = [
        "# Server",
        "redis_version:7.0.0",
        "redis_mode:standalone",
        "# Replication",
        f"role:{replication_info['role']}",
        f"connected_slaves:{len(node.primary.replicas)}",
        f"master_replid:{replication_info['master_replid']}",
        f"master_replid2:{replication_info['master_replid2']}",
        f"master_repl_offset:{replication_info['master_repl_offset']}",
    ]
    session.reply("\r\n".join([*lines, ""]).encode(), node.position())


@COMMANDS.command("CLIENT", -2)
def _client_command(node: Node, session: ReplicaSession, command: Command) -> None:
    if command[1].upper() in (b"SETINFO", b"SETNAME"):
        session.reply(OK, node.position())
    elif command[1].upper() == b"ID":
        session.reply(session.number, node.position())
    else:
        subcommand = command[1].decode("utf-8", "replace")
        error = Error(f"ERR unknown subcommand '{subcommand}'. Try CLIENT HELP.")
        session.reply(error, node.position())
