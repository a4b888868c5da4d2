"""The syntax of the placeholders in a cluster's description, such as `{port}` or `{n1.address}`.

Only a name in braces is a placeholder, so JSON objects and the repetition counts of regular
expressions need no escapes. `{{name}}` stands for the literal text `{name}`.
"""

import re
from collections.abc import Callable, Sequence
from typing import Final

_NAME: Final = r"[A-Za-z_][\w.-]*"
_PLACEHOLDER: Final = re.compile(rf"\{{(\{{{_NAME}\}})\}}|\{{({_NAME})\}}")
PEER_LISTS: Final = ("peers", "others")
# Each named port has these placeholders too, after its name and an underscore.
PORT_FIELDS: Final = ("host", "port", "listen", "address", "address_host", "address_port")


def names_in(template: str) -> list[str]:
    """Return the names of the placeholders in a template."""
    return [found[2] for found in _PLACEHOLDER.finditer(template) if found[2]]


def expand(template: str, value_of: Callable[[str], str]) -> str:
    """Replace the placeholders in a template. Values are not expanded again."""
    return _PLACEHOLDER.sub(lambda found: found[1] or value_of(found[2]), template)


def port_fields(ports: Sequence[str]) -> dict[str, tuple[str, str]]:
    """Return the port's name and the entry of `PORT_FIELDS` for each placeholder of an address."""
    named = {f"{port}_{field}": (port, field) for port in ports for field in PORT_FIELDS}
    return {field: ("client", field) for field in PORT_FIELDS} | named
