"""The preloaded library: where it is, how a process gets it, and what it is told."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from harness.environments.shell import Shell
from harness.errors import EnvironmentFailed, UsageError
from harness.native import _core

NAME: Final = "libharness-preload.so"
OWN: Final = ".harness"  # its folder in each data directory
DATA, CLOCK = "HARNESS_DATA", "HARNESS_CLOCK"


def library() -> Path:
    """Return the library of this installation. Raises `UsageError`."""
    path = Path(_core.__file__).with_name(NAME)
    if not path.is_file():
        raise UsageError(
            "disk and clock faults on real servers require 64-bit Linux, and this installation has "
            f"no {NAME}; run the harness on 64-bit Linux, or use --env simulated"
        )
    return path


class Counters(NamedTuple):
    """What the library has counted for a data directory. `unrecorded`: lines that its journal
    lacks. `unwatched`: 1 if the kernel refused to report the server's direct system calls.
    `wall_ns`, `monotonic_ns`: by how much the clocks are ahead."""

    syncs: int
    failed_syncs: int
    failed_writes: int
    failed_reads: int
    listens: int
    unrecorded: int
    unwatched: int
    wall_ns: int
    monotonic_ns: int


@dataclass(frozen=True, kw_only=True)
class Machine:
    """The disk and the clocks of a process. `shell`: runs where the paths are valid. `clock`: the
    file of clocks that it shares; None if it has its own."""

    shell: Shell
    library: str
    data: str
    clock: str | None = None

    def variables(self) -> dict[str, str]:
        """Return those that make a process in the data directory use it."""
        return {DATA: self.data} | ({} if self.clock is None else {CLOCK: self.clock})

    def script(self, order: str, value: int = 0) -> str:
        """Return the script that gives an order, see start.c. The loader would take a path with a
        space or a colon for two."""
        given = {**self.variables(), "HARNESS_ORDER": f"{order} {value}"}
        words = " ".join(f"{name}={shlex.quote(text)}" for name, text in given.items())
        folder, _, name = self.library.rpartition("/")
        return (
            f"mkdir -p {shlex.quote(self.data)} && cd {shlex.quote(folder)} && "
            f"{words} LD_PRELOAD=./{name} sh -c : 2>&1 || true\n"
        )

    async def order(self, order: str = "tell", value: int = 0) -> Counters:
        """Give an order; return the counters after it. Raises `EnvironmentFailed`."""
        said = (await self.shell.run(self.script(order, value))).strip()
        first, *numbers = said.rpartition("\n")[2].split() or [""]
        if first != "harness":
            why = said.partition("\n")[0][:200] or "sh is statically linked"
            raise EnvironmentFailed(
                f"cannot preload the fault injection library {self.library} into sh: {why}"
            )
        return Counters(*map(int, numbers))
