"""What an environment says of an option of its own, so that no other file has to name it.

An environment declares its options in a light module beside it, a sequence that is registered by an
entry point in the group `harness.options`. They are read to parse a command line, when neither the
environment nor its libraries are loaded, so that module imports nothing of `harness` but this one.
`harness.inputs.placement` reads all declarations.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, get_args

import msgspec

from harness.errors import UsageError

Kind = Literal["text", "names", "switch"]


class Option(msgspec.Struct, frozen=True, kw_only=True):
    """An option of environments.

    `name`: of its value in `Place`, and so in test.json. `flag`: on the command line; without one,
    `--` and the name. `metavar`: what stands for its value in the help. `kind`: a text, names with
    commas between them, or a switch, which has no value. `several`: it may be given several times.

    `environments`: those that take it. `means`: the environment that it leads to, by the one that
    was asked for, "" where none was; it applies after those of the options declared before.
    `node`: what each of its names is called, where each of them is a node. `example`: a value for
    `harness list`, if an environment can't be made without one. `looked_at`: its help in `harness
    doctor`, if that takes it."""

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
