"""The settings of servers: the harness's defaults or --config, `FILE_OPTIONS`, and --option."""

from __future__ import annotations

import glob
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from harness.db import TargetOptions
from harness.errors import UsageError
from harness.history.record import SET_BY_HARNESS, SET_BY_OPTION
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from targets.replicated.config import config_get
from targets.replicated.config.base import REPLACED_PASSWORD, Config
from targets.replicated.config.directives import (
    COMMAND_NAME,
    LOGIN,
    canonical_name,
    is_for_valkey,
    replacement_reason,
    require_harmless,
    require_substituted,
    require_well_formed,
    without_passwords,
)
from targets.replicated.config.other_kinds import refuse_other_kind
from targets.replicated.config.syntax import ConfigReader, Directive, is_compose_file
from targets.replicated.config.trial import refused_directives

if TYPE_CHECKING:
    from targets.replicated.config.compose.deployment import Deployment
    from targets.replicated.config.compose.member import Member

REQUIRED_SETTINGS = {"protected-mode": "no", "daemonize": "no"}
# The commands with which the harness and Sentinels observe and manage servers.
ADMIN_COMMANDS = ("CLIENT", "CLUSTER", "CONFIG", "DEBUG", "INFO", "REPLICAOF", "ROLE", "SLAVEOF")
# Each of these lines has its own subject, so --option adds to the file's lines.
_CUMULATIVE = ("client-output-buffer-limit", "rename-command", "user")
# These directives are no settings, so the output of CONFIG GET must not pass them to a server.
_NOT_SETTINGS = ("include", "rename-command", "sentinel", "user")
# The harness reads the files that these options name, and filters them like --config.
FILE_OPTIONS = ("include", "aclfile")


class ServerConfig(Config):
    """The settings that all servers of a run share. Raises `UsageError`.

    Args:
        defaults: The harness's settings for a run without --config.
        required: The harness's settings that only --option overrides.
        member: A service of the Compose file, to read instead of the primary's.

    Attributes:
        arguments: The settings for the command line, which override those in `kept`.
        login_rules: The file's ACL rules for the user that --user names, if it has that user.
        users: The file's `user` lines, by the user's name.
        disabled_commands: The `rename-command` lines that stay in force, by the command's name.
        deployment: The services of a Compose file.
        is_for_valkey: Whether the name or the content of the file points to Valkey.
        is_config_get: Whether the file is the saved output of CONFIG GET.
    """

    DEFAULT_MAX_LAG_S = 10  # the servers' default of min-replicas-max-lag

    def __init__(
        self,
        options: TargetOptions,
        defaults: Mapping[str, str] | None = None,
        required: Mapping[str, str] = REQUIRED_SETTINGS,
        member: Member | None = None,
    ) -> None:
        super().__init__(options.config, member)
        self._options = options
        self.login_rules: list[str] | None = None
        self.users: dict[str, Directive] = {}
        self.disabled_commands: dict[str, Directive] = {}
        self.deployment: Deployment | None = None
        self.is_for_valkey = self.is_config_get = False
        self._omitted: list[Directive] = []  # the settings from CONFIG GET that no server receives
        self._username, self._required = options.credentials.username, required
        self._secret_names: set[str] = set()
        given = {name: _split_option(name, value) for name, value in options.options.items()}
        files = {name: given.pop(name) for name in [*given] if name.lower() in FILE_OPTIONS}
        included = [each for item in files.items() for each in self._read_option(*item)]
        self._overridden = _overridden_by([*given, *files, *(each.name for each in included)])
        if self.path is not None:
            self._read(self.path)
        self._overridden = _overridden_by([*given])
        for directive in included:
            require_well_formed(directive)
            self._add(directive)
        self._included = {each.origin for each in included}
        own = {**(defaults or {}), **required} if self.path is None else required
        self.arguments = {
            name: [value] for name, value in own.items() if name not in self.settings
        } | given
        for name, arguments in self.arguments.items():
            if name.lower() != "user":
                origin = SET_BY_OPTION if name in given else SET_BY_HARNESS
                self._set(name, " ".join(arguments), origin)

    @property
    def sync_delay_s(self) -> int:
        """The longest time for which a primary delays a full sync."""
        return self.number("repl-diskless-sync-delay", 5)

    @property
    def isolated_writes_s(self) -> int:
        """The time after which a primary without replicas refuses writes; 0 if it never does."""
        needs_replicas = self.number("min-replicas-to-write", 0) > 0
        return self.number("min-replicas-max-lag", self.DEFAULT_MAX_LAG_S) if needs_replicas else 0

    @property
    def login(self) -> Directive | None:
        """The directive that restricts who can log in. `user default` overrides `requirepass`."""
        if (user := self.users.get("default")) is not None:
            return None if {"on", "nopass"} <= set(user.arguments) else user
        password = self.directives.get("requirepass")
        return password if password is not None and any(password.arguments) else None

    @property
    def has_password(self) -> bool:
        return self.login is not None

    @property
    def lacks_users(self) -> bool:
        """Whether the servers may have ACL users, although the harness has seen none."""
        return self.is_config_get or ("aclfile" in self.directives and not self.users)

    def name_of_command(self, command: str) -> str:
        """Return the name under which the user's servers accept a command; empty if disabled."""
        renaming = (self.renamed_commands | self.disabled_commands).get(command)
        return command if renaming is None else renaming.arguments[1].upper()

    def effective_text(self) -> str:
        """Return a file without secrets that can replace --config, given the same options."""
        lines = [each.readable for each in self.kept if each.origin not in self._included]
        if self.login_rules is not None:
            lines.append(Directive("", "user", (self._username or "", *self.login_rules)).readable)
        if self.has_password:
            lines += [f"requirepass {REPLACED_PASSWORD}", f"masterauth {REPLACED_PASSWORD}"]
        return "".join(f"{line}\n" for line in lines)

    def of_member(self, member: Member) -> ServerConfig:
        """Return the settings of another service of the Compose file. Raises `UsageError`."""
        return ServerConfig(self._options, required=self._required, member=member)

    def omit_unsupported(self, binary: Path, version: str) -> None:
        """Also omit other settings if they come from CONFIG GET, which lists even unused ones."""
        if not self.is_config_get:
            super().omit_unsupported(binary, version)
            return
        refused = [*refused_directives(binary, self.kept)]
        for directive, reason in refused:
            self._omit(directive, reason)
            self._omitted.append(directive)
        if refused:
            self._report_omitted(version)

    def _read(self, path: str) -> None:
        reader = ConfigReader(self.findings)
        if self.member is None and is_compose_file(path):
            # YAML is slow to import.
            from targets.replicated.config.compose.deployment import read_deployment

            self.deployment = read_deployment(path)
            self.member = self.deployment.primary
        listed = None
        if self.member is None:
            content = ConfigReader().content(path, "--config")
            refuse_other_kind(path, content.decode(errors="replace"))
            listed = config_get.read_output(path, content)
        directives = listed or self._directives_of(path, "--config", reader)
        self.is_for_valkey = (
            (reader.service is not None and reader.service.is_valkey)
            or "valkey" in os.path.basename(path).lower()
            or any(map(is_for_valkey, directives))
        )
        if not directives:
            subject = "the service" if self.member else "the file"
            text = f"{subject} has no directives, so the server's defaults apply"
            self._report(Kind.ASSUMPTION, self.origin, text)
        self.has_inline_users = any(each.name == "user" for each in directives)
        self.is_protected_by_default = self.member is None  # the official images turn it off
        if listed:
            self._add_listed(listed)
            return
        acl_files = [each for each in directives if each.name == "aclfile"]
        if acl_files and "aclfile" not in self._overridden:
            directives += reader.read_users(acl_files[-1])
        for directive in directives:
            require_well_formed(directive)
            self._add(directive)

    def _read_option(self, name: str, arguments: Sequence[str]) -> Iterator[Directive]:
        """Yield the directives of the file that one of `FILE_OPTIONS` names."""
        option = Directive(f"--option {name}", name.lower(), tuple(arguments))
        reader, path = ConfigReader(self.findings), option.only_argument()
        if path and not (os.path.exists(path) or glob.glob(path)):
            raise option.error(f"no file matches {path}; name a copy on this machine")
        if option.name == "aclfile":
            yield from reader.read_users(option)
        elif path:
            directives = [*reader.include(option)]
            yield from directives
            for aclfile in [each for each in directives if each.name == "aclfile"][-1:]:
                yield from reader.read_users(aclfile)

    def _add_listed(self, settings: Sequence[Directive]) -> None:
        """Add the output of CONFIG GET. Its paths are those of another machine, so none is read."""
        self.is_config_get = True
        text = (
            "the output of CONFIG GET shows no renamed commands, ACL users, modules or Sentinel "
            "settings, and no hidden settings such as repl-rdb-channel, so the results do not "
            "cover them"
        )
        self._report(Kind.ASSUMPTION, self.origin, text)
        for directive in config_get.as_directives(settings):
            if directive.name == "aclfile":
                self.directives["aclfile"] = directive
                self._replace(directive, "the output of CONFIG GET does not show its users")
            elif replacement_reason(directive.name) or _is_harmless_setting(directive):
                self._add(directive)
            else:
                self._replace(directive, "it is unknown, or has an unexpected value")
                self._omitted.append(directive)
        if self._omitted:
            self._report_omitted("a server")

    def _report_omitted(self, server: str) -> None:
        """Name all omitted settings from CONFIG GET in one finding."""
        mode = self.directives.get("cluster-enabled")
        is_cluster = "cluster-enabled" in self._required or bool(mode and "yes" in mode.arguments)
        unsafe = {
            each.name
            for each in self._omitted
            if config_get.affects_safety(each, is_cluster=is_cluster)
            and canonical_name(each.name) not in self._overridden
        }
        others = {each.name for each in self._omitted} - unsafe
        names = [", ".join(sorted(others))] if others else []
        if unsafe:
            names.insert(0, f"{', '.join(sorted(unsafe))} (may affect durability or failover)")
        self.findings[:] = [each for each in self.findings if each.kind != Kind.UNSUPPORTED_SETTING]
        self.findings.append(
            ConfigFinding(
                kind=Kind.UNSUPPORTED_SETTING,
                origin=self.origin,
                text=f"the harness omits the settings that it cannot pass to {server}: "
                f"{', and also '.join(names)}; to test your own version, pass it with --binary",
                effect=Effect.UNDECIDED if unsafe else Effect.REMARK,
            )
        )

    def _add(self, directive: Directive) -> None:
        name = canonical_name(directive.name)
        self.directives[name] = directive
        if name == "sentinel":
            raise directive.error("this is a Sentinel's file; pass it with --sentinel-config")
        if name == "save" and directive.follows_include:
            # After an include, the server treats `save` as CONFIG SET does: it replaces the list.
            self.kept = [each for each in self.kept if each.name != "save"]
            self.settings.pop("save", None)
        if name in self._overridden:
            self._replace(directive, "--option overrides it")
        elif name in self._required:
            self._replace(directive, f"the harness needs the value {self._required[name]}")
        elif name == "user":
            self._add_user(directive)
        elif name == "rename-command":
            self._add_renaming(directive)
        elif name == "loadmodule" and not os.path.exists(directive.arguments[0]):
            self._replace(directive, "the module does not exist on this machine")
            text = "the module is missing, so the results do not cover its data types"
            self._report(Kind.MISSING_FILE, directive.origin, text)
        else:
            try:
                require_substituted(directive)
            except UsageError as e:  # a script may substitute the value when the server starts
                raise self.member.refusal(e) if self.member else e from None
            self._keep_or_replace(directive)

    def _add_user(self, directive: Directive) -> None:
        user = without_passwords(directive)
        name, *rules = user.arguments
        self.users[name] = directive
        is_restricted = [r for r in rules if r.startswith(("+", "-"))][-1:] not in ([], ["+@all"])
        if name == "default":
            self._replace(directive, f"{LOGIN}, and the default user has all permissions")
            if is_restricted and "on" in rules:
                self._report(
                    Kind.RESTRICTED_USER,
                    directive.origin,
                    "the harness lifts the default user's restrictions; replicas and Sentinels "
                    "that log in as that user need administrative commands",
                )
            return
        self._replace(directive, "the user is copied without its passwords")
        if name == self._username:
            self.login_rules = rules
            if is_restricted:
                self._report(
                    Kind.RESTRICTED_USER,
                    directive.origin,
                    "replicas and the harness also log in as this restricted user; if the servers "
                    "do not start, remove --user",
                )
        else:
            self.kept.append(user)

    def _add_renaming(self, directive: Directive) -> None:
        """Keep a command disabled if a run can do without it. A new name serves as a password."""
        if len(directive.arguments) != 2:
            raise directive.error('rename-command takes a command and its new name, or ""')
        command, new_name = map(str.upper, directive.arguments)
        if new_name or command in ADMIN_COMMANDS or command in self._secret_names:
            self._secret_names.add(new_name)
            self.renamed_commands[command] = directive
            self._replace(directive, COMMAND_NAME)
        else:
            self.disabled_commands[command] = directive
            self.kept.append(directive)


def _overridden_by(names: Sequence[str]) -> set[str]:
    return set(map(canonical_name, names)).difference(_CUMULATIVE)


def _is_harmless_setting(directive: Directive) -> bool:
    try:
        require_harmless(directive)
    except UsageError:
        return False
    is_of_module = "." in directive.name
    return not is_of_module and directive.name not in _NOT_SETTINGS


def _split_option(name: str, value: str) -> list[str]:
    """Return an option's arguments. Raises `UsageError` if a server would see further flags."""
    if not re.fullmatch(r"\w[\w.-]*", name):
        raise UsageError("--option takes NAME=VALUE, where NAME is the name of one directive")
    try:
        arguments = shlex.split(value) or [""]
    except ValueError as e:
        raise UsageError(f"--option {name}={value}: {e}") from e
    if any(each.startswith("--") for each in arguments):
        raise UsageError(
            f"--option {name} contains a flag; pass each directive as its own --option"
        )
    return arguments
