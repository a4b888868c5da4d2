"""The workload of `harness up` for a database whose protocol the harness cannot record."""

from collections.abc import Sequence

from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import Generator
from harness.workloads.base import Workload
from harness.workloads.consistency import MODELS


class Unrecorded(Workload):
    """Has no operations, so that only the checks of crashes and recovery apply."""

    name = "application"
    uses_key_prefix = False
    weaker_models = MODELS  # no claim is checked, so any claim is acceptable

    def generator(self) -> Generator:
        raise UsageError("only Redis clients can be recorded; use `harness up` or another workload")

    def claims(self) -> dict[str, Checker]:
        return {}

    def notes(self) -> Sequence[str]:
        return ["only crashes and recovery were checked; `harness run` also checks consistency"]
