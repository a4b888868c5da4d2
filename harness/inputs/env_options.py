"""Lets an environment declare its own command-line options.

The declarations are a sequence of `Option` in a small module, registered in the entry point group
`harness.options`. That module is loaded to parse the command line, before the environment and its
libraries, so it should import nothing from `harness` except this module.
`harness.inputs.deployment_options` collects the declarations.
"""

from collections.abc import Mapping
from typing import Literal, get_args

import msgspec

from harness.errors import UsageError

Kind = Literal["text", "names", "switch"]


class Option(msgspec.Struct, frozen=True, kw_only=True):
    """A command-line option that an environment declares.

    Attributes:
        name: The name under which the value is stored, in `placement.Place` and in test.json.
        flag: The flag; by default `--` and the name.
        metavar: The placeholder for the value in the help.
        kind: Free text, comma-separated names, or a switch without a value.
        several: Whether the option can be repeated.
        environments: The environments that accept the option.
        means: Maps the requested environment ("" for none) to the one that this option selects.
            Options apply in order of declaration.
        node: If the value lists the nodes, what messages call one of them, such as a host.
        example: A value for `harness list`, if the environment requires one.
        looked_at: The help text in `harness doctor`, if that command accepts the option.
    """

    name: str
    help: str
    flag: str = ""
    metavar: str | None = None
    kind: Kind = "text"
    several: bool = False
    environments: tuple[str, ...]
    means: Mapping[str, str] = {}
    node: str = ""
    example: str | None = None
    looked_at: str = ""

    def __post_init__(self) -> None:
        if not self.name.isidentifier():
            raise UsageError(f"{self.name!r} is not a valid option name: use letters, digits and _")
        if not self.flag:
            msgspec.structs.force_setattr(self, "flag", f"--{self.name.replace('_', '-')}")
        if not self.flag.startswith("--"):
            raise UsageError(f"{self.flag!r} is not a valid flag: it must start with --")
        if self.kind not in get_args(Kind):
            raise UsageError(
                f"{self.flag}: {self.kind!r} is not one of {', '.join(get_args(Kind))}"
            )
