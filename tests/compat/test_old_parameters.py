"""Renamed parameters of functions keep working under their released names."""

import inspect
import pkgutil

import pytest

from harness.compat.old_parameters import RENAMED_PARAMETERS

OLD = "ignore:.* has been renamed to :DeprecationWarning"


def test_old_parameter_is_mapped_to_an_existing_parameter():
    for name, renamed in RENAMED_PARAMETERS.items():
        parameters = inspect.signature(pkgutil.resolve_name(name)).parameters
        for old, new in renamed.items():
            assert old not in parameters, name
            assert new in parameters, name


@pytest.mark.filterwarnings(OLD)
def test_released_functions_accept_their_old_keywords():
    from targets.engine.listpack import pack

    with pytest.warns(DeprecationWarning, match="parameter words of pack has been renamed"):
        assert pack(words=[b"a", b"1"]) == pack([b"a", b"1"])
