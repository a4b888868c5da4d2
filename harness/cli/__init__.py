"""The command line: each command turns options into a spec, calls the pipeline and prints text.

`commands` lists the commands, and `output` has what they print and write.
"""

from harness.cli.commands import cli, run_command

__all__ = ["cli", "run_command"]
