"""The users of the nodes that the harness starts, from --user, --password and --acl-file."""

import os
import secrets
from dataclasses import replace
from typing import NamedTuple

from harness.db import TargetOptions
from harness.errors import UsageError
from harness.inputs.credentials import Credentials
from harness.inputs.files import read_bounded
from harness.redis.version import Version
from targets.engine.command_table import server_command_table
from targets.memorydb_py.node.access.selector import CommandTable
from targets.memorydb_py.node.access.users import (
    ALL_PERMISSIONS,
    DEFAULT_USER,
    AclFileError,
    User,
    Users,
)
from targets.memorydb_py.node.commands import own_commands

ADMIN_USER = "harness-admin"


class Logins(NamedTuple):
    """Who can log in to the nodes.

    Attributes:
        harness: The login of the harness's own connections, which has all permissions.
        application: The login that the user's programs receive.
        users: The ACL file of the nodes, with hashed passwords; empty if they need none.
    """

    harness: Credentials
    application: Credentials
    users: bytes = b""


def create_logins(options: TargetOptions, version: Version) -> Logins:
    """Define the users, and generate the passwords that are missing. Raises `UsageError`."""
    given, path = options.credentials, options.acl_file
    if path is None and not given.username:
        return Logins(given, given)
    users = _read_users(path, version)
    if path is None:
        harness = application = _add_unrestricted_user(users, given)
    else:
        application = _grant_login(_select_user(users, given.username, path), given)
        # The file may deny every user the commands and keys that faults and checks need.
        harness = _add_unrestricted_user(users, replace(given, username=ADMIN_USER, password=None))
    if application.password and users.allow_anonymous:
        users.set_default_password(application.password)
    return Logins(harness, application, b"\n".join(user.acl_list_line() for user in users.values()))


def _read_users(path: str | None, version: Version) -> Users:
    table: CommandTable = {**server_command_table(version), **own_commands(version)}
    if path is None:
        return Users(table)
    try:
        users = Users(table, file=read_bounded(path), unique=True)
    except OSError as e:
        raise UsageError(f"--acl-file {path}: {e.strerror}") from e
    except AclFileError as e:
        raise UsageError(f"--acl-file {path}:{e.line}: {e.reason}") from e
    if ADMIN_USER.encode() in users:
        raise UsageError(f"--acl-file {path}: the harness adds the user {ADMIN_USER}; rename yours")
    return users


def _select_user(users: Users, name: str | None, path: str) -> User:
    """Return the named user, or else the first enabled user, beginning with `default`."""
    enabled = {os.fsdecode(user.name): user for user in users.values() if user.on}
    if not enabled:
        raise UsageError(f"--acl-file {path}: all users are disabled; give one the rule `on`")
    if name and name not in enabled:
        raise UsageError(
            f"--user {name} is not an enabled user of {path}; choose from: {', '.join(enabled)}"
        )
    return enabled[name or next(iter(enabled))]


def _add_unrestricted_user(users: Users, login: Credentials) -> Credentials:
    try:
        user = users.set_user(
            os.fsencode(login.username or ""), (b"reset", b"on", *ALL_PERMISSIONS)
        )
    except ValueError as e:
        raise UsageError(f"--user {login.username!r}: {e}") from e
    return _grant_login(user, login)


def _grant_login(user: User, given: Credentials) -> Credentials:
    """Return a login for a user. A password is added, because the file may have only hashes."""
    needs_password = bool(given.password) or not user.nopass
    if user.name == DEFAULT_USER and not needs_password:
        return replace(given, username=None)
    # AUTH takes a password even for a `nopass` user.
    password = given.password or secrets.token_hex(16)
    if needs_password:
        user.apply_rules([b">" + os.fsencode(password)])
    return replace(given, username=os.fsdecode(user.name), password=password)
