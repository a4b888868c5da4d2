"""Renamed methods and attributes keep working under their released names."""

import inspect
import pkgutil
import re
from types import SimpleNamespace

import pytest

from harness.compat.old_members import RENAMED_MEMBERS


@pytest.mark.parametrize("name", RENAMED_MEMBERS)
def test_old_member_forwards_to_an_existing_member_with_a_warning(name):
    cls = pkgutil.resolve_name(name)
    for old, new in RENAMED_MEMBERS[name].items():
        assert hasattr(cls, new) or re.search(rf"\b{new}\b", inspect.getsource(cls))
        alias, instance = vars(cls)[old], SimpleNamespace()
        with pytest.warns(DeprecationWarning, match=f"renamed to {new}"):
            alias.__set__(instance, 7)
        with pytest.warns(DeprecationWarning, match=f"renamed to {new}"):
            assert alias.__get__(instance, cls) == getattr(instance, new) == 7
        alias.__delete__(instance)
        assert not vars(instance)
