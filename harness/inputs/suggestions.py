"""A target's advice on which options to set, both as a sentence and as structured data."""

import re
from collections.abc import Mapping
from typing import Final, Self

from harness.inputs.safe_steps import with_safe_steps

_OPTION: Final = re.compile(r"--option ([\w-]+)=([\w.-]*\w)")


class Suggestion(str):
    """A sentence that recommends target options, with those options attached as `options`.

    The placeholder `{options}` in the sentence is replaced with `--option` flags, and the steps
    that apply the options safely are appended. The class extends `str` because the released
    interface of targets returns plain sentences.
    """

    __slots__ = ("options",)

    options: dict[str, str]

    def __new__(cls, sentence: str, options: Mapping[str, object] | None = None) -> Self:
        values = {name: str(value) for name, value in (options or {}).items()}
        flags = " ".join(f"--option {name}={value}" for name, value in values.items())
        text = with_safe_steps(sentence.replace("{options}", flags), values)
        suggestion = super().__new__(cls, text)
        suggestion.options = values
        return suggestion


def options_of(sentence: str) -> dict[str, str]:
    """Return the target options that a piece of advice suggests. Plug-ins and stored runs
    may provide plain strings, so their options are parsed from the text.
    """
    return sentence.options if isinstance(sentence, Suggestion) else dict(_OPTION.findall(sentence))
