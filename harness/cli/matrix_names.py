"""Gives the tests of a matrix distinct names, by labelling them with the options that differ."""

import itertools
import re
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from harness.campaigns.matrix import Matrix
from harness.cli.arguments import join_arguments, options_of, split_arguments
from harness.cli.option_sets import option_sets
from harness.inputs.stored_secrets import SecretHider
from harness.printing import escape_unprintable

PATH_KEYS = (
    "config",
    "sentinel-config",
    "acl-file",
    "binary",
    "plan",
    "database",
    "option.include",
)
# Baselines refer to names, so a label that release 0.6 hid stays hidden, even without a secret.
_ALWAYS_HIDDEN_KEY = re.compile(
    r"(?i)^option\.(user|rename-command)$"
    r"|\..*(secret|token|pass|pwd|auth|credential|(api|access|private).?key)"
)


def named_tests(matrices: Sequence[Matrix]) -> list[Matrix]:
    """Return one matrix for each test, with a --variant wherever its name would be ambiguous.

    A label depends only on the set of tests with the same name, and not on their order.
    """
    options = options_of("run")
    tests = [
        replace(test, options=tuple(join_arguments(split_arguments(test.options, options))))
        for matrix in matrices
        for test in matrix.tests()
    ]
    by_name: dict[str, list[int]] = {}
    for index, test in enumerate(tests):
        by_name.setdefault(next(test.cells()).name, []).append(index)
    for indices in by_name.values():
        labels = _labels([_settings(tests[index]) for index in indices])
        for index, label in zip(indices, labels, strict=True):
            if label:
                others = (e for e in tests[index].options if not e.startswith("--variant="))
                tests[index] = replace(tests[index], options=(*others, f"--variant={label}"))
    return tests


def _settings(test: Matrix) -> dict[str, str]:
    """Return the run options of a test by key, without the login passwords and --disposable."""
    # Different faults can share a name, which abbreviates their parameters.
    settings = {"nemesis": next(test.cells()).faults}
    options = test.with_consent(disposable=False).without_passwords().options
    for each in split_arguments(options, options_of("run")):
        earlier = [settings[each.key]] if each.accumulates and each.key in settings else []
        settings[each.key] = ",".join([*earlier, each.value])
    return settings


def _labels(tests: Sequence[Mapping[str, str]]) -> list[str]:
    """Return the label of each test, given its settings; all are empty if nothing differs."""
    values = {key: {test.get(key) for test in tests} for key in sorted(set().union(*tests))}
    differing = [key for key in values if len(values[key]) > 1]
    if not differing:
        return [""] * len(tests)
    labels = []
    for test in tests:
        parts = [_describe(key, test[key], values[key]) for key in differing if key in test]
        labels.append(" ".join([test.get("variant", ""), *parts]).strip() or "default")
    # Different settings can have the same description, for example if their values are hidden.
    identities = [tuple(sorted(test.items())) for test in tests]
    pairs = sorted(set(zip(labels, identities, strict=True)))
    for index, label in enumerate(labels):
        if len(alike := [identity for other, identity in pairs if other == label]) > 1:
            labels[index] += f" #{alike.index(identities[index]) + 1}"
    return labels


def _describe(key: str, value: str, alternatives: set[str | None]) -> str:
    if _has_secret(key, value) or _ALWAYS_HIDDEN_KEY.search(key):
        value = "hidden"
    elif key in PATH_KEYS:  # a name should not depend on the location of the checkout
        folders = value.split("/")[:-1]
        prefixes = itertools.accumulate((f"{folder}/" for folder in folders), initial="")
        shared = [p for p in prefixes if all((e or value).startswith(p) for e in alternatives)]
        value = value.removeprefix(shared[-1])
    return escape_unprintable(f"{key.removeprefix('option.')}={value}")


def _has_secret(key: str, value: str) -> bool:
    flag, _, name = key.partition(".")
    if any(each.may_be_secret(flag, value) for each in option_sets()):
        return True  # a label appears in the job's summary, in JUnit and in the report
    option = [f"--{flag}", *(["name"] if flag == "fault-command" else [])]
    option.append(f"{name}={value}" if name and flag != "fault-command" else value)
    return SecretHider().arguments(option) != option
