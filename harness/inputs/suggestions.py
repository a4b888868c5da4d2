"""A target's advice on which options to set, both as a sentence and as structured data."""

import re
from collections.abc import Mapping
from typing import Final, Self

from harness.inputs.safe_steps import with_safe_steps

_OPTION: Final = re.compile(r"--option ([\w-]+)=([\w.-]*\w)")


class Suggestion(str):
    """A sentence that recommends target options, with those options attached as `options`.

    The placeholder `{options}` in the sentence is replaced with `--option` flags, and the steps
    that apply the options safely are appended, unless the advice concerns only servers that the
    harness has just created (`for_new_servers`). The class extends `str` because the released
    interface of targets returns plain sentences.
    """

    __slots__ = ("options",)

    options: dict[str, str]

    def __new__(
        cls,
        sentence: str,
        options: Mapping[str, object] | None = None,
        *,
        for_new_servers: bool = False,
    ) -> Self:
        values = {name: str(value) for name, value in (options or {}).items()}
        flags = " ".join(f"--option {name}={value}" for name, value in values.items())
        text = sentence.replace("{options}", flags)
        suggestion = super().__new__(
            cls, text if for_new_servers else with_safe_steps(text, values)
        )
        suggestion.options = values
        return suggestion


def options_of(sentence: str) -> dict[str, str]:
    """Return the target options that a piece of advice suggests. Plug-ins and stored runs
    may provide plain strings, so their options are parsed from the text.
    """
    return sentence.options if isinstance(sentence, Suggestion) else dict(_OPTION.findall(sentence))
