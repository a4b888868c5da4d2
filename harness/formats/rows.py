"""One record of a file, read through the roles of its fields."""

from __future__ import annotations

from typing import Any, Final, cast

from harness.errors import HistoryError
from harness.formats import names
from harness.formats.answers import WRITING
from harness.formats.assembly import process_of
from harness.formats.fields import FieldMap
from harness.formats.layout import Record
from harness.formats.names import word_of
from harness.formats.times import time_of
from harness.history.operations import OpType
from harness.history.truth import Truth

_SQL: Final = {"select": "read", "update": "write"}
_NO_ERROR: Final = ("ok", "false", "0", "none", "null", "nil")
_NUMBERED_BOOLEANS: Final = {"1": True, "0": False, "t": True, "f": False}
_BOOLEAN_FIELDS: Final = ("success", "succeeded", "ok", "committed", "acknowledged", "acked")
_QUERIES: Final = ("contains", "score")  # models take [argument, result] of these reads
_STEP_FIELDS: Final = {"t": "f", "variable": "key"}


class Row:
    """A record. Its properties and methods raise `HistoryError`, which names the file and line.

    Attributes:
        line: The line number, or `file:line` when several files are merged.
        process: Who ran the operation; None if the file does not say.
    """

    __slots__ = ("fields", "line", "process", "record")

    def __init__(self, fields: FieldMap, line: int | str, record: Record) -> None:
        self.fields = fields
        self.line = line
        self.record = record
        self.process = self._process() if "process" in fields.roles else None

    def value(self, role: str) -> Any:
        try:
            return self.fields.read(self.record, role)
        except ValueError as e:
            raise self.wrong(str(e)) from None

    def wrong(self, why: str) -> HistoryError:
        place = self.line if type(self.line) is str else f"{self.fields.source.path}:{self.line}"
        return HistoryError(f"{place}: {why}")

    def _process(self) -> int | str:
        given = self.value("process")
        if given is None and self.fields.has_events and not self.fields.source.is_table:
            return 0  # Elle's default
        if given is None:
            raise self.wrong("the row does not say which process, such as a client, had it")
        process = process_of(str(given) if type(given) is Truth else given)
        if process is None and not self.fields.source.is_table:
            raise self.wrong(f"{given!r} is not a valid :process")
        return str(given) if process is None else process

    @property
    def f(self) -> str | None:
        """The operation; None if the record names none."""
        given = self.value("f")
        word, fields = word_of(given), self.fields
        if word in fields.operations:
            return fields.operations[word]
        if not word:
            return None
        if fields.has_events and not fields.source.is_table:
            return str(given)  # a user's model may tell Read from read
        return _SQL.get(word, word)

    @property
    def error(self) -> str | None:
        """The error; None for nothing, 0, false and OK."""
        error = self.value("error")
        return None if not error or word_of(error) in _NO_ERROR else str(error)

    @property
    def is_final(self) -> bool:
        return word_of(self.value("final")) in ("true", "1", "yes")

    @property
    def event_type(self) -> OpType:
        kind = self.fields.event_type(self.record)
        if kind in ("invoke", "fail", "info"):
            return cast(OpType, kind)
        if kind in names.COMPLETIONS:
            return self.outcome or "ok"
        if kind != "ok":
            other = f", not {kind!r}: pass --outcome {kind}=TYPE to map it" if kind else ""
            raise self.wrong(f"expected an operation with :type invoke, ok, fail or info{other}")
        return self._stated_outcome() or "ok"

    @property
    def outcome(self) -> OpType | None:
        """The outcome; None if nothing states it. An error leaves it indeterminate."""
        return self._stated_outcome() or ("info" if self.error else None)

    @property
    def succeeded(self) -> bool | None:
        """The status, if it is a boolean that the user has not mapped."""
        word = word_of(self.value("status"))
        if not word or word in self.fields.outcomes:
            return None
        if word in _NUMBERED_BOOLEANS:  # as a status code, 0 often means success
            name = names.words_of(self.fields.roles["status"][0])
            return _NUMBERED_BOOLEANS[word] if name and name[-1] in _BOOLEAN_FIELDS else None
        return names.BOOLEANS.get(word)

    def _stated_outcome(self) -> OpType | None:
        if "status" not in self.fields.roles and "result" not in self.fields.roles:
            return None
        word, f = word_of(self.value("status")), word_of(self.f)
        outcome = cast(OpType | None, self.fields.outcomes.get(word, names.OUTCOMES.get(word)))
        if self.succeeded is not None:
            # "Not successful" includes timeouts, so it does not prove that nothing happened.
            outcome = (
                "ok" if self.succeeded else "fail" if f == "cas" and not self.error else "info"
            )
        if word and outcome in (None, "invoke"):
            raise self.wrong(
                f"{word!r} is no status: write ok, fail or info, or pass --outcome {word}=ok, "
                f"{word}=fail or {word}=info"
            )
        if outcome in (None, "ok") and f in WRITING:
            result = word_of(self.value("result"))
            if f == "cas" and result == "false":
                return "fail"
            if result in self.fields.outcomes or result in names.OUTCOMES:
                return cast(OpType, self.fields.outcomes.get(result) or names.OUTCOMES[result])
            if self.has_unclear_result:
                return "info"
        return outcome

    @property
    def has_unclear_result(self) -> bool:
        """Whether a write returned false or an error reply, and so may not have taken effect."""
        result, f = self.value("result"), word_of(self.f)
        if f not in WRITING or f == "cas" or word_of(result) in self.fields.outcomes:
            return False
        if self.fields.roles.get("result") == ("returned",) and self.fields.has_events:
            return False  # `harness export` writes the result of a successful operation there
        is_error = type(result) is str and result.lstrip("-(").lower().startswith("err")
        return result is Truth.NO or is_error

    def time(self, role: str) -> float | None:
        """Return a time, in nanoseconds if its unit is known; None if the field is empty."""
        given = self.value(role)
        if given is None:
            return None
        if type(given) is str and self.fields.source.decimal_comma:
            given = given.replace(",", ".") if given.replace(",", "", 1).isdigit() else given
        number = time_of(given)
        if number is None:
            raise self.wrong(
                f"{given!r} is no time: write 2024-05-17 09:30:00.250, another date that can only "
                "mean one day, or a number"
            )
        unit = self.fields.units.get(role)
        return number if unit is None or self.is_date(role) else round(number * unit)

    def is_date(self, role: str) -> bool:
        given = self.value(role)
        return type(given) is str and not given.replace(",", "").replace(".", "", 1).isdigit()

    def key(self) -> Any:
        key = self.value("key")
        if key is None:
            raise self.wrong(f"the row has no key in {' or '.join(self.fields.roles['key'])}")
        return str(key) if type(key) in (list, dict) and not self.fields.source.is_table else key

    def argument(self) -> Any:
        """Return what the operation was given, or the steps of a transaction."""
        steps = self.value("steps")
        if steps is not None:
            if type(steps) is not list:
                raise self.wrong(f"{steps!r} is not a list of steps")
            return [self._step(step) for step in steps]
        value = self.value("value")
        if "expected" in self.fields.roles and word_of(self.f) == "cas" and type(value) is not list:
            return [self.value("expected"), value]
        return value

    def final_value(self, f: str) -> Any:
        """Return the value that the model gets once the operation has completed."""
        value, result, f = self.argument(), self.value("result"), f.lower()
        if f in _QUERIES and type(value) is not list and result is not None:
            return [value, result]
        if f in names.READS:
            # Beside a result field, the value of a read is only its argument, or a placeholder.
            return value if result is None else result
        if value is None and (f not in WRITING or word_of(result) not in names.OUTCOMES):
            return result
        is_answer = type(value) is list and type(result) is list and f == "txn"
        return result if is_answer else value

    def _step(self, step: Any) -> list[Any]:
        """Return a step as [r, key, value]. It may be an object such as {"op": "read", …}."""
        if type(step) is dict:
            roles: dict[str | None, Any] = {}
            for name, value in step.items():
                known = names.recognize(str(name))
                role = _STEP_FIELDS.get(name) or (known.role if known else None)
                role = "f" if role == "type" else "value" if role == "result" else role
                if role not in ("f", "key", "value") or roles.get(role) is not None:
                    raise self.wrong(f"a step has the field {name}: expected op, key and value")
                roles[role] = value
            step = [roles.get(role) for role in ("f", "key", "value")]
        if type(step) is not list or len(step) != 3 or step[1] is None:
            raise self.wrong(f"{step!r} is not a step: expected an operation, a key and a value")
        word = word_of(step[0])
        return [self.step_name(self.fields.operations.get(word, word)), *step[1:]]

    def step_name(self, word: str) -> str:
        if word not in names.STEPS and word != "select":
            raise self.wrong(
                f"{word!r} is no step of a transaction: write r, w, append or delete, or map it "
                f"with --operation {word}=w"
            )
        return names.STEPS.get(word, word)
