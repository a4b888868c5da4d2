"""Commands that change the state of a connection: AUTH, HELLO, RESET, MULTI, WATCH and others."""

from __future__ import annotations

from harness.redis.resp import OK, BadSyntax, Command, Error, Map, Simple
from targets.engine.parsing import integer, printable
from targets.engine.table import ALL
from targets.memorydb_py.node.commands.clients import INVALID_CLIENT_NAME, is_name
from targets.memorydb_py.node.commands.information import emulated_redis_version
from targets.memorydb_py.node.commands.table import Commands
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node
from targets.servers.transactions import NESTED_WATCH, NO_MULTI

COMMANDS: Commands = Commands()
WRONG_PASSWORD = Error("WRONGPASS invalid username-password pair or user is disabled.")


@COMMANDS.command("AUTH", -2, "noscript loading stale fast no_auth no_multi allow_busy")
def _auth(node: Node, session: Connection, command: Command) -> None:
    if len(command) > 3:
        session.reply(BadSyntax())
        return
    if node.guard.users.default.nopass and len(command) == 2:
        session.reply(
            Error(
                "ERR AUTH <password> called without any password configured for the default "
                "user. Are you sure your configuration is correct?"
            )
        )
        return
    user, password = (b"default", command[1]) if len(command) == 2 else command[1:3]
    session.reply(OK if node.guard.authenticate(session, user, password) else WRONG_PASSWORD)


@COMMANDS.command("HELLO", -1, "noscript loading stale fast no_auth no_multi allow_busy")
def _hello(node: Node, session: Connection, command: Command) -> None:
    words = list(command[1:])
    version = session.protocol
    if words:
        try:
            version = integer(
                words.pop(0), "ERR Protocol version is not an integer or out of range"
            )
        except Error as e:
            session.reply(e)
            return
        if version not in (2, 3):
            session.reply(Error("NOPROTO unsupported protocol version"))
            return
    name = None
    while words:
        word = words.pop(0).upper()
        if word == b"AUTH" and len(words) >= 2:
            if not node.guard.authenticate(session, words.pop(0), words.pop(0)):
                session.reply(WRONG_PASSWORD)
                return
        elif word == b"SETNAME" and words:
            name = words.pop(0)
            if not is_name(name):
                session.reply(INVALID_CLIENT_NAME)
                return
        else:
            session.reply(Error(f"ERR Syntax error in HELLO option '{printable(word)}'"))
            return
    if not session.trusted:
        session.reply(
            Error(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise "
                "the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the "
                "client and select the RESP protocol version at the same time"
            )
        )
        return
    session.protocol = version
    session.name = session.name if name is None else name
    role = b"master" if node.shard.serves() else b"replica"
    session.reply(
        Map(
            [
                (b"server", b"redis"),
                (b"version", emulated_redis_version(node).encode()),
                (b"proto", version),
                (b"id", session.number),
                (b"mode", b"cluster"),
                (b"role", role),
                (b"modules", []),
            ]
        )
    )


@COMMANDS.command("QUIT", -1, "noscript loading stale fast no_auth no_multi allow_busy")
def _quit(node: Node, session: Connection, command: Command) -> None:
    session.reply(OK)
    session.close()


@COMMANDS.command("RESET", 1, "noscript loading stale fast no_auth no_multi allow_busy")
def _reset(node: Node, session: Connection, command: Command) -> None:
    node.transactions.end(session)
    session.protocol, session.name, session.readonly = 2, b"", False
    session.replies_wanted = "on"
    node.channels.forget(session)
    node.caches.end(session)
    node.activity.stop_monitoring(session)
    session.user, session.trusted = node.guard.users.default, node.guard.users.allow_anonymous
    session.reply(Simple(b"RESET"))


@COMMANDS.command("SELECT", 2, "loading stale fast")
def _select(node: Node, session: Connection, command: Command) -> None:
    try:
        number = integer(command[1])
    except Error as e:
        session.reply(e)
        return
    session.reply(OK if number == 0 else Error("ERR SELECT is not allowed in cluster mode"))


@COMMANDS.command("READONLY", 1, "loading stale fast")
def _readonly(node: Node, session: Connection, command: Command) -> None:
    session.readonly = True
    session.reply(OK)


@COMMANDS.command("READWRITE", 1, "loading stale fast")
def _readwrite(node: Node, session: Connection, command: Command) -> None:
    session.readonly = False
    session.reply(OK)


def _reject_inside_multi(node: Node, session: Connection) -> None:
    """Abort the open transaction, as Valkey 8 does after a nested MULTI or WATCH."""
    if session.queued is not None and node.settings.version.since(valkey=(8, 0)):
        session.aborted = True


@COMMANDS.command("MULTI", 1, "noscript loading stale fast allow_busy")
def _multi(node: Node, session: Connection, command: Command) -> None:
    _reject_inside_multi(node, session)
    session.reply(node.transactions.multi(session))


@COMMANDS.command("EXEC", 1, "noscript loading stale skip_slowlog")
def _exec(node: Node, session: Connection, command: Command) -> None:
    if session.queued is None:
        session.reply(NO_MULTI)
    else:
        node.atomic.exec(session)


@COMMANDS.command("DISCARD", 1, "noscript loading stale fast allow_busy")
def _discard(node: Node, session: Connection, command: Command) -> None:
    session.reply(node.transactions.discard(session))


@COMMANDS.command("WATCH", -2, "noscript loading stale fast allow_busy", ALL)
def _watch(node: Node, session: Connection, command: Command) -> None:
    if session.queued is not None:
        _reject_inside_multi(node, session)
        session.reply(NESTED_WATCH)
        return
    error = node.admission.redirect(session, command, COMMANDS[b"WATCH"])
    if error is not None:
        node.admission.refuse(session, command, error)
    else:
        node.atomic.watch(session, command[1:])


@COMMANDS.command("UNWATCH", 1, "noscript loading stale fast allow_busy")
def _unwatch(node: Node, session: Connection, command: Command) -> None:
    node.transactions.unwatch(session)
    session.reply(OK)
