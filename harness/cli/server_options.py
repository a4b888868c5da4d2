"""The options that `harness run` and `harness up` share to configure and locate the servers."""

import os
from collections.abc import Callable
from typing import Any

import click

from harness.cli.completion import name_completer
from harness.inputs.credentials import SENTINEL_PASSWORD_VARIABLE
from harness.inputs.deployment_options import DECLARED_OPTIONS
from harness.inputs.description_file import read_description
from harness.inputs.env_options import Option

SERVER_GROUPS = {
    "Servers": "--config --sentinel-config --option --binary --command --database --without "
    "--answers-as --port --bug --disposable",
    "Authentication and TLS": "--user --password --password-command --acl-file --sentinel-user "
    "--sentinel-password --tls --tls-ca --tls-cert --tls-key --key-prefix",
    "Environments": " ".join(
        ["--env", *(option.flag for option in DECLARED_OPTIONS), "--env-option"]
    ),
}

ENVIRONMENT_OPTION = click.option(
    "--env",
    "environment",
    default=None,
    shell_complete=name_completer("harness.environments"),
    metavar="NAME",
    help="Where to run, such as local or docker. See `harness list "
    "environments`, or pass module:Class.  [default: local; external if --nodes has addresses]",
)
FAULT_COMMAND_OPTION = click.option(
    "--fault-command",
    "fault_commands",
    nargs=2,
    multiple=True,
    metavar="NAME 'begin=…;heal=…;probe=…'",
    help="Define a custom fault by shell commands: `begin` injects it, `heal` removes it, and "
    "`probe` must succeed while it is in effect. 'request=…' instead requests one failover from a "
    "provider, and waits for the new primary. Can be repeated.",
)
DISPOSABLE_OPTION = click.option(
    "--disposable",
    is_flag=True,
    help="Declare that the servers' existing data may be lost. Without this, a run that could "
    "erase or evict existing data asks at a terminal, and otherwise is refused.",
)
SERVER_CONFIG_OPTION = click.option(
    "--option",
    "options",
    multiple=True,
    metavar="NAME=VALUE",
    help="Set a configuration option of the server or target, such as appendonly=yes. Can be "
    "repeated.",
)
CONFIG_FILE_OPTION = click.option(
    "--config",
    type=click.Path(readable=False),
    metavar="FILE",
    help="Start Redis or Valkey with the settings of this redis.conf or Compose file. Its "
    "addresses, paths and passwords are replaced, and --option overrides it. See "
    "docs/reference/configuration-files.md.",
)
SENTINEL_CONFIG_FILE_OPTION = click.option(
    "--sentinel-config",
    type=click.Path(readable=False),
    metavar="FILE",
    help="Start the Sentinels of --target sentinel with the settings of this sentinel.conf.",
)
BINARY_OPTION = click.option(
    "--binary",
    default=None,
    metavar="PATH",
    help="Server executable to start. Use it to test another version of redis-server, for example.",
)
DATABASE_OPTION = click.option(
    "--database",
    default=None,
    metavar="FILE",
    callback=lambda context, option, path: None if path is None else read_description(path),
    help="Test the cluster that the table [database] of a test file describes. Passing the test "
    "file itself implies this option. See docs/guides/my-database.md.",
)
WITHOUT_OPTION = click.option(
    "--without",
    multiple=True,
    metavar="COMMANDS",
    help="Redis commands that the harness must not send, such as WATCH,XADD, because they are "
    "incomplete or have a known bug. Commands that the server rejects are detected "
    "automatically.",
)
ANSWERS_AS_OPTION = click.option(
    "--answers-as",
    default=None,
    metavar="VERSION",
    help="Version of Redis or Valkey whose replies the server must match, such as redis-7.0.  "
    "[default: the version that the server reports]",
)
USER_OPTION = click.option(
    "--user", "username", default=None, metavar="USER", help="ACL user to log in as."
)
PASSWORD_OPTION = click.option(
    "--password",
    envvar="HARNESS_PASSWORD",
    default=None,
    show_envvar=True,
    metavar="PASSWORD",
    help="Password of the servers. It is never written to the results.",
)
PASSWORD_COMMAND_OPTION = click.option(
    "--password-command",
    default=None,
    metavar="COMMAND",
    help="Shell command that prints the password of running servers, such as an IAM token. It "
    "overrides --password, and runs again when the password expires.",
)
ACL_FILE_OPTION = click.option(
    "--acl-file",
    type=click.Path(readable=False),
    metavar="FILE",
    help="Start --target memorydb with the users of this Redis ACL file. Your programs receive the "
    "login of --user.",
)
SENTINEL_USER_OPTION = click.option(
    "--sentinel-user",
    default=None,
    metavar="USER",
    help="ACL user of running Sentinels that have their own login.",
)


def _export_sentinel_password(context: click.Context, _: object, password: str | None) -> None:
    """Put the password into the environment until the command ends."""
    if password is not None:
        if (before := os.environ.get(SENTINEL_PASSWORD_VARIABLE)) is None:
            context.call_on_close(lambda: os.environ.pop(SENTINEL_PASSWORD_VARIABLE, None))
        else:
            context.call_on_close(lambda: os.environ.update({SENTINEL_PASSWORD_VARIABLE: before}))
        os.environ[SENTINEL_PASSWORD_VARIABLE] = password


SENTINEL_PASSWORD_OPTION = click.option(
    "--sentinel-password",
    envvar=SENTINEL_PASSWORD_VARIABLE,
    show_envvar=True,
    expose_value=False,
    callback=_export_sentinel_password,
    metavar="PASSWORD",
    help="Password of running Sentinels that have their own login. It is never written to the "
    "results.",
)
TLS_OPTION = click.option(
    "--tls",
    is_flag=True,
    help=(
        "Connect with TLS. With --application or --driver, your program's connections use TLS too."
    ),
)
TLS_CA_OPTION = click.option(
    "--tls-ca", default=None, metavar="FILE", help="CA certificates to trust."
)
TLS_CERT_OPTION = click.option(
    "--tls-cert",
    default=None,
    metavar="FILE",
    help="PEM file with the client certificate, for mutual TLS.",
)
TLS_KEY_OPTION = click.option(
    "--tls-key",
    default=None,
    metavar="FILE",
    help="PEM file with the private key of the client certificate, without a passphrase.  "
    "[default: read from --tls-cert]",
)
KEY_PREFIX_OPTION = click.option(
    "--key-prefix",
    default=None,
    metavar="TEXT",
    help="Begin the harness's own keys and channels on running servers with this text, such as "
    "app: for an ACL user limited to ~app:*. The run's unique prefix follows it.",
)


def deployment_options(help_of: Callable[[Option], str]) -> Callable[[Any], Any]:
    """Return a decorator that adds the options of all environments to a command.

    Args:
        help_of: Returns an option's help text. An option without text is omitted.
    """

    def add_options(command: Any) -> Any:
        # Reversed, because decorators apply from the bottom up.
        for option in reversed(DECLARED_OPTIONS):
            if help_of(option):
                command = click.option(
                    option.flag,
                    option.name,
                    is_flag=option.kind == "switch",
                    multiple=option.several,
                    metavar=option.metavar,
                    help=help_of(option),
                )(command)
        return command

    return add_options
