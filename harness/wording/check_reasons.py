"""Words the reason of a single check for the terminal."""

from harness.history.results import Verdict
from harness.manual import with_installed_pages


def reason_of(check: Verdict) -> str:
    """Return why a check has its result, and the section of the manual if that is a finding."""
    is_finding = check.valid is not True or check.further_possible != check.possible
    return with_installed_pages(check.with_guide(check.finding) if is_finding else check.why)
