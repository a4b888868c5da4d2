"""Commands that change the state of a connection: AUTH, HELLO, RESET, MULTI, WATCH and others."""

from harness.redis.resp import OK, BadSyntax, Command, Error, Map, Simple
from targets.engine.parsing import integer, quote_for_error
from targets.engine.table import ALL
from targets.memorydb_py.node.commands.clients import INVALID_CLIENT_NAME, is_valid_client_name
from targets.memorydb_py.node.commands.information import emulated_redis_version
from targets.memorydb_py.node.commands.table import Commands
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node
from targets.servers.transactions import NESTED_WATCH, NO_MULTI

COMMANDS: Commands = Commands()
WRONG_PASSWORD = Error("WRONGPASS invalid username-password pair or user is disabled.")


@COMMANDS.command("AUTH", -2, "noscript loading stale fast no_auth no_multi allow_busy")
def _auth_command(node: Node, session: Connection, command: Command) -> None:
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
def _hello_command(node: Node, session: Connection, command: Command) -> None:
    arguments = list(command[1:])
    version = session.protocol
    if arguments:
        try:
            version = integer(
                arguments.pop(0), "ERR Protocol version is not an integer or out of range"
            )
        except Error as e:
            session.reply(e)
            return
        if version not in (2, 3):
            session.reply(Error("NOPROTO unsupported protocol version"))
            return
    name = None
    while arguments:
        option = arguments.pop(0).upper()
        if option == b"AUTH" and len(arguments) >= 2:
            if not node.guard.authenticate(session, arguments.pop(0), arguments.pop(0)):
                session.reply(WRONG_PASSWORD)
                return
        elif option == b"SETNAME" and arguments:
            name = arguments.pop(0)
            if not is_valid_client_name(name):
                session.reply(INVALID_CLIENT_NAME)
                return
        else:
            session.reply(Error(f"ERR Syntax error in HELLO option '{quote_for_error(option)}'"))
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
def _quit_command(node: Node, session: Connection, command: Command) -> None:
    session.reply(OK)
    session.close()


@COMMANDS.command("RESET", 1, "noscript loading stale fast no_auth no_multi allow_busy")
def _reset_command(node: Node, session: Connection, command: Command) -> None:
    node.transactions.end(session)
    session.protocol, session.name, session.readonly = 2, b"", False
    session.replies_wanted = "on"
    node.channels.unsubscribe_all(session)
    node.caches.disable_tracking(session)
    node.activity.stop_monitoring(session)
    session.user, session.trusted = node.guard.users.default, node.guard.users.allow_anonymous
    session.reply(Simple(b"RESET"))


@COMMANDS.command("SELECT", 2, "loading stale fast")
def _select_command(node: Node, session: Connection, command: Command) -> None:
    try:
        number = integer(command[1])
    except Error as e:
        session.reply(e)
        return
    session.reply(OK if number == 0 else Error("ERR SELECT is not allowed in cluster mode"))


@COMMANDS.command("READONLY", 1, "loading stale fast")
def _readonly_command(node: Node, session: Connection, command: Command) -> None:
    session.readonly = True
    session.reply(OK)


@COMMANDS.command("READWRITE", 1, "loading stale fast")
def _readwrite_command(node: Node, session: Connection, command: Command) -> None:
    session.readonly = False
    session.reply(OK)


def _abort_transaction_if_nested(node: Node, session: Connection) -> None:
    """Abort the open transaction, as Valkey 8 does after a nested MULTI or WATCH."""
    if session.queued is not None and node.settings.version.since(valkey=(8, 0)):
        session.aborted = True


@COMMANDS.command("MULTI", 1, "noscript loading stale fast allow_busy")
def _multi_command(node: Node, session: Connection, command: Command) -> None:
    _abort_transaction_if_nested(node, session)
    session.reply(node.transactions.multi(session))


@COMMANDS.command("EXEC", 1, "noscript loading stale skip_slowlog")
def _exec_command(node: Node, session: Connection, command: Command) -> None:
    if session.queued is None:
        session.reply(NO_MULTI)
    else:
        node.atomic.exec(session)


@COMMANDS.command("DISCARD", 1, "noscript loading stale fast allow_busy")
def _discard_command(node: Node, session: Connection, command: Command) -> None:
    session.reply(node.transactions.discard(session))


@COMMANDS.command("WATCH", -2, "noscript loading stale fast allow_busy", ALL)
def _watch_command(node: Node, session: Connection, command: Command) -> None:
    if session.queued is not None:
        _abort_transaction_if_nested(node, session)
        session.reply(NESTED_WATCH)
        return
    error = node.admission.routing_error(session, command, COMMANDS[b"WATCH"])
    if error is not None:
        node.admission.reject(session, command, error)
    else:
        node.atomic.watch(session, command[1:])


@COMMANDS.command("UNWATCH", 1, "noscript loading stale fast allow_busy")
def _unwatch_command(node: Node, session: Connection, command: Command) -> None:
    node.transactions.unwatch(session)
    session.reply(OK)
