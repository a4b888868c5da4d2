"""The options that a workload declares for --workload-option."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, NamedTuple

import msgspec

from harness.errors import UsageError


class Tunable(NamedTuple):
    """An option of a workload.

    Attributes:
        type: The type to which msgspec converts the option's text.
        expected: The valid values, for error messages.
        alternatives: The values that hunts try. Every client of the workload must support them.
    """

    type: Any
    expected: str
    alternatives: Sequence[str] = ()


def between(minimum: float, maximum: float, alternatives: Sequence[str] = ()) -> Tunable:
    """Return a numeric option with inclusive bounds. It is an integer if `minimum` is."""
    bounds, span = msgspec.Meta(ge=minimum, le=maximum), f"from {minimum:g} to {maximum:g}"
    if isinstance(minimum, int):
        return Tunable(Annotated[int, bounds], f"an integer {span}", alternatives)
    return Tunable(Annotated[float, bounds], f"a number {span}", alternatives)


def parse_tunables(
    workload: str, declared: Mapping[str, Tunable], given: Mapping[str, str]
) -> dict[str, Any]:
    """Convert the options in `given`, and replace `-` in names with `_`. Raises `UsageError`."""
    values = {}
    for name, text in given.items():
        if name not in declared:
            raise UsageError(
                f"--workload-option {name}: unknown option for --workload {workload} "
                f"(available: {', '.join(declared) or 'none'})"
            )
        tunable = declared[name]
        try:
            values[name.replace("-", "_")] = msgspec.convert(text, tunable.type, strict=False)
        except msgspec.ValidationError as e:
            raise UsageError(f"--workload-option {name}={text}: expected {tunable.expected}") from e
    return values
