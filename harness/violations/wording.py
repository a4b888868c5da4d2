"""Renders the message templates of table.toml, and formats operations and values for them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from harness.history.operations import Pair
from harness.history.values.keyed_values import payload_of
from harness.wording.names import client_name, key_label
from harness.wording.sentences import format_count, format_duration_ms, format_value, join_with_and

if TYPE_CHECKING:
    import jinja2

MAX_NAME_CHARS: Final = 40  # limits a key or a command in a headline
MAX_VALUE_CHARS: Final = 24  # limits a value or a node name in a headline
MAX_LISTED_VALUES: Final = 3  # longer lists are only counted


def render(template: str, fields: Mapping[str, Any]) -> str:
    """Fill in a message template from table.toml. Raises if a field is missing."""
    return _compile_template(template).render(fields)


def seconds(nanos: int) -> str:
    """Format a history timestamp: `1.204 s`."""
    return f"{nanos / 1e9:.3f} s"


def process_of(pair: Pair) -> str:
    return client_name(pair.invoke.process)


def ended(pair: Pair) -> str:
    """Format the completion time of an operation, or return `never`."""
    return "never" if pair.done is None else seconds(pair.done.time)


def node_of(pair: Pair) -> str | None:
    """Return the node that replied to an operation, or the node that it was sent to."""
    return (pair.done or pair.invoke).node


def answered_by(pair: Pair) -> str:
    """Return a phrase such as ` by n1` for the node that replied; empty if it is unknown."""
    return f" by {node}" if (node := node_of(pair)) else ""


def at_node(pair: Pair) -> str:
    """Return a phrase such as ` at n1` for the node that replied; empty if it is unknown."""
    return f" at {node}" if (node := node_of(pair)) else ""


def brief(value: Any, max_chars: int = MAX_VALUE_CHARS) -> str:
    """Format a value briefly enough for a headline."""
    if value is None or value in ([], ()):
        return "nothing"
    if isinstance(value, list | tuple):
        nested = any(isinstance(each, list | tuple | dict) for each in value)
        if len(value) > MAX_LISTED_VALUES or nested:
            return format_count(len(value), "value")
        return " and ".join(brief(each, max_chars) for each in value)
    text = format_value(value, max_chars)
    return (
        format_count(len(value), "field")
        if isinstance(value, dict) and len(text) > max_chars
        else text
    )


def brief_name(name: Any, max_chars: int = MAX_VALUE_CHARS) -> str:
    """Shorten the name of a key or a node, or text that is already formatted, for a headline."""
    text = " ".join(name.split()) if isinstance(name, str) and name else format_value(name)
    return text if len(text) <= max_chars else f"{text[: max_chars - 1]}…"


def subject(noun: str, keys: Sequence[Any]) -> str:
    """Name the keys that a violation concerns: `key 4`, `keys 4 and 5`, or `the database`."""
    listed = [key_label(key) if type(key) is int else key for key in keys[:MAX_LISTED_VALUES]]
    names = [brief_name(key, MAX_NAME_CHARS // len(keys)) for key in listed]
    if not names:
        return "the database"
    if len(keys) > MAX_LISTED_VALUES:
        return format_count(len(keys), noun)
    return f"{noun}{'s' if names[1:] else ''} {join_with_and(names)}"


# Extra attributes that templates can read on an operation, as in `{{ first.node }}`.
_OPERATION_ATTRIBUTES: Final[Mapping[str, Callable[[Pair], Any]]] = {
    "process": process_of,
    "node": lambda pair: brief_name(node_of(pair) or "the server"),
    "at": at_node,
    "by": answered_by,
    "start": lambda pair: seconds(pair.invoke.time),
    "end": ended,
    "f": lambda pair: pair.invoke.f,
    "input": lambda pair: payload_of(pair.invoke),
    "output": lambda pair: payload_of(pair),
}


@cache
def _compile_template(template: str) -> jinja2.Template:
    return _jinja_environment().from_string(template)


@cache
def _jinja_environment() -> jinja2.Environment:
    # Imported only when there is a violation, because the import would slow down every check.
    import jinja2

    class Environment(jinja2.Environment):
        def getattr(self, obj: Any, attribute: str) -> Any:
            if isinstance(obj, Pair) and attribute in _OPERATION_ATTRIBUTES:
                return _OPERATION_ATTRIBUTES[attribute](obj)
            return super().getattr(obj, attribute)

    # The result is plain text. Pages escape it where they show it.
    environment = Environment(undefined=jinja2.StrictUndefined, autoescape=False)
    environment.filters |= {
        "time": seconds,
        "duration": format_duration_ms,
        "count": format_count,
        "brief": brief,
        "name": lambda name: brief_name(name, MAX_NAME_CHARS),
        "typed": format_value,
    }
    return environment
