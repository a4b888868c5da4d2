"""Renamed methods, attributes and parameters keep working under their released names."""

import inspect
import pkgutil
import re
from types import SimpleNamespace

import pytest

from harness.compat.old_members import RENAMED_MEMBERS
from harness.compat.old_parameters import RENAMED_PARAMETERS
from harness.compat.renamed import add_old_members

OLD = "ignore:.* has been renamed to :DeprecationWarning"


def test_old_member_forwards_to_an_existing_member_with_a_warning():
    for name in RENAMED_MEMBERS:
        check_old_members(name)


def check_old_members(name):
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


def class_with_a_renamed_method():
    class Current:
        def run(self):
            return self.new_name()

        def new_name(self):
            return ["current"]

    add_old_members(Current, {"old_name": "new_name"})
    return Current


@pytest.mark.filterwarnings(OLD)
def test_current_code_calls_overrides_of_an_old_name_which_can_call_super():
    current = class_with_a_renamed_method()

    with pytest.warns(DeprecationWarning, match="Current.old_name has been renamed to new_name"):

        class Child(current):
            def old_name(self):
                return ["child", *super().old_name()]

    class Grandchild(Child):
        def old_name(self):
            return ["grandchild", *Child.old_name(self), *current.old_name(self)]

    class Mixin:
        def old_name(self):
            return ["mixin"]

    assert Child().run() == ["child", "current"]
    assert Grandchild().run() == ["grandchild", "child", "current", "current"]
    assert type("Mixed", (Mixin, current), {})().run() == ["mixin"]
    assert type("Plain", (current,), {})().run() == current().run() == ["current"]


@pytest.mark.filterwarnings(OLD)
def test_old_name_calls_an_override_of_the_new_name():
    class Child(class_with_a_renamed_method()):
        def new_name(self):
            return ["child"]

    assert Child().old_name() == Child().run() == ["child"]


def test_old_parameter_is_mapped_to_an_existing_parameter():
    for name, renamed in RENAMED_PARAMETERS.items():
        parameters = inspect.signature(pkgutil.resolve_name(name)).parameters
        for old, new in renamed.items():
            assert old not in parameters, name
            assert new in parameters, name


@pytest.mark.filterwarnings(OLD)
def test_released_functions_and_classes_accept_their_old_keywords():
    from harness.clients.switchboard import Switchboard
    from targets.engine.listpack import pack

    with pytest.warns(DeprecationWarning, match="parameter words of pack has been renamed"):
        assert pack(words=[b"a", b"1"]) == pack([b"a", b"1"])
    with pytest.warns(DeprecationWarning, match="parameter turns of ConnectionPool"):
        Switchboard(topology=None, open_to=None, turns=None)


@pytest.mark.filterwarnings(OLD)
def test_subclasses_can_mix_overrides_of_the_old_and_the_new_name():
    class Child(class_with_a_renamed_method()):
        def old_name(self):
            return ["child", *super().old_name()]

    class Grandchild(Child):
        def new_name(self):
            return ["grandchild", *super().new_name()]

    assert Grandchild().run() == ["grandchild", "child", "current"]
