"""The workload of `harness up` for a database whose protocol the harness cannot record."""

from collections.abc import Mapping, Sequence

from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import Generator
from harness.history.results import Results
from harness.judging.checked_run import CheckedRun
from harness.plugins.applications.checking.result import with_application_result
from harness.spec import Spec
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

    def with_own_checkers(self, common: Mapping[str, Checker], spec: Spec, /) -> dict[str, Checker]:
        return dict(common)

    def with_own_result(self, results: Results, spec: Spec, /) -> Results:
        """Add an unknown result if --application-must-pass or --fail-on requires one."""
        return with_application_result(results, spec)

    def with_redacted_checks(self, checked: CheckedRun, stored: Results, /) -> Results:
        return checked.results

    def notes(self) -> Sequence[str]:
        return ["only crashes and recovery were checked; `harness run` also checks consistency"]
