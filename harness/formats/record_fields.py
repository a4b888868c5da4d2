"""Reads an operation from a history file's record, and reports ambiguous outcomes."""

from collections.abc import Sequence
from shlex import quote
from typing import Any, Final, NamedTuple, cast

from harness.errors import HistoryError
from harness.formats import field_names, log_records, scalars
from harness.formats.error_replies import is_indeterminate, possible_meaning
from harness.formats.field_names import normalize_word
from harness.formats.fields import FieldMap, describe_unchecked_version, error_word
from harness.formats.history_builder import (
    HistoryBuilder,
    parse_process,
    with_lock_owner,
)
from harness.formats.layout import AlternativeMapping, Assumption, FieldOptions, Record, assuming
from harness.formats.scalars import Time
from harness.history.operations import OpType
from harness.history.values.strict_bool import Truth
from harness.models.signatures import Signature, signature_of
from harness.wording.sentences import format_value

_SQL_OPERATIONS: Final = {"select": "read", "update": "write"}
_NO_ERROR_WORDS: Final = ("ok", "false", "0", "none", "null", "nil", "<nil>", "no", "-", "n/a")
_NUMBERED_BOOLEANS: Final = {"1": True, "0": False, "t": True, "f": False}
_BOOLEAN_FIELDS: Final = ("success", "succeeded", "ok", "committed", "acknowledged", "acked")
_VERSION_ROLES: Final = ("expected", "version")
BLANK: Final = "blank"  # the word for an empty status in --outcome
_STEP_FIELDS: Final = {"t": "f", "variable": "key"}


class _Parts(NamedTuple):
    """The key, argument and result of an operation.

    Attributes:
        is_whole: Whether the row is a completion with a value of its own, which already has the
            form that the model expects.
        is_paired: Whether the file's own value was [key, argument].
    """

    key: Any
    argument: Any
    result: Any
    is_whole: bool = False
    is_paired: bool = False

    def with_key_from_argument(self) -> _Parts:
        key, argument = self.argument
        return self._replace(key=key, argument=argument, is_paired=True)

    def without_key_in_result(self) -> _Parts:
        """Unwrap a result [key, collection]. A pair of scalars could be the result itself."""
        key, value = self.result
        is_wrapped = key == self.key and type(value) in (list, dict)
        return self._replace(result=value) if is_wrapped else self


def _takes_no_argument(signature: Signature, argument: Any) -> bool:
    """Return whether an operation only returns something, so that its result is its value."""
    return not signature.arguments and (argument is None or signature.kind == "read")


class Row:
    """One record of a history file, with accessors for its process, outcome, value and so on.

    The properties and methods raise `HistoryError` with the file and line.

    Attributes:
        line: The line number, or `file:line` when several files are merged.
        process: The process that ran the operation; None if the file has no process field.
        count: The number of rows that this row stands for; see `record_shapes`.
        may_see_expiry: Whether a success counts as indeterminate; see `expiry`.
    """

    __slots__ = ("count", "fields", "line", "may_see_expiry", "process", "record")

    def __init__(self, fields: FieldMap, line: int | str, record: Record) -> None:
        self.fields = fields
        self.line = line
        self.record = record
        self.count = 1
        self.may_see_expiry = False
        self.process = self._parse_process() if "process" in fields.roles else None

    def value(self, role: str) -> Any:
        try:
            return self.fields.read(self.record, role)
        except ValueError as e:
            raise self.history_error(str(e)) from None

    def history_error(self, why: str) -> HistoryError:
        """Return a `HistoryError` that locates the message `why` at this row."""
        location = self.line if type(self.line) is str else f"{self.fields.source.path}:{self.line}"
        return HistoryError(f"{location}: {why}")

    def _parse_process(self) -> int | str:
        raw = self.value("process")
        if raw is None and self.fields.has_events and not self.fields.source.is_table:
            return 0  # Elle's default
        if raw is None:
            raise self.history_error(
                "the row does not identify the process (client) that performed the operation"
            )
        process = parse_process(str(raw) if type(raw) is Truth else raw)
        if process is None and not self.fields.source.is_table:
            raise self.history_error(f"{raw!r} is not a valid :process")
        return str(raw) if process is None else process

    @property
    def f(self) -> str | None:
        """The operation, which is `cas` for a write with an expected value; None if unnamed."""
        return "cas" if self.is_conditional else self.name

    @property
    def is_conditional(self) -> bool:
        """Whether the row is a write, under a name other than `cas`, with an expected value."""
        if "expected" not in self.fields.roles or self.fields.is_versioned:
            return False
        is_write = normalize_word(self.name) in field_names.REPLACING_WRITES
        return is_write and self.fields.is_condition(self.value("expected"))

    @property
    def name(self) -> str | None:
        """The operation's name in the file, after --operation; None if the record has none."""
        raw = self.value("f")
        word, fields = normalize_word(raw), self.fields
        if word in fields.operations:
            return fields.operations[word]
        if not word:
            return None
        if fields.has_events and not fields.source.is_table:
            return str(raw)  # a user's model may distinguish `Read` from `read`
        return _SQL_OPERATIONS.get(word, word)

    @property
    def error(self) -> str | None:
        """The record's error, or None if the field is empty, 0, false or OK."""
        error = self.value("error")
        return None if not error or normalize_word(error) in _NO_ERROR_WORDS else str(error)

    @property
    def _error_word(self) -> str | None:
        """The row's error as --outcome names it. A read may have its error in the result field."""
        if self.error:
            return error_word(self.value("error"))
        result = self.value("result")
        if type(result) is not str or self.signature.kind != "read" or self.is_export:
            return None
        word = normalize_word(result)
        is_error = field_names.ERROR_TEXT.search(result) or word in self.fields.outcomes
        is_absent = is_error and possible_meaning(word) == "absent"
        return word if is_absent and self._is_result_a_status else None

    @property
    def _error_outcome(self) -> OpType | None:
        """The outcome that --outcome assigns to the row's error, or None."""
        if not self.fields.outcomes or (word := self._error_word) is None:
            return None
        outcome = self._mapped_outcome(word)
        return None if outcome == "invoke" else outcome

    def _mapped_outcome(self, word: str) -> OpType | None:
        """Return the outcome that --outcome assigns to an error, a status or a result."""
        outcome = self.fields.outcomes.get(word)
        if outcome == "ok" and possible_meaning(word) == "absent":
            # The reply that a read observes is a refusal for a write.
            is_delete = normalize_word(self.name) in field_names.DELETES
            return "fail" if self.is_update or is_delete else "ok"
        return cast(OpType | None, outcome)

    @property
    def doubtful_error(self) -> tuple[str, OpType] | None:
        """The row's error and the outcome that it may imply, if it may be a definite reply."""
        fields, word = self.fields, self._error_word
        if word is None or self._error_outcome or (meaning := possible_meaning(word)) is None:
            return None
        is_read = self.signature.kind == "read"
        is_event = fields.has_events and not fields.source.is_table
        if is_event and not is_read and normalize_word(self.value("type")) == "info":
            return None  # a Jepsen client has stated that the update may have taken effect
        outcome = self.event_type if fields.has_events else self.outcome
        if meaning == "rejected":
            return (word, "fail") if outcome == "info" and not is_read else None
        if self.f in (None, "txn") or fields.is_log or fields.is_kafka:
            return None  # the error does not identify a key
        is_dropped = outcome == "info" or (outcome == "fail" and is_read)
        return (word, "ok") if is_dropped else None

    @property
    def is_final(self) -> bool:
        return normalize_word(self.value("final")) in ("true", "1", "yes")

    @property
    def event_type(self) -> OpType:
        kind = self._recorded_event_type()
        return "info" if self._is_assumed_unknown(kind) else kind

    def _is_assumed_unknown(self, outcome: OpType | None) -> bool:
        """Return whether the reading under check makes a recorded outcome indeterminate."""
        if outcome != "fail":
            return self.may_see_expiry and outcome != "invoke"
        is_assumed = self.fields.options.assumes(Assumption.TIMEOUTS_ARE_UNKNOWN)
        return is_assumed and self.doubtful_failure is not None

    @property
    def timeout(self) -> str | None:
        """The row's error, if it is a timeout, a broken connection or the like."""
        for name in self.fields.explanations:
            text = str(self.record.get(name) or "").strip()
            if text.lower() in ("true", "yes", "1"):
                text = name  # such as `timed_out`
            if text and is_indeterminate(text):
                return text
        return None

    @property
    def doubtful_failure(self) -> str | None:
        """The word that reports a failure, if a timeout beside it suggests an unknown outcome.

        Many programs log every exception as a failure. Jepsen's type `fail` is definite, and so is
        what the user has mapped.
        """
        fields = self.fields
        for role in ("type", "status", "result"):
            for name in fields.roles.get(role, ()):
                word = normalize_word(self.record.get(name))
                if (
                    word == "false"
                    or fields.outcomes.get(word, field_names.OUTCOMES.get(word)) == "fail"
                ):
                    is_jepsens = word == "fail" and "type" in (role, name)
                    is_definite = is_jepsens or word in fields.outcomes
                    return word if not is_definite and self._failed_with_timeout() else None
        return None

    def _failed_with_timeout(self) -> bool:
        if self.timeout is None or self.signature.kind == "read" or self._error_outcome:
            return False
        outcome = (
            self._recorded_event_type() if self.fields.has_events else self._recorded_outcome()
        )
        return outcome == "fail"

    def _recorded_event_type(self) -> OpType:
        kind = self.fields.event_type(self.record)
        if kind in ("ok", "fail", "info") and (mapped := self._error_outcome):
            return mapped
        if kind in ("invoke", "fail", "info"):
            return cast(OpType, kind)
        if kind in field_names.COMPLETIONS:
            return self._recorded_outcome() or "ok"
        if kind != "ok":
            other = (
                f", not {kind!r}; pass --outcome {kind}=TYPE to map it to one of these types"
                if kind
                else ""
            )
            raise self.history_error(
                f"expected an operation with :type invoke, ok, fail or info{other}"
            )
        if "error" in self.fields.given and self.error:
            # Jepsen's own :error does not overrule :type, but an error field that the user assigned
            # does.
            return "info"
        return self._stated_outcome() or "ok"

    @property
    def outcome(self) -> OpType | None:
        """The outcome (ok, fail or info); None if no field states it.

        An error without a stated outcome makes the operation indeterminate (info), unless
        --outcome maps the error.
        """
        outcome = self._recorded_outcome()
        return "info" if self._is_assumed_unknown(outcome) else outcome

    def _recorded_outcome(self) -> OpType | None:
        if mapped := self._error_outcome:
            return mapped
        stated = self._stated_outcome()
        if not stated and BLANK in self.fields.outcomes and self.has_blank_status:
            return cast(OpType, self.fields.outcomes[BLANK])
        overrules = "error" in self.fields.given and "status" not in self.fields.given
        return "info" if self.error and (not stated or (overrules and stated == "ok")) else stated

    @property
    def has_blank_status(self) -> bool:
        """Whether the status is empty, and nothing else shows how a finished operation ended."""
        fields = self.fields
        if "status" not in fields.roles or "transaction" in fields.roles:
            return False
        if fields.has_events:
            has_ended = fields.event_type(self.record) in field_names.COMPLETIONS
        else:
            has_ended = "end" not in fields.roles or self.value("end") is not None
        returned = self.value("result") or (self.signature.kind == "read" and self.value("value"))
        return has_ended and not (returned or self.error or self._stated_outcome())

    @property
    def is_refused_cas(self) -> bool:
        """Whether the row records that a compare-and-set returned false, without an error."""
        is_cas = normalize_word(self.f) == "cas" or "expected" in self.fields.roles
        says_false = normalize_word(self.value("result")) in ("false", "0") or (
            self.succeeded is False or normalize_word(self.value("status")) == "false"
        )
        return is_cas and says_false and self.is_update and not self.error and not self.is_export

    @property
    def succeeded(self) -> bool | None:
        """The status as a boolean; None if it is not a boolean or --outcome maps it."""
        word = normalize_word(self.value("status"))
        if not word or word in self.fields.outcomes:
            return None
        # Trust 0 and 1 only in a field named like a boolean: as a status code, 0 often means
        # success.
        if word in _NUMBERED_BOOLEANS:
            name = field_names.split_name(self.fields.roles["status"][0])
            return _NUMBERED_BOOLEANS[word] if name and name[-1] in _BOOLEAN_FIELDS else None
        return field_names.BOOLEANS.get(word)

    def _stated_outcome(self) -> OpType | None:
        if "status" not in self.fields.roles and "result" not in self.fields.roles:
            return None
        word, f = normalize_word(self.value("status")), normalize_word(self.f)
        outcome = self._mapped_outcome(word) or field_names.OUTCOMES.get(word)
        if self.succeeded is not None:
            # "Not successful" includes timeouts, so it does not prove that nothing happened.
            outcome = (
                "ok" if self.succeeded else "fail" if f == "cas" and not self.error else "info"
            )
        if word and outcome in (None, "invoke"):
            raise self.history_error(
                f"unknown status {word!r}; use ok, fail or info, or map it with --outcome "
                f"{word}=ok, {word}=fail or {word}=info"
            )
        if outcome not in (None, "ok"):
            return outcome
        result = normalize_word(self.value("result"))
        if result in self.fields.outcomes and self._is_result_a_status:
            return self._mapped_outcome(result)
        if f == "cas" and result == "false":
            return "fail"
        if self.signature.kind == "write" and result in field_names.OUTCOMES:
            return field_names.OUTCOMES[result]
        return "info" if self.has_unclear_result else outcome

    @property
    def signature(self) -> Signature:
        return signature_of(self.fields.signatures, self.f)

    @property
    def is_update(self) -> bool:
        return self.signature.is_update

    @property
    def _is_result_a_status(self) -> bool:
        """Whether the result field may hold the operation's outcome rather than data it read."""
        result = self.value("result")
        return self.is_update or (type(result) is str and result not in self.fields.written_texts)

    @property
    def has_unclear_result(self) -> bool:
        """Whether the result is an error message, or says that an update may not have happened."""
        result = self.value("result")
        if result is None or normalize_word(result) in self.fields.outcomes or self.is_export:
            return False
        if type(result) is str:
            return self._is_result_a_status and field_names.ERROR_TEXT.search(result) is not None
        if normalize_word(self.f) == "cas":  # 0 may count updated rows, or be the previous value
            return type(result) is int and result == 0
        return self.is_update and result is Truth.NO

    @property
    def is_export(self) -> bool:
        """Whether the file's result field is `returned`, as `harness export` writes it.

        That field holds the result of a successful operation, never an outcome.
        """
        fields = self.fields
        is_event = fields.has_events and not fields.source.is_table
        return is_event and fields.roles.get("result") == ("returned",)

    def time(self, role: str) -> Time | None:
        """Return a time, in nanoseconds if its unit is known; None if the field is empty."""
        number = self.recorded_time(role)
        if number is None:
            return None
        if role == "duration" and type(number) is not int:
            digits = scalars.round_time(number, scalars.DURATION_PLACES)
            number = scalars.simplify_time(scalars.EXACT.scaleb(digits, -scalars.DURATION_PLACES))
        unit = self.fields.units.get(role)
        if unit is None or self.is_date(role):
            return number
        return scalars.simplify_time(scalars.EXACT.multiply(number, unit))

    def recorded_time(self, role: str) -> Time | None:
        """Return a time in the unit of its field; None if the field is empty."""
        raw = self.value(role)
        if raw is None:
            return None
        if type(raw) is float:
            raw = self.record[self.field_of(role)]  # the contents still have all their digits
        if type(raw) is str and self.fields.source.decimal_comma:
            raw = raw.replace(",", ".") if raw.replace(",", "", 1).isdigit() else raw
        number = scalars.parse_timestamp(raw)
        if number is None:
            raise self.history_error(
                f"cannot parse {str(raw)!r} as a time; use a number or an unambiguous date such "
                "as 2024-05-17 09:30:00.250"
            )
        return number

    def field_of(self, role: str) -> str:
        """Return the name of the field that supplies the row's value for a role."""
        names = self.fields.roles[role]
        return next(name for name in names if self.fields.value(self.record, name) is not None)

    def is_date(self, role: str) -> bool:
        raw = self.value(role)
        return type(raw) is str and not raw.replace(",", "").replace(".", "", 1).isdigit()

    def key(self) -> Any:
        if "key" not in self.fields.roles:
            return log_records.ONLY_KEY
        key = self.value("key")
        if key is None and not self.fields.is_kafka:
            raise self.history_error(
                f"the row has no key: the field {' or '.join(self.fields.roles['key'])} is empty"
            )
        if type(key) is float and not key.is_integer() and self.fields.source.is_table:
            text = next(self.record[n] for n in self.fields.roles["key"] if self.record.get(n))
            return key if text.strip() == str(key) else text.strip()  # 1.10 is not the key 1.1
        is_kept = self.fields.source.is_table or self.fields.is_kafka  # `assign` takes a list
        return str(key) if type(key) in (list, dict) and not is_kept else key

    def argument(self, invocation: Row | None = None) -> Any:
        """Return the operation's argument, or the steps of a transaction.

        Args:
            invocation: If this row is a completion, the row that supplies an omitted `expected`.
        """
        steps = self.value("steps")
        if steps is not None:
            if type(steps) is not list:
                raise self.history_error(f"{steps!r} is not a list of transaction steps")
            if log_records.has_steps(steps):
                return steps
            return [self._parse_step(step) for step in steps]
        value = self.value("value")
        if self.fields.is_versioned:
            return self._versioned_argument(value, invocation)
        if "expected" not in self.fields.roles:
            return value
        repeats_value = invocation is not None and value == invocation.value("value")
        if invocation and repeats_value and value is not None and self.value("expected") is None:
            return invocation.argument()
        if normalize_word(self.f) != "cas" or (
            invocation and normalize_word(invocation.f) != "cas"
        ):
            return value
        if invocation and value is None and self.value("expected") is None:
            return invocation.argument()
        if normalize_word(self.name) in field_names.DELETES and not _is_pair(value):
            value = None
        if type(value) is list and not self.fields.has_expected_values:
            return value  # [old, new]
        if self.fields.has_keys_in_values and _is_pair(value):
            return [value[0], [self.value("expected"), value[1]]]
        return [self.value("expected"), value]

    def _versioned_argument(self, value: Any, invocation: Row | None) -> Any:
        """Return [expected version, value] for a write, if the file has a field for versions."""
        role = "expected" if "expected" in self.fields.roles else "version"
        if role not in self.fields.roles or self.signature.kind != "write":
            return value
        if invocation is not None:
            return invocation.argument()  # the version of a completion is the new one
        source = role == "version" and field_names.version_kind(self.fields.roles[role][0])
        expected = None if source == "reply" else self.value(role)
        if self.fields.has_keys_in_values and _is_pair(value):
            return [value[0], [expected, value[1]]]
        return [expected, value]

    def values(self, f: str, process: int | str, invocation: Row | None = None) -> tuple[Any, Any]:
        """Return the values of the operation's invocation and completion, as models expect them.

        Args:
            invocation: If this row is a completion, the row that supplies an omitted key or
                argument.
        """
        fields, signature = self.fields, signature_of(self.fields.signatures, f)
        argument, result = self.argument(invocation), self.value("result")
        if fields.is_kafka and fields.has_kafka_steps and fields.has_events and result is None:
            return argument, argument  # Jepsen's events already have the steps that models expect
        parts = self._parts(signature, argument, result, invocation)
        if fields.has_keys_in_values and _is_pair(parts.argument):
            parts = parts.with_key_from_argument()
            if self._is_keyed_result(parts.result):
                if _takes_no_argument(signature, parts.argument):
                    return [parts.key, None], parts.result
                parts = parts.without_key_in_result()
        owned = with_lock_owner(f, parts.argument, process, keyed=False, declared=fields.signatures)
        parts = parts._replace(argument=owned)
        try:
            if fields.is_kafka:
                return self._kafka_values(f, parts, invocation)
            invoked, completed = self._unkeyed_values(f, signature, parts)
        except ValueError as e:
            raise self.history_error(str(e)) from None
        if parts.is_paired or fields.keyed:
            return [parts.key, invoked], [parts.key, completed]
        return invoked, completed

    def _parts(
        self, signature: Signature, argument: Any, result: Any, invocation: Row | None
    ) -> _Parts:
        """Return what the row states. A completion may leave a key or argument to `invocation`."""
        fields, key = self.fields, None
        if fields.keyed or fields.is_kafka:
            key = (invocation if invocation and self.value("key") is None else self).key()
        if signature.is_update and self._is_acknowledgement(signature):
            result = None  # OK states only the outcome
        if invocation is None:
            return _Parts(key, argument, result)
        has_result = result is not None or (signature.repeats and "result" in fields.roles)
        if argument is None and has_result and signature.result:
            argument = invocation.argument()
        is_whole = result is None and argument != invocation.argument()
        return _Parts(key, argument, result, is_whole=is_whole)

    def _is_keyed_result(self, result: Any) -> bool:
        """Return whether a result may be [key, value]. An export's result never has the key."""
        return _is_pair(result) and type(result[0]) not in (list, dict) and not self.is_export

    @staticmethod
    def _kafka_values(f: str, parts: _Parts, invocation: Row | None) -> tuple[Any, Any]:
        if invocation and parts.is_whole and f == "send":  # the completion's value is the result
            return log_records.kafka_values(f, parts.key, invocation.argument(), parts.argument)
        return log_records.kafka_values(f, parts.key, parts.argument, parts.result)

    def _unkeyed_values(self, f: str, signature: Signature, parts: _Parts) -> tuple[Any, Any]:
        """Return the values of the invocation and the completion, without their key."""
        fields, argument = self.fields, parts.argument
        if self.is_export and "returned" in self.record and self._has_own_argument(parts.is_paired):
            invoked, completed = argument, [argument, self.value("result")]
        elif fields.is_log and not (parts.is_whole and f == "append"):
            invoked, completed = log_records.log_values(f, argument, parts.result)
        else:
            invoked, completed = signature.values(argument, parts.result)
        if signature.kind == "read":
            completed = self._observed(completed)
        # A file of events records the invocation's value itself.
        return argument if fields.has_events else invoked, completed

    def _observed(self, value: Any) -> Any:
        """Return what a read observed, given the value that it returned."""
        if self._error_outcome == "ok" and not (value and self.error):
            return None  # the value is the error itself, or Go's "" or 0 that accompanies an error
        if self.fields.is_versioned and not self.fields.roles.keys().isdisjoint(_VERSION_ROLES):
            version = self.value("version")
            return None if value is None and version is None else [value, version]
        return value

    def _has_own_argument(self, is_paired: bool) -> bool:
        value = self.argument()
        is_poll = self.fields.is_log and self.f == "poll"
        return not is_poll and (value[1] if is_paired and value else value) is not None

    def _is_acknowledgement(self, signature: Signature) -> bool:
        """Return whether the result only states the outcome, as OK does."""
        result = self.value("result")
        if type(result) is Truth:
            return bool not in (signature.result or ())
        word = normalize_word(result)
        return word in field_names.OUTCOMES or word in self.fields.outcomes

    @property
    def has_unchecked_result(self) -> bool:
        """Whether the row has a result of a type that the model does not declare."""
        signature, result = self.signature, self.value("result")
        if result is None or signature.result is None or not signature.arguments or self.is_export:
            return False
        fields, argument = self.fields, self.argument()
        if fields.is_log or fields.is_kafka:
            return False  # the checker refuses a result that it does not understand
        if type(result) is list and (argument is None or fields.has_keys_in_values):
            return False  # it may repeat a key, or an argument that only the invocation has
        if fields.has_keys_in_values and _is_pair(argument):
            argument = argument[1]
        return not (self._is_acknowledgement(signature) or signature.checks(argument, result))

    def _parse_step(self, step: Any) -> list[Any]:
        """Return a step as [r, key, value]. It may be an object such as {"op": "read", …}."""
        if type(step) is dict:
            roles: dict[str | None, Any] = {}
            for name, value in step.items():
                known = field_names.recognize_role(str(name))
                role = _STEP_FIELDS.get(name) or (known.role if known else None)
                role = "f" if role == "type" else "value" if role == "result" else role
                if role not in ("f", "key", "value") or roles.get(role) is not None:
                    raise self.history_error(
                        f"a transaction step has the unexpected field {name}; expected op, key and "
                        "value"
                    )
                roles[role] = value
            step = [roles.get(role) for role in ("f", "key", "value")]
        if type(step) is not list or len(step) != 3 or step[1] is None:
            raise self.history_error(
                f"{step!r} is not a valid transaction step; expected an operation, a key and a "
                "value"
            )
        word = normalize_word(step[0])
        return [self.step_name(self.fields.operations.get(word, word)), *step[1:]]

    def step_name(self, word: str) -> str:
        if word not in field_names.STEPS and word != "select":
            raise self.history_error(
                f"unknown transaction step {word!r}; use r, w, append or delete, or map it with an "
                f"option such as --operation {word}=w"
            )
        return field_names.STEPS.get(word, word)


def _is_pair(value: Any) -> bool:
    return type(value) is list and len(value) == 2


def report_unclear_outcomes(
    assembly: HistoryBuilder, rows: Sequence[Row]
) -> list[AlternativeMapping]:
    """Add notes and warnings about rows with ambiguous outcomes.

    An update that is marked only as unsuccessful is treated as indeterminate. Return the
    other readings of the outcomes, such as the one in which that update definitely failed.
    """
    fields = rows[0].fields
    if not fields.has_events:
        _report_errors(assembly, rows)
    if fields.is_log and "result" in fields.roles:
        _report_ignored_positions(assembly, rows)
    if fields.roles.keys().isdisjoint(("status", "result")):
        return []
    # Ambiguous outcomes, by (field name, value in the file): whether the value occurs in an
    # operation that writes.
    unclear: dict[tuple[str, str], bool] = {}
    unchecked = None
    for row in rows:
        if row.succeeded is False and row.outcome == "info" and row.error is None:
            unclear[fields.roles["status"][0], normalize_word(row.value("status"))] = True
        elif row.has_unclear_result:
            found = fields.roles["result"][0], normalize_word(row.value("result"))
            unclear[found] = unclear.get(found, False) or row.is_update
        elif unchecked is None and row.has_unchecked_result:
            unchecked = row
    if unchecked is not None:
        why = "is not checked; `harness list models` describes the results that each model checks"
        assembly.warn(unchecked.line, f"the result of {unchecked.f} {why}")
    for name, word in list(unclear)[:3]:
        assembly.note(
            f"operations whose {name} is {word!r} are treated as having an unknown outcome"
        )
    of_updates = [found for found, is_update in unclear.items() if is_update]
    others = [*_blank_status_doubt(rows), *_refused_cas_doubt(rows)]
    if not of_updates:
        return others
    name, word = of_updates[0]
    reason = (
        f"{name} is {word!r}, which does not indicate whether the operation took effect; pass "
        f"--outcome {quote(f'{word}=fail')} if such operations never take effect, or --outcome "
        f"{quote(f'{word}=info')} if they may"
    )
    outcomes = tuple((word, "fail") for _, word in of_updates)
    return [AlternativeMapping(FieldOptions(outcomes=outcomes), reason), *others]


def _blank_status_doubt(rows: Sequence[Row]) -> list[AlternativeMapping]:
    """An empty status is read as success, but may be a timeout if other rows state success."""
    fields = rows[0].fields
    if "status" not in fields.roles or BLANK in fields.outcomes:
        return []
    if not any(row.has_blank_status for row in rows if not normalize_word(row.value("status"))):
        return []
    if not any(normalize_word(row.value("status")) and row.outcome == "ok" for row in rows):
        return []
    reason = (
        f"{fields.roles['status'][0]} is empty for some operations; pass --outcome {BLANK}=ok if "
        f"they succeeded, or --outcome {BLANK}=info if their outcome is unknown"
    )
    options = FieldOptions(outcomes=((BLANK, "info"),))
    return [AlternativeMapping(options, reason, affects_valid=False)]


def _refused_cas_doubt(rows: Sequence[Row]) -> list[AlternativeMapping]:
    """A compare-and-set that returned false is dropped, but may have observed another value."""
    fields = rows[0].fields
    may_have_cas = "expected" in fields.roles or any(normalize_word(row.f) == "cas" for row in rows)
    if not may_have_cas or not any(row.is_refused_cas for row in rows):
        return []
    reason = (
        "a cas returned false; pass --differed observe if that shows that the value differed from "
        "the expected one, or --differed ignore if a cas may also fail for other reasons"
    )
    settings = (("observe_differed", True),)
    return [AlternativeMapping(FieldOptions(), reason, affects_invalid=False, settings=settings)]


def doubtful_errors(rows: Sequence[Row]) -> list[AlternativeMapping]:
    """Return the reading in which every error that may be a definite reply is one.

    Each such error only adds a constraint, so one reading covers all combinations.
    """
    if rows[0].fields.roles.keys().isdisjoint(("error", "result")):
        return []
    found = dict(each for row in rows if (each := row.doubtful_error))
    if not found:
        return []
    choices = [
        f"the error {word!r} may be a definite reply; pass --outcome {quote(f'{word}={outcome}')} "
        f"if it means that {'the key was absent' if outcome == 'ok' else 'nothing was written'}, "
        f"or --outcome {quote(f'{word}=info')} if the outcome is unknown"
        for word, outcome in list(found.items())[:3]
    ]
    options = FieldOptions(outcomes=tuple(found.items()))
    return [AlternativeMapping(options, "; also, ".join(choices))]


def doubtful_failures(files: Sequence[Sequence[Row]]) -> list[AlternativeMapping]:
    """Return the reading in which an operation that failed with a timeout may have taken effect.

    That reading only removes constraints, so a valid verdict needs no second check.
    """
    rows = (row for rows in files if rows[0].fields.explanations for row in rows)
    found: dict[str, Row] = {}
    for row in rows:
        if word := row.doubtful_failure:
            found.setdefault(word, row)
    if not found:
        return []
    word, row = next(iter(found.items()))
    fail, info = (
        " ".join(f"--outcome {quote(f'{each}={outcome}')}" for each in found)
        for outcome in ("fail", "info")
    )
    why = (
        f"the operation is marked {word!r}, but after {format_value(row.timeout)} it may have "
        f"taken effect; pass {fail} if such operations never take effect, or {info} if they may"
    )
    options = assuming(Assumption.TIMEOUTS_ARE_UNKNOWN)
    return [AlternativeMapping(options, str(row.history_error(why)), affects_valid=False)]


def unchecked_versions(rows: Sequence[Row]) -> list[str]:
    """Describe the plain `version` fields of whole operations that seem to belong to requests.

    A reply has the version after the write, so a successful write with version 0 probably expected
    that version. A field that is 0 in every row is a placeholder.
    """
    fields = rows[0].fields
    return [
        describe_unchecked_version(name)
        for name in ([] if fields.has_events else fields.version_fields("either"))
        if not all(_is_zero(row, name) for row in rows)
        and any(
            _is_zero(row, name)
            and normalize_word(row.name) in field_names.REPLACING_WRITES - field_names.DELETES
            and row.outcome in ("ok", None)
            for row in rows
        )
    ]


def _is_zero(row: Row, name: str) -> bool:
    return normalize_word(row.record.get(name)) == "0"


def _report_ignored_positions(builder: HistoryBuilder, rows: Sequence[Row]) -> None:
    """Polls seem to skip records if the position that they resumed after is in an ignored field."""
    fields, polls = rows[0].fields, [row for row in rows if row.f == "poll"]
    if any(row.argument() is not None for row in polls):
        return
    for name in fields.unrecognized:
        for row in polls:
            if log_records.POSITION.fullmatch(normalize_word(row.record.get(name))):
                builder.mark_unproven(
                    row.line,
                    f"no poll has an argument, but the ignored field {name} looks like a position; "
                    "record the last received position in a field named after, or pass --field "
                    f"{quote(f'{name}=ignore')}",
                )
                return


def _report_errors(builder: HistoryBuilder, rows: Sequence[Row]) -> None:
    roles = rows[0].fields.roles
    failed = [row for row in rows if "error" in roles and row.error and row.outcome == "info"]
    if failed:
        count, total = (sum(row.count for row in each) for each in (failed, rows))
        builder.note(
            f"{count} of {total} rows are treated as having an unknown outcome because "
            f"their {roles['error'][0]} field is set, for example to {failed[0].error!r}"
        )
