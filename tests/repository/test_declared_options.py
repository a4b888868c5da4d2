"""Only `harness/environments` may refer to the options specific to an environment."""

import re
from pathlib import Path

import pytest

from harness.inputs.deployment_options import DECLARED_OPTIONS

ROOT = Path(__file__).resolve().parents[2]


def options_mentioned_in(text: str) -> set[str]:
    """Return the names of the environment options that a source text mentions.

    A flag or a name with an underscore counts anywhere. A one-word name could mean something else,
    so it counts only as an attribute of `place` or an argument of `Place`.
    """
    found = set()
    for option in DECLARED_OPTIONS:
        if option.flag not in text and option.name not in text:  # much faster than the patterns
            continue
        patterns = [
            rf"{option.flag}(?![\w-])",
            rf"\bplace\.{option.name}\b",
            rf"\bPlace\([^)]*\b{option.name}=",
        ]
        if "_" in option.name:
            patterns.append(rf"\b{option.name}\b")
        if any(re.search(pattern, text) for pattern in patterns):
            found.add(option.name)
    return found


@pytest.mark.slow
def test_only_environments_name_their_options() -> None:
    sources = [
        *ROOT.glob("harness/**/*.py"),
        *ROOT.glob("consistency_harness/**/*.py"),
        *ROOT.glob("targets/**/*.py"),
    ]
    assert len(sources) > 200
    outside = [path for path in sources if ROOT / "harness" / "environments" not in path.parents]
    named = {
        str(path.relative_to(ROOT)): options_mentioned_in(path.read_text()) for path in outside
    }
    assert {path: names for path, names in named.items() if names} == {
        # An application can be a service of the database's Compose project.
        "harness/plugins/applications/running/compose_services.py": {"compose_project"}
    }


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ('@click.option("--known-hosts", default=None)', {"known_hosts"}),
        ("if spec.place.hosts is None:", {"hosts"}),
        ('Place(hosts=HOSTS, service="redis")', {"hosts", "service"}),
        ('PLACE = ("compose_project",)', {"compose_project"}),
        ("--hosts-file of known hosts, a service with labels", set()),
    ],
)
def test_option_name_outside_its_environment_is_detected(text: str, found: set[str]) -> None:
    assert options_mentioned_in(text) == found
