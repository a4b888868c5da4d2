"""The ACL command, which manages the users of a node. `node.access` implements the rules."""

from collections.abc import Sequence
from typing import Any

from harness.redis.resp import OK, Command, Double, Error, Map, Members
from targets.engine.introspection.permissions import CATEGORIES, categories_of
from targets.engine.parsing import integer, quote_for_error
from targets.engine.table import arity_error, find, wrong_subcommand_args
from targets.memorydb_py.node.access.selector import Selector
from targets.memorydb_py.node.access.users import DEFAULT_USER
from targets.memorydb_py.node.commands.table import (
    Commands,
    add_container,
    as_command_handler,
    disconnect,
)
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

_FLAGS = "noscript loading stale"
_ADMIN = f"admin {_FLAGS}"
_ACL_LOG_FIELDS = (b"reason", b"context", b"object", b"username")

add_container(COMMANDS, "ACL")


@COMMANDS.command("ACL|WHOAMI", 2, _FLAGS)
def _acl_whoami(node: Node, session: Connection, command: Command) -> None:
    """Return the user of this connection."""
    session.reply(session.user.name)


@COMMANDS.command("ACL|USERS", 2, _ADMIN)
def _acl_users(node: Node, session: Connection, command: Command) -> None:
    """Return the names of all users."""
    session.reply(sorted(node.guard.users))


@COMMANDS.command("ACL|LIST", 2, _ADMIN)
def _acl_list(node: Node, session: Connection, command: Command) -> None:
    """Return all users and their rules, in the format of an ACL file."""
    session.reply([user.acl_list_line() for _, user in sorted(node.guard.users.items())])


@COMMANDS.command("ACL|GETUSER", 3, _ADMIN)
@as_command_handler
def _acl_getuser(node: Node, session: Connection, command: Command) -> Map | None:
    """<name>: return the flags, passwords and rules of a user."""
    user = node.guard.users.get(command[2])
    if user is None:
        return None
    own, *others = map(_selector_reply, user.selectors)
    head = (b"flags", Members(user.flags)), (b"passwords", list(user.passwords))
    return Map([*head, *own, (b"selectors", others)])


def _selector_reply(selector: Selector) -> Map:
    return Map(zip((b"commands", b"keys", b"channels"), selector.describe_rules(), strict=True))


@COMMANDS.command("ACL|SETUSER", -3, _ADMIN)
def _acl_setuser(node: Node, session: Connection, command: Command) -> None:
    """<name> [<rule> ...]: create or change a user, on this node only and until it restarts."""
    try:
        user = node.guard.users.set_user(command[2], command[3:])
    except ValueError as e:
        session.reply(Error(f"ERR {e}"))
        return
    session.reply(OK)
    _apply_acl_to_connections(
        node, session, [each for each in node.sessions.values() if each.user is user]
    )


@COMMANDS.command("ACL|LOAD", 2, _ADMIN)
def _acl_load(node: Node, session: Connection, command: Command) -> None:
    """Replace the users of this node with the users of its ACL file."""
    try:
        _reload_acl_file(node)
    except Error as e:
        session.reply(e)
        return
    session.reply(OK)
    sessions = list(node.sessions.values())
    # Redis 7.0 disconnects all clients except the default user's, even if their user still exists.
    if node.settings.version.kind != "valkey":
        default = node.guard.users.default
        disconnect(session, [each for each in sessions if each.user is not default])
        sessions = [each for each in sessions if each.user is default]
    _apply_acl_to_connections(node, session, sessions)


def _reload_acl_file(node: Node) -> None:
    context = node.context
    if context.read_users is None:
        raise Error(
            "ERR This node is not configured to use an ACL file that it can reload: start it by "
            "hand with --acl-file"
        )
    try:
        text = context.read_users()
        node.guard.users.load(text, node.settings.requirepass, may_be_open=not context.is_exposed)
    except OSError as e:
        raise Error(f"ERR Error loading ACLs, opening the ACL file: {e.strerror}") from e
    except ValueError as e:
        raise Error(
            f"ERR ACL file: {e}. WARNING: ACL errors detected, no change to the previously active "
            "ACL rules was performed"
        ) from e


def _apply_acl_to_connections(
    node: Node, caller: Connection, sessions: Sequence[Connection]
) -> None:
    """Apply ACL changes to existing connections.

    A connection whose user is now restricted leaves the native fast path. A connection is closed if
    its user was removed, or if it has a subscription that is no longer allowed.
    """
    users = node.guard.users
    for each in sessions:
        each.update_idle_state()
    disconnect(
        caller,
        [s for s in sessions if s.user.name not in users or not _are_subscriptions_allowed(s)],
    )


def _are_subscriptions_allowed(session: Connection) -> bool:
    return all(
        any(each.allows_channel(name, is_pattern=kind == b"p") for each in session.user.selectors)
        for kind, name in session.subscriptions
    )


@COMMANDS.command("ACL|DELUSER", -3, _ADMIN)
def _acl_deluser(node: Node, session: Connection, command: Command) -> None:
    """<name> ...: delete users, and close their connections."""
    users = node.guard.users
    if DEFAULT_USER in command[2:]:
        session.reply(Error("ERR The 'default' user cannot be removed"))
        return
    deleted = [users.pop(name) for name in command[2:] if name in users]
    session.reply(len(deleted))
    disconnect(session, [each for each in node.sessions.values() if each.user in deleted])


@COMMANDS.command("ACL|CAT", -2, _FLAGS)
@as_command_handler
def _acl_cat(node: Node, session: Connection, command: Command) -> list[bytes]:
    """[<category>]: return the ACL categories, or the commands in a category."""
    if len(command) > 3:
        raise wrong_subcommand_args(command)
    if len(command) == 2:
        return [each.encode() for each in CATEGORIES]
    wanted = command[2].lower().decode("latin-1")
    if wanted not in CATEGORIES:
        raise Error(f"ERR Unknown category '{quote_for_error(command[2])}'")
    return [name.lower() for name, spec in node.table.items() if wanted in categories_of(spec)]


@COMMANDS.command("ACL|GENPASS", -2, _FLAGS)
@as_command_handler
def _acl_genpass(node: Node, session: Connection, command: Command) -> bytes:
    """[<bits>]: return a random password, of 256 bits by default."""
    if len(command) > 3:
        raise wrong_subcommand_args(command)
    bits = integer(command[2]) if len(command) == 3 else 256
    if not 0 < bits <= 4096:
        raise Error(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a "
            "positive number up to 4096"
        )
    digits = (bits + 3) // 4
    return b"%0*x" % (digits, node.host.rng.getrandbits(4 * digits))


@COMMANDS.command("ACL|DRYRUN", -4, _ADMIN)
@as_command_handler
def _acl_dryrun(node: Node, session: Connection, command: Command) -> bytes:
    """<name> <command> [<arg> ...]: return whether a user may send a command."""
    user, spec = node.guard.users.get(command[2]), find(node.table, command[3:])
    if user is None:
        raise Error(f"ERR User '{quote_for_error(command[2])}' not found")
    if spec is None:
        raise Error(f"ERR Command '{quote_for_error(command[3])}' not found")
    if not spec.has_valid_arity(command[3:]):
        raise arity_error(spec.name)
    denial = user.find_denial(spec, command[3:])
    if denial is None:
        return OK
    verb = b"run" if denial.reason == "command" else b"access"
    what = verb, denial.name, denial.reason.encode()
    return b"This user has no permissions to %s the '%s' %s" % what


@COMMANDS.command("ACL|LOG", -2, _ADMIN)
@as_command_handler
def _acl_log(node: Node, session: Connection, command: Command) -> Any:
    """[<count>|RESET]: return the recent ACL denials, newest first."""
    log = node.guard.log
    if len(command) > 3:
        raise wrong_subcommand_args(command)
    if len(command) == 3 and command[2].upper() == b"RESET":
        log.clear()
        return OK
    count = max(0, integer(command[2])) if len(command) == 3 else 10
    return [
        Map(
            [
                (b"count", each.count),
                *zip(_ACL_LOG_FIELDS, each.what, strict=True),
                (b"age-seconds", Double((node.time_ms() - each.time_ms) / 1000)),
                (b"client-info", each.client),
            ]
        )
        for each in list(log)[:count]
    ]
