"""WAIT, ROLE, FAILOVER and SHUTDOWN: the commands about replicas and the lease."""

from functools import lru_cache

from harness.redis.resp import OK, BadSyntax, Command, Encoded, Error, encode
from targets.engine.parsing import integer
from targets.memorydb_py.node.blocking import WaitReplyBuilder
from targets.memorydb_py.node.commands.table import Commands
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()
# A primary's reply to ROLE, given its log position and its encoded replicas.
_PRIMARY_ROLE = b"*3\r\n$6\r\nmaster\r\n:%d\r\n%s"


@COMMANDS.command("WAIT", 3, "noscript")
def _wait_command(node: Node, session: Connection, command: Command) -> None:
    wait_for_replicas(node, session, command, int)


def wait_for_replicas(
    node: Node, session: Connection, command: Command, reply: WaitReplyBuilder
) -> None:
    """Execute WAIT or WAITAOF, whose last arguments are a replica count and a timeout.

    Args:
        reply: Builds the reply from the number of replicas that have the client's last write.
    """
    try:
        wanted = integer(command[-2])
        timeout_ms = integer(command[-1], "ERR timeout is not an integer or out of range")
    except Error as e:
        session.reply(e)
        return
    if session.diverted is not None:  # inside EXEC, WAIT returns without blocking
        session.reply(reply(node.waits.count_replicas_at(session.written)))
    elif timeout_ms < 0:
        session.reply(Error("ERR timeout is negative"))
    elif not node.serving and not node.admission.postpone_if_lease_in_doubt(session, command):
        session.reply(
            Error(
                "ERR WAIT cannot be used with replica instances. Please also note that since "
                "Redis 4.0 if a replica is configured to be writable (which is not the "
                "default) writes to replicas are just local and are not propagated."
            )
        )
    elif node.serving:
        node.waits.block_session(session, wanted, timeout_ms, reply)


@COMMANDS.command("ROLE", 1, "noscript loading stale fast")
def _role_command(node: Node, session: Connection, command: Command) -> None:
    if node.serving:
        positions = node.waits.positions
        addresses = tuple(map(node.cluster.addresses.get, positions))
        replicas = _encode_replicas(tuple(positions.items()), addresses)
        session.reply(Encoded(_PRIMARY_ROLE % (node.shard.progress.n, replicas)))
        return
    # A primary whose lease renewal is late must not report itself as a replica: the client's next
    # command would wait for the renewal and then succeed on that "replica".
    if session.diverted is None and node.admission.postpone_if_lease_in_doubt(session, command):
        return
    shard, election = node.shard, node.shard.election
    host, port = _encode_address(node.cluster.addresses.get(election.leader or ""))
    link = b"connected" if shard.follower.ready and election.has_recent_primary else b"connect"
    session.reply([b"slave", host, int(port), link, shard.progress.n])


@lru_cache(maxsize=100)
def _encode_replicas(
    positions: tuple[tuple[str, int], ...], addresses: tuple[tuple[str, int] | None, ...]
) -> bytes:
    """Encode the addresses and positions of replicas; cached because some clients poll ROLE."""
    by_name = sorted(zip(positions, addresses, strict=True))
    return encode([[*_encode_address(address), b"%d" % n] for (_, n), address in by_name])


@COMMANDS.command("REPLICAOF", 3, "admin noscript stale no_async_loading no_multi")
def _replicaof_command(node: Node, session: Connection, command: Command) -> None:
    session.reply(Error("ERR REPLICAOF not allowed in cluster mode."))


@COMMANDS.command("FAILOVER", -1, "admin noscript stale no_multi")
def _failover_command(node: Node, session: Connection, command: Command) -> None:
    """FAILOVER [TO host port]: transfer the lease to another node.

    The named successor may be unreachable. The shard then has no primary until another node's
    election backoff has elapsed.
    """
    successor = None
    arguments = [w.upper() for w in command[1:]]
    if arguments[:1] == [b"TO"] and len(arguments) == 3:
        wanted = (command[2].decode("latin-1"), command[3])
        for name in node.cluster.nodes_of(node.context.shard):
            host, port = node.cluster.addresses[name]
            if wanted == (host, b"%d" % port):
                successor = name
        if successor is None or successor == node.host.name:
            session.reply(Error("ERR FAILOVER target HOST and PORT is not a replica."))
            return
    elif arguments:
        session.reply(BadSyntax())
        return
    if not node.serving:
        session.reply(Error("ERR FAILOVER is not valid when server is a replica."))
        return
    others = [n for n in node.cluster.nodes_of(node.context.shard) if n != node.host.name]
    if successor is None and not any(map(node.cluster.is_connected, others)):
        session.reply(Error("ERR FAILOVER requires connected replicas."))
        return
    session.reply(OK)
    node.start_planned_failover(successor)


@COMMANDS.command("SHUTDOWN", -1, "admin noscript loading stale no_multi allow_busy")
def _shutdown_command(node: Node, session: Connection, command: Command) -> None:
    arguments = [w.upper() for w in command[1:]]
    if any(w not in (b"NOSAVE", b"SAVE", b"NOW", b"FORCE") for w in arguments):
        session.reply(BadSyntax())
        return
    # As in Redis, a successful SHUTDOWN sends no reply.
    session.block()
    node.shut_down()


def _encode_address(address: tuple[str, int] | None) -> tuple[bytes, bytes]:
    return (b"", b"0") if address is None else (address[0].encode(), b"%d" % address[1])
