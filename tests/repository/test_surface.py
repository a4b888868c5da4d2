"""The commands, options, routes, JSON fields and Python names that the manual shows exist."""

import pytest

from tests.support import surface


@pytest.mark.system
def test_the_interfaces_that_the_manual_shows_remain() -> None:
    recorded = surface.recorded()
    lost = sorted(item for item in recorded if not surface.is_provided(item))
    assert not lost, "restore these, or remove them from surface.txt and give an upgrade step"
    assert not sorted(surface.shown() - recorded), "run python -m tests.support.surface"


@pytest.mark.parametrize(
    ("name", "exists"),
    [
        ("harness.Workload.options", True),
        ("harness.Workload.missing", False),
        ("harness.run(listeners)", True),
        ("harness.run(missing)", False),
        ("harness.generators.mix", True),
        ("harness.missing.mix", False),
    ],
)
def test_a_missing_member_parameter_or_module_is_noticed(name: str, exists: bool) -> None:
    assert surface.resolves(name) is exists
