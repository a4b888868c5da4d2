"""How `harness up` reads a test file that was written for `harness run`."""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from harness.cli.file_faults import FAULTS
from harness.cli.file_requests import HARMLESS, FileRules
from harness.inputs.description_file import TABLE as DATABASE
from harness.inputs.toml_file import KeyPath, TomlFile

HARMLESS_FOR_UP: Final = {
    "your programs are the workload": (
        "workload", "workload-option", "concurrency", "rate", "client-processes", "timeout",
        "clients", "value-size", "keys", "time-limit", "overtime", "application-variable",
    ),
    "`harness fault` decides when faults begin": ("interval", "hold", "rest", "storm", "seed"),
}  # fmt: skip


class UpRules(FileRules):
    """`harness up` runs no workload, and `harness fault` selects the faults later."""

    harmless = HARMLESS | HARMLESS_FOR_UP
    selects_faults = False

    def implied_keys(self, keys: Collection[str]) -> Sequence[str]:
        # The description includes the driver, for its own steps.
        return ("driver",) if DATABASE in keys else ()

    def dropped_tables(self, file: TomlFile) -> Iterator[tuple[KeyPath, str]]:
        for name in file.content.get(FAULTS, {}):
            yield (FAULTS, name), "remove the table, and pass its parameters to `harness fault`"
