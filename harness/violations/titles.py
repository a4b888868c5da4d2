"""Readable titles of checks, for the terminal and the reports.

A title states the property that a check tests, or names the quantity that it measures. Next to an
unknown result or a measurement, a statement would read as a finding, so a neutral topic replaces
it. Files, JSON, JUnit and baselines use the ids, which never change.
"""

from harness.violations.checks import CHECKS


def title(check_id: str, decided: bool = True) -> str:
    """Return the title of a check.

    A plug-in's check, or a model of `harness check`, is titled by its id: `no-double-spend` becomes
    `No double spend`.

    Args:
        decided: Whether the check passed or failed. False if it is unknown or only a measurement.
    """
    if check := CHECKS.get(check_id):
        return check.title if decided else check.topic or check.title
    words = check_id.replace("-", " ").replace("_", " ").strip()
    return words[:1].upper() + words[1:] or check_id
