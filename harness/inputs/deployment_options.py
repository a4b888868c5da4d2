"""The values of the environments' options, such as container names and SSH hosts.

The class `Place`, which holds them, is generated at import, with one field per declared option, and
is stored in test.json. Unlike a dictionary, it rejects misspelt names.
"""

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from harness.errors import UsageError
from harness.inputs.env_options import Option
from harness.inputs.quantities import split_list
from harness.inputs.user_errors import describe_exception
from harness.printing import echo
from harness.registry import load, names

GROUP: Final = "harness.options"
# The Python type and the default value of each kind of option.
TYPES: Final[dict[str, tuple[Any, Any]]] = {
    "text": (str | None, None),
    "names": (str | None, None),
    "switch": (bool, False),
}


def load_declared_options(group: str) -> Iterator[Option]:
    """Yield the options that a group's entry points declare. Invalid declarations are skipped with
    a warning, so that one broken package does not break every command.
    """
    # Maps each name and flag in use to its owner. `given` is reserved, because it is a method of
    # `Place`.
    taken = {"given": "Place"}
    for name in names(group):
        try:
            options: list[Option] = list(load(group, name))
            identifiers = [identifier for each in options for identifier in (each.name, each.flag)]
            if duplicates := sorted(
                identifier
                for identifier in identifiers
                if identifier in taken or identifiers.count(identifier) > 1
            ):
                owner = taken.get(duplicates[0], "another option")
                raise UsageError(f"{duplicates[0]} is already used by {owner}")
        except Exception as e:  # importing a module may raise anything
            why = e if isinstance(e, UsageError) else describe_exception(e)
            echo(f"warning: ignoring the options of {name}: {why}", err=True)
        else:
            taken |= dict.fromkeys(identifiers, name)
            yield from options


DECLARED_OPTIONS: Final = tuple(load_declared_options(GROUP))


def _struct_field_for(option: Option) -> tuple[str, Any, Any]:
    kind, default = (tuple[str, ...], ()) if option.several else TYPES[option.kind]
    return option.name, kind, default


_Declared: Any = msgspec.defstruct(
    "_Declared",
    map(_struct_field_for, DECLARED_OPTIONS),
    frozen=True,
    kw_only=True,
    omit_defaults=True,
)


class Place(_Declared):  # type: ignore[misc]  # its fields are those that are declared
    """The values of the environments' command-line options. Unset options are None, False or
    empty."""

    def __post_init__(self) -> None:
        for option in DECLARED_OPTIONS:
            value = getattr(self, option.name)
            if option.kind == "names" and value is not None:
                msgspec.structs.force_setattr(self, option.name, ",".join(split_list(value)))

    def given(self) -> dict[str, str | None]:
        """Return the options that are set, as command-line flags with their values."""
        flags: dict[str, str | None] = {}
        for option in options_set_in(self):
            value = getattr(self, option.name)
            if option.several:
                flags |= {f"{option.flag}={each}": None for each in value}
            else:
                flags[option.flag] = None if value is True else value
        return flags


def options_set_in(place: Place) -> list[Option]:
    """Return the declarations of the environment options that have a value in `place`."""
    return [option for option in DECLARED_OPTIONS if getattr(place, option.name)]


def node_naming_option(place: Place) -> Option | None:
    """Return the environment option that is set and lists the nodes by name, or None."""
    return next((option for option in options_set_in(place) if option.node), None)


def named_node_count(place: Place) -> int | None:
    """Return the number of nodes that an environment option lists by name.

    Returns None if no such option is set.
    """
    option = node_naming_option(place)
    return None if option is None else len(getattr(place, option.name).split(","))


def example_deployment(environment: str) -> Place:
    """Return example options that suffice to construct an environment, but not to open it."""
    return Place(
        **{
            option.name: (option.example,) if option.several else option.example
            for option in DECLARED_OPTIONS
            if environment in option.environments and option.example is not None
        }
    )


def environment_of(asked: str | None, place: Place, addresses: str | None) -> str:
    """Return the name of the environment that the command-line options select.

    Args:
        asked: The explicitly requested environment, if any.
        place: The environment options, which may imply another environment; see `Option.means`.
        addresses: The addresses of already running servers, if any.
    """
    found = asked or ""
    for option in options_set_in(place):
        found = option.means.get(found, found)
    return found or ("external" if addresses else "local")
