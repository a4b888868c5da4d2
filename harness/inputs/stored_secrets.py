"""Replaces the secrets in options with placeholders, and restores them for a new run.

`--option 'user=alice on >PASSWORD'` is stored and printed as
`user=alice on >${HARNESS_SECRET_USER}`. The placeholder names the environment variable that
supplies the secret again, so a stored command line, a hunt and a regression test all stay
runnable. Reports show the options with their placeholders.

Every text of a spec is searched, so a new option needs no code here. A secret that is found in one
option, or in the environment, is replaced in all options.
"""

import contextlib
import itertools
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.errors import UsageError
from harness.inputs.known_secrets import (
    DIGEST,
    conceal,
    learn,
    learn_environment,
    map_strings,
    reveal,
    with_fields,
)
from harness.inputs.secret_rule import (
    MIN_INHERITED_CHARS,
    VARIABLE_PREFIX,
    Span,
    received_forms,
    secrets_in_arguments,
    secrets_in_command,
    secrets_in_setting,
)

# The fields whose variables are named after an option with another name.
_OPTION_BY_FIELD: Final = {"program": "command", "client_program": "driver"}
# The keys of these tables name commands. Those of other tables name settings, such as `password`.
_TABLES_OF_COMMANDS: Final = ("fault_commands", "processes", "actions")
FAULT_COMMAND: Final = "--fault-command"
PLACEHOLDER: Final = rf"\$\{{({VARIABLE_PREFIX}\w+)\}}"
# The parts of a template besides its placeholders: a URL's scheme, the name of a parameter,
# punctuation, and words that are too short for a secret, such as the number of a database.
_TEMPLATE_PART: Final = (
    r"\$?\{[\w.]+\}|[a-z+]+(?=://)|(?<![^?&;, ])\w+(?==[^=])|(?:\w{1,3}|default|true|false)\b"
    r"|[^\w{}]"
)


class SecretHider:
    """Replaces secrets with placeholders, and learns them. Each secret gets its own variable.

    Attributes:
        secrets: The secrets that were replaced so far, by the name of their variable.
    """

    def __init__(self) -> None:
        self.secrets: dict[str, str] = {}
        self._exported = sorted(exported_secrets().items(), key=lambda each: -len(each[1]))

    def hide[T](self, options: T) -> T:
        """Return a spec, or any other struct or table of the user's options, without secrets."""
        SecretHider()._hide(options, "")  # learns the secrets, which may recur in an earlier field
        hidden: T = self._hide(options, "")
        return hidden

    def _hide(self, value: Any, name: str) -> Any:
        """`name` is the field or the key that holds the value."""
        if not value:
            return value
        if isinstance(value, msgspec.Struct):
            fields = msgspec.structs.asdict(value)
            return with_fields(value, {k: self._hide(v, k) for k, v in fields.items()})
        if isinstance(value, dict):
            hide = self._hide if name in _TABLES_OF_COMMANDS else self._hide_setting
            return {key: hide(each, key) for key, each in value.items()}
        if isinstance(value, list | tuple):
            if not all(isinstance(each, str) for each in value):
                return type(value)(self._hide(each, name) for each in value)
            found = zip(value, secrets_in_arguments(value), strict=True)
            return type(value)(self._replace(name, word, spans) for word, spans in found)
        if not isinstance(value, str):
            return value
        option = "--" + _OPTION_BY_FIELD.get(name, name).replace("_", "-")
        # A name such as the target `postgres` must stay, even if it is also somebody's password.
        return value if _is_name(value) else self.command(option, value)

    def _hide_setting(self, value: Any, name: str) -> Any:
        if isinstance(value, list | tuple):
            return type(value)(self._hide_setting(each, name) for each in value)
        return self.setting(name, value) if isinstance(value, str) else self._hide(value, name)

    def setting(self, name: str, value: str) -> str:
        """Return the value of a NAME=VALUE option without its secrets."""
        value = self._hide_exported(value)
        return self._replace(name, value, secrets_in_setting(name, value))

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

    def arguments(self, words: Sequence[str]) -> list[str]:
        """Return the options of `harness run` without their secrets, apart from the login."""
        hidden: list[str] = []
        flag = ""
        for word in words:
            start = ""
            if word.startswith("--") and hidden[-2:-1] != [FAULT_COMMAND]:
                flag, equals, word = word.partition("=")
                start = flag + equals
            name, equals, value = word.partition("=")
            if flag.endswith(("-option", "-variable")) and equals:
                word = name + equals + self.setting(name, value)
            elif flag == FAULT_COMMAND and not start:
                word = self.command(hidden[-1].removeprefix(f"{flag}="), word)
            else:
                word = self.command(flag, word)
            hidden.append(start + word)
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
        """Replace the given parts of a text, and then any other known secret in it."""
        parts, position = [], 0
        for start, end in spans:
            secret = restore(text[start:end], self.secrets)
            learn(received_forms(secret))
            parts += [text[position:start], f"${{{self._variable_for(name, secret)}}}"]
            position = end

        def placeholder(found: re.Match[str]) -> str:
            secret = reveal(found[0])
            if secret == found[0] or (secret := self._hide_exported(secret)).startswith("${"):
                return secret
            return f"${{{self._variable_for(name, secret)}}}"

        text = "".join([*parts, text[position:]])
        concealed = conceal(text)
        return text if concealed == text else re.sub(DIGEST, placeholder, concealed)

    def _variable_for(self, name: str, secret: str) -> str:
        first = VARIABLE_PREFIX + re.sub(r"[^A-Z0-9]+", "_", name.upper()).strip("_")
        candidates = itertools.chain([first], (f"{first}_{n}" for n in itertools.count(2)))
        return next(each for each in candidates if self.secrets.setdefault(each, secret) == secret)


def _is_name(text: str) -> bool:
    """Return whether a text is a name, such as `set` or `module:Class`, without a known secret."""
    is_plain = re.fullmatch(r"[\w.:,-]+", text) is not None
    return is_plain and not secrets_in_command(text) and conceal(text) == text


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


def with_secrets[T](value: T) -> T:
    """Replace the placeholders in a text, or in the texts of a list, a dict or a struct.

    Raises `UsageError` if the environment lacks one of their variables.
    """
    variables = re.findall(PLACEHOLDER, repr(value))
    require_variables(variables)
    return map_strings(value, lambda text: restore(text, os.environ)) if variables else value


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
    learn_environment()
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value
