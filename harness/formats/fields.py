"""Decides the role (process, key, value, …) of each field of a table, JSON or EDN file.

A field has the role that the user assigned, or else the role that its name implies. Names are not
enough: `type` may hold `invoke` or `read`, and `return` a time or a value. A role that follows from
a name is therefore checked against the contents of all records, since a file may begin with a long
phase of writes alone. `ignored_fields` examines the fields that are left over.
"""

import contextlib
import re
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, partial
from itertools import filterfalse
from typing import Any, Final

from harness.errors import HistoryError
from harness.formats import field_names, kafka, log_records
from harness.formats.completions import WRITE_OPERATIONS, is_transaction
from harness.formats.field_names import IGNORE, ROLES, normalize_word
from harness.formats.layout import AlternativeMapping, FieldOptions, Record, RecordSource
from harness.formats.scalars import parse_timestamp
from harness.history.operations import NEMESIS
from harness.models.signatures import VERSIONED, Signatures

JEPSEN_FIELDS: Final = frozenset({"type", "process", "f", "value", "time", "error"})
JEPSEN_EXCEPTION: Final = "exception"  # the stack trace of an operation whose client threw
_ROLE_ALIASES: Final = {"operation": "f", "op": "f", "client": "process", "outcome": "status"}
_STATUS_CODE: Final = re.compile(r"[2-5]\d\d")  # an HTTP status code
_EVENT_TYPES: Final = field_names.INVOCATIONS | field_names.COMPLETIONS | {"ok", "fail", "info"}


class FieldMap:
    """Records which fields of a history file have which role, such as `process` or `key`.

    The constructor raises `HistoryError` for an invalid --field option.

    Attributes:
        roles: For each role that is present, the names of its fields.
        operations: The user's operation names, by the word in the file.
        outcomes: The user's outcomes and event types, by the word in the file.
        options: The constructor's options.
        given: The roles that the user assigned.
        ignored_by_user: The fields that have the role `ignore`.
        signatures: The arguments and results of the operations, from the constructor's `models`.
        is_versioned: Whether the model has versions, so that `expected` holds a version.
        unchecked_conditions: Describes the fields with conditions that the model cannot check.
        doubtful_conditions: The reading in which `expected` is not a condition, if it is plausible.
        depends_on_all_records: Whether a role was decided by comparing records, so that one record
            of each shape does not establish it.
    """

    def __init__(
        self,
        source: RecordSource,
        options: FieldOptions,
        models: Sequence[Signatures] = (),
        independent: bool = False,
    ) -> None:
        self.source, self.options = source, options
        self._independent = independent
        self.depends_on_all_records = False
        self.operations = {
            **source.operations,
            **{normalize_word(a): b for a, b in options.operations},
        }
        self.outcomes = {normalize_word(word): outcome for word, outcome in options.outcomes}
        self.roles: dict[str, tuple[str, ...]] = {}
        for name, role in dict(self._parse_field_option(*pair) for pair in options.fields).items():
            self.roles[role] = (*self.roles.get(role, ()), name)
        self.given = set(self.roles)
        self._assign_by_name()
        self.ignored_by_user = self.roles.pop(IGNORE, ())
        self._correct_time_roles()
        self._correct_type_role()
        self._correct_step_and_result_roles()
        self.signatures = models[0] if models else {}
        if len(models) > 1:
            self.signatures = log_records.select_signatures(models, self.operation_names)
        if "transaction" in self.roles and not self.has_events:
            self.signatures = {}  # the rows are steps, not operations
        elif self.signatures is log_records.LOG and self.has_kafka_steps:
            self.signatures = log_records.KAFKA  # the history has only polls
        self.is_log = self.signatures is log_records.LOG
        self.is_kafka = self.signatures is log_records.KAFKA
        if self.is_log or (self.is_kafka and not self.has_kafka_steps):
            self._assign_log_roles()
        if self.has_events:
            self._correct_event_roles()
        elif "end" in self.roles and not self._occurs_without("duration", self.roles["end"]):
            self._drop_guessed_roles("duration")
        if "start" in self.roles:
            self._drop_guessed_roles("time")
        else:
            self._drop_guessed_roles("duration")
        self._adopt_exception_texts()
        self.is_versioned = list(models) == [VERSIONED]
        self.unchecked_conditions: list[str] = []
        self.doubtful_conditions: list[AlternativeMapping] = []
        self._placeholder = ""
        if self.is_versioned:
            self._assign_version_roles()
        else:
            self._find_unchecked_conditions()
            self._correct_expected_role()

    # --- properties of the file

    @property
    def has_events(self) -> bool:
        """Whether a record is an invocation or a completion, rather than a whole operation."""
        return "type" in self.roles

    @cached_property
    def timed(self) -> bool:
        """Whether the file records when operations began and ended."""
        if not self.has_events:
            return "start" in self.roles
        types = map(self.event_type, self.source.records)
        return not self.source.records or "invoke" in types

    @cached_property
    def keyed(self) -> bool:
        """Whether the reader adds keys, so that values become [key, value] pairs."""
        if self.is_kafka or "transaction" in self.roles:
            return False  # the keys belong to the steps
        return "key" in self.roles or (self.is_log and not self.has_keys_in_values)

    @cached_property
    def has_keys_in_values(self) -> bool:
        """Whether the file's own values are [key, value] pairs."""
        if "key" in self.roles or self.is_kafka:
            return False
        if self._independent or not self.is_log:
            return self._independent
        records = self._sample_events("invoke") if self.has_events else self.source.records
        values = (self.read_or_none(record, "value") for record in records)
        pairs = [type(value) is list and len(value) == 2 for value in values]
        return all(pairs) or (self._has_only_jepsen_fields and any(pairs))

    @cached_property
    def operation_names(self) -> set[str]:
        words = {
            str(record[name])
            for name in self.roles.get("f", ())
            for record in self.source.records
            if record.get(name) is not None and not is_nemesis(record)
        }
        return {self.operations.get(word, word) for word in map(normalize_word, words) if word}

    @cached_property
    def has_kafka_steps(self) -> bool:
        return any(map(log_records.has_steps, self.sample("value")))

    @property
    def is_jepsen(self) -> bool:
        """Whether only Jepsen's own fields are used, each with its usual meaning."""
        return self._has_only_jepsen_fields and not self.keyed

    @property
    def _has_only_jepsen_fields(self) -> bool:
        if self.source.is_table or self.operations or self.outcomes or not self.has_events:
            return False
        return all(
            role in JEPSEN_FIELDS and columns == (role,) for role, columns in self.roles.items()
        )

    @property
    def ignored(self) -> list[str]:
        used = {name for columns in self.roles.values() for name in columns}
        if not self.source.is_table and self.roles.get("type") == ("type",):
            used |= kafka.EXTRA_FIELDS
        return [name for name in self.source.names if name not in used]

    @property
    def unrecognized(self) -> list[str]:
        """The ignored fields that the user did not exclude and that are not known metadata."""
        return [
            name
            for name in self.ignored
            if name not in self.ignored_by_user
            and not field_names.is_metadata(name)
            and getattr(field_names.recognize_role(name), "role", None) not in ("duration", "final")
            and not (name == JEPSEN_EXCEPTION and self._completions_have_outcomes())
        ]

    @cached_property
    def explanations(self) -> list[str]:
        """The fields that may say why an operation failed, whether or not they are ignored."""
        ignored = [
            name
            for name in self.unrecognized
            if field_names.suggested_role(name) == "error"
            or not field_names.EXPLANATIONS.isdisjoint(field_names.split_name(name))
        ]
        return [*self.roles.get("error", ()), *self.roles.get("result", ()), *ignored]

    def _completions_have_outcomes(self) -> bool:
        """Return whether completions have the type ok, fail or info.

        A plain `return` type leaves the outcome open, so an exception field could then change it.
        """
        if not self.has_events:
            return False
        types = (
            normalize_word(record.get(self.roles["type"][0])) for record in self.source.records
        )
        return field_names.COMPLETIONS.isdisjoint(types)

    @cached_property
    def units(self) -> dict[str, int]:
        """The unit of each time field in nanoseconds, by role (such as `start` or `end`).

        A field without a unit inherits one: with `start_ms` and `end`, both are in milliseconds.
        """
        stated = {
            r: field_names.unit_of(self.roles[r][0]) for r in field_names.TIMES if r in self.roles
        }
        units: dict[str, int] = {role: unit for role, unit in stated.items() if unit is not None}
        # A latency in ms says nothing about a start, which may well be in seconds since 1970.
        shared = next((unit for role, unit in units.items() if role != "duration"), None)
        return units if shared is None else {r: units.get(r, shared) for r in field_names.TIMES}

    @cached_property
    def has_expected_values(self) -> bool:
        """Whether the field `expected` holds what each `cas` expected, even if that is nil.

        If the field is always nil, a `cas` may instead have [old, new] as its value, unless other
        operations show that the register holds lists.
        """
        if any(True for _ in self.sample("expected")):
            return True
        return not self.has_keys_in_values and any(
            type(self.read_or_none(record, role)) is list
            for record in self.source.records
            if normalize_word(str(self.read_or_none(record, "f"))) != "cas"
            for role in ("value", "result")
        )

    @cached_property
    def written_texts(self) -> set[str]:
        """The strings in the file's value field. A read may legitimately return any of them."""
        values = (self.read_or_none(record, "value") for record in self.source.records)
        return {value for value in values if type(value) is str}

    def summary(self) -> str:
        """Return the line that lists the fields that are used and those that are ignored."""
        role_of = {name: role for role, columns in self.roles.items() for name in columns}
        used = [
            name
            if name.lower() in (role_of[name], role_display_name(role_of[name]))
            else f"{name} ({role_display_name(role_of[name])})"
            for name in self.source.names
            if name in role_of
        ]
        used += sorted({*self.source.names}.difference(role_of, self.ignored))
        return f"fields used: {', '.join(used)}; ignored: {', '.join(self.ignored) or 'none'}"

    def require_roles(self) -> None:
        """Raise `HistoryError` if the file lacks a required field, such as the operation's name."""
        roles = self.roles
        lacks_times_and_steps = roles.keys().isdisjoint(("start", "end", "transaction", "steps"))
        # Jepsen's histories have Elle's defaults for a missing :f or :process.
        lenient = self.has_events and not self.source.is_table
        for role, needed in (
            (
                "type",
                roles.get("f") == ("f",) and not self.source.is_table and lacks_times_and_steps,
            ),
            ("f", not (lenient and not self.unrecognized) and not self._has_names_or_steps()),
            ("process", lacks_times_and_steps and not lenient),
            ("end", "start" in roles and "duration" not in roles),
            ("start", "end" in roles),
            ("key", "transaction" in roles),
        ):
            if needed and role not in roles:
                raise self._missing_role_error(role)
        if self.has_events and "transaction" in roles:
            raise HistoryError(
                f"{self.source.path}: a file with one row per transaction step cannot also have "
                "separate rows for invocations and completions; use start and end columns instead "
                f"of {roles['type'][0]}, or pass --field {roles['transaction'][0]}={IGNORE}"
            )

    def _has_names_or_steps(self) -> bool:
        has_field = "f" in self.roles or "steps" in self.roles
        return has_field or any(map(is_transaction, self.sample("value")))

    # --- contents

    def read(self, record: Record, role: str) -> Any:
        """Return the value of the record's field that has a role, such as `key`.

        Raises ValueError if the value is malformed.

        If several fields have the role and more than one is set, the values are joined with `/` for
        a key, process or transaction, and otherwise returned as a list.
        """
        columns = self.roles.get(role)
        if columns is None:
            return None
        if len(columns) == 1:
            return self.value(record, columns[0])
        parts = [part for name in columns if (part := self.value(record, name)) is not None]
        if len(parts) < 2:
            return parts[0] if parts else None
        return "/".join(map(str, parts)) if role in ("key", "process", "transaction") else parts

    def value(self, record: Record, name: str) -> Any:
        """Return the value of a field. Raises ValueError."""
        contents = record.get(name)
        return None if contents is None else self.source.parse(contents)

    def event_type(self, record: Record) -> str:
        """Return a record's type: `invoke`, `ok`, `fail`, `info`, or else the file's own word."""
        word = normalize_word(record.get(self.roles["type"][0]))
        if word in self.outcomes:
            return self.outcomes[word]
        return "invoke" if word in field_names.INVOCATIONS else field_names.OUTCOMES.get(word, word)

    def operation_name(self, record: Record) -> str:
        """Return the name of a record's operation, after the user's --operation options."""
        word = normalize_word(self.read_or_none(record, "f"))
        return self.operations.get(word, word)

    def sample(self, role: str) -> Iterator[Any]:
        """Yield the records' values of the field with a role, such as `key`.

        Nil and malformed values are skipped.
        """
        for record in self.source.records if role in self.roles else ():
            value = self.read_or_none(record, role)
            if value is not None:
                yield value

    def read_or_none(self, record: Record, role: str) -> Any:
        """Like `read`, but return None for a malformed value, which is reported later."""
        try:
            return self.read(record, role)
        except ValueError:
            return None

    # --- assigning roles

    def _parse_field_option(self, name: str, role: str) -> tuple[str, str]:
        """Return the field name and its meaning (role) from a --field option, in either order."""
        import difflib

        known = {columns.lower(): columns for columns in self.source.names} | {
            n: n for n in self.source.names
        }
        for left, right in ((name, role), (role, name)):
            field = known.get(left) or known.get(left.lower())
            if field is not None and parse_role(right):
                return field, parse_role(right) or right
        close = difflib.get_close_matches(name, self.source.names, 1)
        raise HistoryError(
            f"{self.source.path}: --field {name}={role}: the file has no field {name}"
            + (f"; did you mean {close[0]}?" if close else ".")
            + f" Its fields are {', '.join(self.source.names)}"
        )

    def _assign_by_name(self) -> None:
        taken = {name for columns in self.roles.values() for name in columns}
        found = [
            (field_names.recognize_role(name), name)
            for name in self.source.names
            if name not in taken
        ]
        # In Jepsen's formats the exact name comes first: `f` rather than `F` or `op`.
        ranked = sorted(
            ((known, name) for known, name in found if known),
            key=lambda each: (each[0].rank, each[1] != each[0].role),
        )
        for known, name in ranked:
            columns = self.roles.get(known.role, ())
            if not columns or (known.role not in self.given and self._is_synonym(name, columns)):
                self.roles[known.role] = (*columns, name)

    def _assign_log_roles(self) -> None:
        """Assign fields such as `topic` and `offset`, unless they compete with another field."""
        if self.is_log and self._has_only_jepsen_fields and self._has_keyed_polls():
            return
        if self._is_guessed("result") and self.roles["result"][0].lower().endswith(".value"):
            del self.roles["result"]  # an appended value, which must not be taken for its position
        unused = [name for name in self.ignored if name not in self.ignored_by_user]
        if keys := log_records.named(unused, log_records.ROLES["key"]):
            self.roles.setdefault("key", tuple(keys))
        for role in ("value", "result"):
            for name in log_records.named(unused, log_records.ROLES[role]):
                others = self.roles.get(role, ())
                competes = any(
                    self._is_set(record, name) and self._is_set(record, other)
                    for other in others
                    for record in self.source.records
                )
                # Alone, `id` may just number the rows.
                if not competes and (others or name.lower() != "id"):
                    self.roles[role] = (*others, name)

    def _adopt_exception_texts(self) -> None:
        """Read an event's exception as its error if it is a text, and not Jepsen's stack trace."""
        name = JEPSEN_EXCEPTION
        if "error" in self.roles or name not in self.ignored or name in self.ignored_by_user:
            return
        if self.has_events and any(type(each.get(name)) is str for each in self.source.records):
            self.roles["error"] = (name,)

    def version_fields(self, *kinds: str) -> list[str]:
        """Return the unused fields whose `field_names.version_kind` is one of `kinds`."""
        unused = (name for name in self.ignored if name not in self.ignored_by_user)
        return [name for name in unused if field_names.version_kind(name) in kinds]

    def _assign_version_roles(self) -> None:
        for role, kinds in (("expected", ["request"]), ("version", ["reply", "either"])):
            if names := self.version_fields(*kinds):
                self.roles.setdefault(role, (names[0],))

    def _updates_with(
        self, name: str, counts: Callable[[Any], object] = normalize_word
    ) -> set[str]:
        """Return the operations other than reads whose request has a value in a field.

        Args:
            counts: Selects the values. By default, all but nil and the empty string count.
        """
        found = set()
        for record in self._sample_events("invoke") if self.has_events else self.source.records:
            with contextlib.suppress(ValueError):  # a malformed value is reported later, if used
                if counts(self.value(record, name)):
                    found.add(self.operation_name(record))
        return found - field_names.READS

    def _find_unchecked_conditions(self) -> None:
        """Record the versions and other conditions of writes that this model cannot check.

        For a plain `version` in a row for a whole operation, see `unchecked_versions`.
        """
        plain = self.version_fields("either") if self.has_events else []
        names = [*self.version_fields("request"), *filterfalse(self._is_schema_version, plain)]
        names += self.roles.pop("version", ())
        if any(map(field_names.version_kind, self.roles.get("expected", ()))):
            names += self.roles.pop("expected")
        self.unchecked_conditions += map(
            describe_unchecked_version, filter(self._updates_with, names)
        )
        self.unchecked_conditions += [
            _describe_unchecked_condition("a write", name)
            for name in filter(field_names.is_condition, self.unrecognized)
            if self._updates_with(name, _is_nonzero)
        ]

    def _is_schema_version(self, name: str) -> bool:
        """Return whether every event, even the request of a read, has the same nonzero version."""
        values = {normalize_word(record.get(name)) for record in self.source.records}
        has_reads = not field_names.READS.isdisjoint(self.operation_names)
        self.depends_on_all_records |= len(values) == 1
        return has_reads and len(values) == 1 and _is_nonzero(*values)

    def _correct_expected_role(self) -> None:
        """Ignore `expected` if no operation uses it, and record the conditions that are lost."""
        if "expected" not in self.roles:
            return
        names = self.roles["expected"]
        if self._is_guessed("expected"):
            self._placeholder = self._find_placeholder(names[0])
        found = {f: name for name in names for f in self._updates_with(name, self.is_condition)}
        self.unchecked_conditions += [
            _describe_unchecked_condition(f or "txn", name)
            for f, name in sorted(found.items())
            if f != "cas" and f not in field_names.REPLACING_WRITES
        ]
        if not field_names.REPLACING_WRITES.isdisjoint(found):
            self._doubt_conditions(names[0])
        elif "cas" not in self.operation_names:
            del self.roles["expected"]

    def _find_placeholder(self, name: str) -> str:
        """Return a value that every plain write has in a field, and that is no condition.

        Go writes every member of a struct, so next to a `cas`, each plain write "expects" 0. A
        test's log may have the expected reply, OK.
        """
        for word in ("0", "ok") if "cas" in self.operation_names else ("ok",):
            if self._updates_with(name, partial(_differs_from, word)) <= {"cas"}:
                return word
        return ""

    def _doubt_conditions(self, name: str) -> None:
        """If reads have an expected value too, it may be a test's assertion and not a condition."""
        reads = (r for r in self.source.records if self.operation_name(r) in field_names.READS)
        if self._is_guessed("expected") and any(self.read_or_none(r, "expected") for r in reads):
            reason = (
                f"reads have the field {name} too, so it may not be the condition of a write; pass "
                f"--field {name}=expected if it is, or --field {name}={IGNORE}"
            )
            options = FieldOptions(fields=((name, IGNORE),))
            self.doubtful_conditions.append(AlternativeMapping(options, reason))

    def is_condition(self, expected: Any) -> bool:
        """Return whether an expected value makes a write, other than a `cas`, conditional."""
        return normalize_word(expected) not in ("", self._placeholder)

    def mentions(self, word: str, *roles: str) -> bool:
        """Return whether a word of --outcome or --operation occurs in a field of some roles."""
        for role in roles:
            for value in self.sample(role):
                text = error_word(value) if role == "error" else normalize_word(value)
                if word == text or (role == "steps" and word in text):
                    return True
        return False

    def _has_keyed_polls(self) -> bool:
        values = (r.get("value") for r in self._sample_events("invoke") if r.get("f") == "poll")
        return any(type(value) is list for value in values)

    def _is_set(self, record: Record, name: str) -> bool:
        try:
            return self.value(record, name) is not None
        except ValueError:
            return True

    def _is_synonym(self, name: str, others: Sequence[str]) -> bool:
        """Return whether the field `name` is an alternative name for the fields `others`.

        That is the case if some records use it instead of `others`, and no record has both.
        """
        if self.source.is_table or self.roles.get("type") == others:
            return False
        holders = [record for record in self.source.records if record.get(name) is not None]
        same_unit = field_names.unit_of(name) == field_names.unit_of(others[0])
        return same_unit and bool(holders) and not any(o in r for r in holders for o in others)

    def _occurs_without(self, role: str, others: Sequence[str]) -> bool:
        """Return whether some record has the field of `role` but none of the fields `others`."""
        return any(
            name in record and record.keys().isdisjoint(others)
            for name in self.roles.get(role, ())
            for record in self.source.records
        )

    def _is_guessed(self, role: str) -> bool:
        """Return whether the field for a role such as `key` was chosen by name, not by the user."""
        return role in self.roles and role not in self.given

    def _drop_guessed_roles(self, *roles: str) -> None:
        for role in filter(self._is_guessed, roles):
            del self.roles[role]

    def _reassign_role(self, role: str, to: str) -> None:
        self.roles.setdefault(to, self.roles.pop(role))

    def _correct_time_roles(self) -> None:
        """Reassign fields that are named like times but hold something else.

        `call` may hold the operation, and `return` or `response` its result.
        """
        for role, words, other in (
            ("start", ("call", "invoke", "invocation"), "f"),
            ("end", ("return", "ret", "response"), "result"),
        ):
            if self._is_guessed(role) and self.roles[role][0].lower() in words:
                are_times = all(parse_timestamp(value) is not None for value in self.sample(role))
                if not are_times or "start" not in self.roles:
                    self._reassign_role(role, other)

    def _correct_type_role(self) -> None:
        """Decide whether a field named `type` holds the event type, operation or outcome."""
        if not self._is_guessed("type") or not self.source.records:
            return
        types = self._sample_by_type.keys()
        if types.isdisjoint(_EVENT_TYPES):
            if "f" not in self.roles:
                self._reassign_role("type", "f")
            elif "start" in self.roles:
                self._drop_guessed_roles("type")
        elif "invoke" not in types and "start" in self.roles and "end" in self.roles:
            self._reassign_role("type", "status")

    def _correct_step_and_result_roles(self) -> None:
        """Correct the fields that were taken for `steps`, `transaction` or `result` by name alone.

        The fields' contents decide what they mean.
        """
        if self._is_guessed("steps") and not all(type(v) is list for v in self.sample("steps")):
            self._drop_guessed_roles("steps")
        if self._is_guessed("transaction") and type(next(self.sample("transaction"), 0)) is list:
            self._reassign_role("transaction", "steps")
        if self._is_guessed("result") and "status" not in self.roles and not self.has_events:
            words = {normalize_word(value) for value in self.sample("result")}
            words -= field_names.OUTCOMES.keys()
            are_codes = all(w in field_names.BOOLEANS or _STATUS_CODE.fullmatch(w) for w in words)
            if not words:
                is_status = bool({*map(str, self.sample("result"))} - self.written_texts)
            else:
                is_status = are_codes and self._reads_have_values()
            if is_status:
                self._reassign_role("result", "status")

    def _correct_event_roles(self) -> None:
        """Ignore redundant fields in a file of invocations and completions.

        Jepsen tests add custom fields to events, under any name. A meaning that was guessed from
        such a name is kept only if the field supplies information that Jepsen's standard fields
        lack.
        """
        self._drop_guessed_roles("start", "end", "duration")
        if any(True for _ in self.sample("value")):
            self._drop_guessed_roles("steps")
        if self.source.is_table:
            return
        self._drop_guessed_roles("transaction")
        known = field_names.OUTCOMES.keys() | field_names.BOOLEANS.keys() | self.outcomes.keys()
        # false if the types are only `call` and `return`
        states_outcomes = bool(self._sample_events("ok"))
        if states_outcomes and not all(normalize_word(v) in known for v in self.sample("status")):
            self._drop_guessed_roles("status")
        if self.is_kafka and not self.has_kafka_steps:
            return  # a poll may lack a key, and may have both a value and an offset
        if self._is_guessed("key") and not self._has_separate_keys():
            self._drop_guessed_roles("key")
        is_export = self.roles.get("result") == ("returned",)
        if self._is_guessed("result") and not is_export and self._reads_have_values():
            self._drop_guessed_roles("result")

    def _sample_events(self, event_type: str) -> list[Record]:
        return self._sample_by_type.get(event_type, [])

    @cached_property
    def _sample_by_type(self) -> dict[str, list[Record]]:
        """The records, by the contents of the field that was taken for `type`."""
        by_type: dict[str, list[Record]] = {}
        for record in self.source.records:
            by_type.setdefault(self.event_type(record), []).append(record)
        return by_type

    def _has_separate_keys(self) -> bool:
        """Return whether every operation has a key that its value does not already contain."""
        records = self._sample_events("invoke") or self._sample_events("ok")
        pairs = [(self.read_or_none(r, "key"), self.read_or_none(r, "value")) for r in records]
        if any(key is None or is_transaction(value) for key, value in pairs):
            return False
        return not all(type(v) is list and len(v) == 2 and v[0] == key for key, v in pairs)

    def _reads_have_values(self) -> bool:
        """Return whether some read has its returned data in `value`, besides a result field.

        The result field then holds something else, such as a status.
        """
        are_data = self._completion_values_are_new if self.has_events else self._reads_are_written
        has_candidates = False
        for is_data in are_data():
            if is_data:
                return True
            has_candidates = True
        self.depends_on_all_records |= has_candidates
        return False

    def _has_value_and_result(self, record: Record) -> bool:
        return all(self.read_or_none(record, role) is not None for role in ("result", "value"))

    def _completion_values_are_new(self) -> Iterator[bool]:
        """Yield whether each completion with a result has another value than its invocation."""
        invocations: dict[str, Record] = {}
        for record in self.source.records:
            process = str(self.read_or_none(record, "process"))
            if self.event_type(record) == "invoke":
                invocations[process] = record
                continue
            invocation = invocations.pop(process, None)
            name = self.operation_name(record if invocation is None else invocation)
            if name in WRITE_OPERATIONS or not self._has_value_and_result(record):
                continue
            if invocation is None:
                yield not self.source.is_partial  # its invocation may be among the omitted rows
            else:
                yield self.read_or_none(record, "value") != self.read_or_none(invocation, "value")

    def _reads_are_written(self) -> Iterator[bool]:
        """Yield whether the `value` of each read with a result is the value of some write."""
        records = self.source.records
        written = {
            str(self.read_or_none(record, "value"))
            for record in records
            if self.operation_name(record) in WRITE_OPERATIONS
        }
        for record in records:
            is_read = self.operation_name(record) in field_names.READS
            if is_read and self._has_value_and_result(record):
                yield str(self.read_or_none(record, "value")) in written

    def _missing_role_error(self, role: str) -> HistoryError:
        what = "table has no column" if self.source.is_table else "file has no field"
        ignored = f"; ignored: {', '.join(self.ignored)}" if self.ignored else ""
        return HistoryError(
            f"{self.source.path}: the {what} for the role {role_display_name(role)}; "
            "use one of the "
            f"names {', '.join(ROLES[role][:5])}, or pass --field "
            f"NAME={role_display_name(role)}{ignored}"
        )


def _differs_from(word: str, value: Any) -> bool:
    return normalize_word(value) != word


def _is_nonzero(value: Any) -> bool:
    return normalize_word(value) not in ("", "0", "false")


def _describe_unchecked_condition(operation: str, name: str) -> str:
    return (
        f"the condition of {operation} in the field {name} (pass --field {name}={IGNORE} if it is "
        "not a condition)"
    )


def describe_unchecked_version(name: str) -> str:
    """Return the entry of `Layout.unchecked` for a field with the versions that writes expect."""
    return (
        f"the version that a write expects in the field {name} (pass --model versioned-register, "
        f"or --field {name}={IGNORE} if it is not a condition)"
    )


def error_word(error: Any) -> str:
    """Return the word by which --outcome names an error, which may be a list [code, details]."""
    return normalize_word(error[0] if type(error) is list and error else error)


def parse_role(word: str) -> str | None:
    """Parse the meaning (role) that a --field option assigns to a field.

    Aliases are resolved. Returns None for an unknown role.
    """
    word = word.lower()
    return word if word in ROLES or word == IGNORE else _ROLE_ALIASES.get(word)


def role_display_name(role: str) -> str:
    """Return the name under which messages refer to a field's meaning (role)."""
    return "operation" if role == "f" else role


def is_nemesis(record: Record) -> bool:
    """Return whether a record in Jepsen's format belongs to the nemesis or has a nil process."""
    process = record.get("process", 0)
    return type(process) is not int and (process is None or normalize_word(process) == NEMESIS)
