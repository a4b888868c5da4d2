"""Replaces the secrets in options with placeholders, and restores them for a new run.

`--option 'user=alice on >PASSWORD'` is stored and printed as
`user=alice on >${HARNESS_SECRET_USER}`. The placeholder names the environment variable that
supplies the secret again, so a stored command line, a hunt and a regression test all stay
runnable. Checks and reports read the options with their placeholders.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from harness.errors import UsageError
from harness.inputs.secret_rule import (
    MIN_INHERITED_CHARS,
    VARIABLE_PREFIX,
    Span,
    secrets_in_command,
    secrets_in_setting,
)

# The options that can contain a secret, with their fields of `Spec`. Besides these there is
# --fault-command, which takes a name and a command.
SETTING_FIELDS: Final = {
    "--option": "options",
    "--env-option": "env_options",
    "--application-variable": "application_variables",
}
COMMAND_FIELDS: Final = {
    "--application": "application",
    "--driver": "driver",
    "--command": "program",
    "--password-command": "password_command",
}
FAULT_COMMAND: Final = "--fault-command"
PLACEHOLDER: Final = rf"\$\{{({VARIABLE_PREFIX}\w+)\}}"
# The parts of a template besides its placeholders: a URL's scheme, the name of a parameter,
# punctuation, and words that are too short for a secret, such as the number of a database.
_TEMPLATE_PART: Final = (
    r"\$?\{[\w.]+\}|[a-z+]+(?=://)|(?<![^?&;, ])\w+(?==[^=])|(?:\w{1,3}|default|true|false)\b"
    r"|[^\w{}]"
)


class SecretHider:
    """Replaces secrets with placeholders. Different secrets get different variables.

    Attributes:
        secrets: The secrets that were replaced so far, by the name of their variable.
    """

    def __init__(self) -> None:
        self.secrets: dict[str, str] = {}
        self._exported = sorted(exported_secrets().items(), key=lambda each: -len(each[1]))

    def setting(self, name: str, value: str) -> str:
        """Return the value of a NAME=VALUE option without its secrets."""
        value = self._hide_exported(value)
        return self._replace(name, value, secrets_in_setting(name, value))

    def settings(self, values: Mapping[str, str]) -> dict[str, str]:
        return {name: self.setting(name, value) for name, value in values.items()}

    def variables(self, values: Mapping[str, str]) -> dict[str, str]:
        """Return an application's variables, with a placeholder for each value but a template."""
        return {
            name: value if is_template(value) else f"${{{self._variable_for(name, value)}}}"
            for name, value in values.items()
        }

    def command(self, name: str, text: str) -> str:
        """Return a command line without its secrets. `name` is its option or its fault."""
        text = self._hide_exported(text)
        return self._replace(name, text, secrets_in_command(text, name))

    def fields(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Return some fields of a `Spec` without their secrets."""
        hidden = dict(fields)
        for field in SETTING_FIELDS.values():
            if fields.get(field):
                hidden[field] = self.settings(fields[field])
        for flag, field in (*COMMAND_FIELDS.items(), ("--driver", "client_program")):
            if fields.get(field):
                hidden[field] = self.command(flag, fields[field])
        if faults := fields.get("fault_commands"):
            hidden["fault_commands"] = {n: self.command(n, text) for n, text in faults.items()}
        return hidden

    def arguments(self, words: Sequence[str]) -> list[str]:
        """Return the options of `harness run` without their secrets, apart from the login."""
        hidden: list[str] = []
        remaining = iter(words)
        for word in remaining:
            flag, equals, value = word.partition("=")
            if flag not in (*SETTING_FIELDS, *COMMAND_FIELDS, FAULT_COMMAND):
                hidden.append(word)
                continue
            value = value if equals else next(remaining, "")
            if flag == FAULT_COMMAND:
                values = [value, self.command(value, next(remaining, ""))]
            elif flag in COMMAND_FIELDS:
                values = [self.command(flag, value)]
            else:
                name, separator, text = value.partition("=")
                values = [name + separator + self.setting(name, text)]
            hidden += [f"{flag}={values[0]}", *values[1:]] if equals else [flag, *values]
        return hidden

    def _hide_exported(self, text: str) -> str:
        """Hide what a placeholder has supplied, even if the rule would not recognize it."""
        for variable, secret in self._exported:
            # A shorter value could occur by accident in an option that a check reads.
            occurs = len(secret) >= MIN_INHERITED_CHARS and secret in text
            if occurs and self.secrets.setdefault(variable, secret) == secret:
                text = text.replace(secret, f"${{{variable}}}")
        return text

    def _replace(self, name: str, text: str, spans: Iterable[Span]) -> str:
        parts, position = [], 0
        for start, end in spans:
            variable = self._variable_for(name, restore(text[start:end], self.secrets))
            parts += [text[position:start], f"${{{variable}}}"]
            position = end
        return "".join([*parts, text[position:]])

    def _variable_for(self, name: str, secret: str) -> str:
        first = VARIABLE_PREFIX + re.sub(r"[^A-Z0-9]+", "_", name.upper()).strip("_")
        candidates = itertools.chain([first], (f"{first}_{n}" for n in itertools.count(2)))
        return next(each for each in candidates if self.secrets.setdefault(each, secret) == secret)


def is_template(value: str) -> bool:
    """Return whether a variable's value is empty or built from placeholders, like `{url}/1`."""
    parts = re.findall(_TEMPLATE_PART, value)
    return "".join(parts) == value and (not value or any(part[-1] == "}" for part in parts))


def exported_secrets() -> dict[str, str]:
    """Return the environment variables that supply the secrets of placeholders."""
    return {name: os.environ[name] for name in os.environ if name.startswith(VARIABLE_PREFIX)}


def restore(text: str, secrets: Mapping[str, str]) -> str:
    """Replace the placeholders in a text, as far as `secrets` has their variables."""
    return re.sub(PLACEHOLDER, lambda found: secrets.get(found[1], found[0]), text)


def with_secrets(value: Any) -> Any:
    """Replace the placeholders in a text, or in the texts of a list or a dict.

    Raises `UsageError` if the environment lacks one of their variables.
    """
    require_variables(re.findall(PLACEHOLDER, repr(value)))
    return _restored(value)


def _restored(value: Any) -> Any:
    if isinstance(value, str):
        return restore(value, os.environ)
    if isinstance(value, dict):
        return {name: _restored(each) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return type(value)(map(_restored, value))
    return value


def secrets_by_template(template: str, text: str) -> dict[str, str]:
    """Return the secrets, by variable, that turn a stored text into `text`; none if it differs."""
    parts = re.split(PLACEHOLDER, template)
    found = re.fullmatch("(.+)".join(map(re.escape, parts[::2])), text, re.DOTALL)
    return dict(zip(parts[1::2], found.groups(), strict=True)) if found else {}


def require_variables(variables: Iterable[str]) -> None:
    """Raise `UsageError` unless the environment has the variables that supply a run's secrets."""
    if missing := [name for name in dict.fromkeys(variables) if not os.environ.get(name)]:
        raise UsageError(
            f"a secret is missing, because passwords and other secrets are not stored: set "
            f"{' and '.join(missing)} to the original value"
        )


@contextlib.contextmanager
def exporting(variables: Mapping[str, str]) -> Iterator[None]:
    """Set environment variables during the block, for this process and those that it starts."""
    before = {name: os.environ.get(name) for name in variables}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value
