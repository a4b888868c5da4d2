"""Shows the server's version in the name of a variant that changes the binary.

Only the headings change. Folders, JUnit and baselines keep the stored label, so that a test has
the same name after an upgrade.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from harness.results.listing import Entry

Subject = tuple[str, str]  # a target, and the stored label of a variant
# A path may contain spaces. It ends at the label's next setting, or at its number.
_BINARY_SETTING: Final = re.compile(r"(?<!\S)binary=(.+?)(?= [\w.-]+=| #\d+$|$)")


def subject_names(
    found: Sequence[Entry], variants: Mapping[Subject, str] | None = None
) -> dict[Subject, str]:
    """Name each (target, variant): by the variant alone, if no scenario repeats that name.

    `variants` is the result of `variants_with_versions`, by default for `found`.
    """
    variants = variants or variants_with_versions(found)
    short = {(r.target, r.variant): variants[r.target, r.variant] or r.target for r in found}
    cells = {(run.workload, run.nemesis, run.target, run.variant) for run in found}
    if len({(*cell[:2], short[cell[2:]]) for cell in cells}) == len(cells):
        return short
    return {subject: f"{subject[0]} {variants[subject]}".strip() for subject in short}


def variants_with_versions(found: Sequence[Entry]) -> dict[Subject, str]:
    """Return the name to show for each variant. The variants of a target keep distinct names."""
    by_target: dict[str, dict[str, set[str]]] = {}
    for run in found:
        versions = by_target.setdefault(run.target, {}).setdefault(run.variant, set())
        if re.search(r"\d", run.version):  # otherwise the server reported no version
            versions.add(run.version)
    names: dict[Subject, str] = {}
    for target, variants in by_target.items():
        known = {label: min(each) for label, each in variants.items() if len(each) == 1}
        shown = {label: _with_version(label, known) for label in variants}
        are_distinct = len(set(shown.values())) == len(shown)
        names |= {(target, label): shown[label] if are_distinct else label for label in shown}
    return names


def _with_version(label: str, versions: Mapping[str, str]) -> str:
    """Return a label with its version, given the version of each variant of the same target."""
    if not label or label not in versions:
        return label
    version = versions[label]
    if (setting := _BINARY_SETTING.search(label)) is None:
        adds_nothing = len(set(versions.values())) == 1 or version in label
        return label if adds_nothing else f"{label} ({version})"
    alike = (_BINARY_SETTING.search(each) for each in versions if versions[each] == version)
    has_twin = any(each is None or each[1] != setting[1] for each in alike)
    return label.replace(setting[0], f"{version} ({setting[1]})" if has_twin else version)
