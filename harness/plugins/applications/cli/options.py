"""The options that decide whether an application passes, shared by `harness run` and `up`."""

import click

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
