"""The options for applications, and their rules. `harness up` shares some with `harness run`."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

import click
from click.core import ParameterSource

from harness.cli.option_sets import OptionSet
from harness.cli.parameters import Time
from harness.errors import UsageError
from harness.inputs.stored_secrets import is_template
from harness.spec import APPLICATION, APPLICATION_TIME_LIMIT_S, parse_options, services_label

APPLICATION_MUST_PASS_OPTION = click.option(
    "--application-must-pass",
    is_flag=True,
    help="Also fail on the client-side findings that rest on a deadline or an inference, such as a "
    "worker that never resumes.  [default: only the program's exit code and proofs count]",
)
FAIL_ON_OPTION = click.option(
    "--fail-on",
    multiple=True,
    metavar="ID",
    help="Treat the warnings of this client-side check, such as sent-again, as failures. Implies "
    "--application-must-pass. Can be repeated.",
)
MAY_LOSE_OPTION = click.option(
    "--may-lose",
    multiple=True,
    metavar="PATTERN",
    help="Tolerate lost writes to the application's keys that match this glob pattern, such as "
    "'cache:*'. Can be repeated.",
)
MUST_KEEP_OPTION = click.option(
    "--must-keep",
    multiple=True,
    metavar="PATTERN",
    help="Tolerate no lost write to the keys that match this glob pattern, such as 'order:*', "
    "regardless of --may-lose and --max-loss. Can be repeated.",
)
OPTIONS: Final = (
    click.option(
        "--application",
        default=None,
        metavar="'COMMAND …'",
        help="Run your own program as the workload. It finds the database through REDIS_URL and "
        "other environment variables; see docs/guides/my-application.md.",
    ),
    click.option(
        "--application-service",
        "application_services",
        multiple=True,
        metavar="SERVICE",
        help="Record this service of the Compose project as the application. It is paused, and its "
        "database connections are reset, at both ends of the run. Can be repeated.",
    ),
    APPLICATION_MUST_PASS_OPTION,
    FAIL_ON_OPTION,
    MAY_LOSE_OPTION,
    MUST_KEEP_OPTION,
    click.option(
        "--for",
        "repeat_s",
        type=Time(least=0.1),
        default=None,
        help="Run the application repeatedly for this long, such as 60s.  [default: run it once]",
    ),
    click.option(
        "--dns-ttl",
        "dns_ttl_s",
        type=Time(),
        help="Give the application a host name whose address changes at each failover, and allow "
        "it to cache the address for this long, such as 5s. Needs Linux.  [default: a fixed IP "
        "address]",
    ),
    click.option(
        "--application-variable",
        "application_variables",
        multiple=True,
        metavar="NAME=VALUE",
        help="Set an environment variable for the application, such as 'CACHE_URL={url}'. Can be "
        "repeated.",
    ),
    click.option(
        "--keep-values",
        is_flag=True,
        help="Keep the application's values in the stored history. By default, long values are "
        "replaced by hashes after the check.",
    ),
)
APPLICATION_FLAGS: Final = (
    "--application",
    "--application-service",
    "--application-variable",
    "--dns-ttl",
    "--may-lose",
    "--must-keep",
)


class ApplicationOptions(OptionSet):
    """The options with which the user's own program replaces the workload."""

    options = OPTIONS
    examples: Mapping[str, str] = {
        "Run your own tests while nodes are killed": (
            "harness run --target sentinel --nemesis kill --application 'pytest tests'"
        ),
    }
    starter = """\
# To test your own program, replace the workload with its command.
# application = "pytest tests"
# Also fail if the client of that program does not recover from a fault.
application-must-pass = true
"""
    replaces: Mapping[str, Sequence[str]] = {
        "application": ("--workload", "--driver"),
        "application_services": ("--workload", "--driver"),
        "workload": APPLICATION_FLAGS,
        "workloads": APPLICATION_FLAGS,
        "driver": APPLICATION_FLAGS,
        "repeat_s": ("--time-limit",),
    }
    requirements = (
        "must-keep", "fail-on", "application-must-pass", "application", "application-service",
        "dns-ttl",
    )  # fmt: skip
    often_misplaced = ("application", "application-must-pass", "fail-on", "may-lose", "must-keep")

    def read(self, given: dict[str, Any]) -> bool:
        variables = given["application_variables"]
        given["application_variables"] = parse_options(variables, "--application-variable")
        services = None if given["application"] else services_label(given["application_services"])
        given["application"] = services or given["application"]
        if given["application"] is None:
            if given["workload"] == APPLICATION:
                raise UsageError("--workload application requires --application 'COMMAND …'")
            return False
        given["workload"] = given["workload"] or APPLICATION
        source = click.get_current_context().get_parameter_source("time_limit_s")
        if services and given["repeat_s"] is None:  # a service is not expected to exit
            given["repeat_s"] = given["time_limit_s"]
        elif source is ParameterSource.DEFAULT:
            given["time_limit_s"] = APPLICATION_TIME_LIMIT_S
        elif given["repeat_s"] is not None:
            raise UsageError("--for already sets the length of the run: remove --time-limit")
        return True

    def unused_settings(
        self, command: str, flags: Collection[str], typed: Collection[str]
    ) -> Mapping[str, str]:
        has_application = "application" in typed or "--application" in flags
        has_application |= "application_services" in typed or "--application-service" in flags
        unused = {}
        if command != "hunt" and not has_application:
            unused["--for"] = "there is no application to repeat"
        has_client = has_application or "driver" in typed or "--driver" in flags
        if not has_client and command != "up":
            # Without an application, none can fail. The key is not reported as ignored, because
            # `harness init` sets it for an application that the user adds later.
            unused |= {"--application-must-pass": "", "--fail-on": ""}
        return unused

    def may_be_secret(self, key: str, value: str) -> bool:
        return key == "application-variable" and not is_template(value)
