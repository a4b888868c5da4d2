"""Generates single commands from the argument trees of COMMAND DOCS.

The tree gives the syntax, including every option. Values are chosen by the argument's name from
small pools, so that most commands are valid and hit existing keys, fields and members.

Values that exist only at run time are placeholders, which the client fills in: `<s+N>` and `<ms+N>`
are the Unix time N milliseconds from now, and `<dump>` is the last payload that DUMP returned.
"""

import random
import struct
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

Command = list[str]  # arguments, as Latin-1 text
Doc = Mapping[str, Any]

TYPES: Final = (
    "string",
    "bitmap",
    "hyperloglog",
    "list",
    "hash",
    "set",
    "sorted-set",
    "geo",
    "stream",
    "array",
    "module",
)
KEYS_PER_TYPE: Final = 3
MEMBERS: Final = ("a", "b", "c", "d", "1", "2")
VALUES: Final = (*MEMBERS, "10", "-7", "3.5", "", "two words", "\xff\x00\r\n", "long " * 30)
# An allowlist, so that a newer server's administrative commands are never generated.
_ALLOWED_GROUPS: Final = frozenset({*TYPES, "generic", "scripting"})
_ALLOWED_SERVER_COMMANDS: Final = frozenset(
    {"DBSIZE", "ECHO", "FLUSHALL", "FLUSHDB", "PING", "PUBLISH", "SELECT", "SWAPDB", "TIME"}
)
_EXCLUDED: Final = frozenset(
    {"MIGRATE", "PFDEBUG", "PFSELFTEST", "SCRIPT DEBUG", "SCRIPT KILL", "FUNCTION KILL"}
)
_ADDRESS_ARGUMENTS: Final = frozenset({"host", "port", "path", "filename"})
_COUNT_ARGUMENTS: Final = frozenset({"numkeys", "numfields", "numids"})
_SMALL_INTEGERS: Final = ("0", "1", "1", "2", "3", "5")
_INDEXES: Final = ("0", "0", "1", "2", "4", "-1", "-1", "-2", "100")
_SCORES: Final = ("0", "1", "2", "3", "-1", "2.5", "0.1", "1e3")
_IDS: Final = ("1-0", "2-0", "3-0", "4-0", "5", "0")
_DURATIONS_MS: Final = (20, 100_000, 200_000, 300_000, 400_000)
_VALUES_BY_ARGUMENT_NAME: Final[Mapping[str, Sequence[str]]] = {
    name: values
    for names, values in {
        "field member member1 member2 element pivot pid iid": MEMBERS,
        "group groupname": ("g1", "g1", "g1", "g2"),
        "consumer consumername": ("c1", "c2"),
        "start stop end index rank": _INDEXES,
        "bit db destination-db index1 index2 numreplicas": ("0", "1"),
        "cursor numlocal": ("0",),
        "id last-id lastid max-deleted-id max_deleted_entry_id stream-id": _IDS,
        "min-idle-time": ("0", "0", "0", "5", "100000"),
        "threshold": _SMALL_INTEGERS,
        "seconds": ("1", "100", "200", "300"),
        "milliseconds": tuple(map(str, _DURATIONS_MS)),
        "ttl": ("0", "100000"),
        "unix-time-seconds": tuple(f"<s+{ms}>" for ms in (-5000, *_DURATIONS_MS)),
        "unix-time-milliseconds": tuple(f"<ms+{ms}>" for ms in (-5000, *_DURATIONS_MS)),
        "longitude": ("13.361389", "15.087269", "14"),
        "latitude": ("38.115556", "37.502669", "38"),
        "radius width height": ("1", "100", "500", "200000"),
        "encoding": ("u8", "i5", "u4", "i64"),
        "serialized-value": ("<dump>",),
        "type": ("string", "list", "hash", "zset"),
        "pattern": ("*", "a*", "*[12]", "*list*"),
        "by-pattern get-pattern": ("nosort", "#", "{p}string:*", "{p}hash:*->a"),
        "ifdeq-digest ifdne-digest": ("0123456789abcdef",),
        "lowerbound": ("0", "-10"),
        "upperbound": ("5", "1000"),
        "library-name library-name-pattern": ("generated", "other"),
        "numlinks": ("16", "16", "8"),
        "expression": (".n == 1",),
        "json attributes": ('{"n":1}',),
    }.items()
    for name in names.split()
}


def key_name(kind: str, number: int) -> str:
    """Return the name of a key.

    All keys share a hash slot, because the reference MemoryDB is a cluster.
    """
    return f"{{p}}{kind}:{number}"


def allowed_commands(docs: Mapping[str, Doc]) -> dict[str, Doc]:
    """Return the docs of the commands and subcommands that programs may send, by upper-case
    name."""
    found = {}
    for parent, parent_doc in docs.items():
        for full_name, doc in (parent_doc.get("subcommands") or {parent: parent_doc}).items():
            name = full_name.upper().replace("|", " ")
            allowed = name in _ALLOWED_SERVER_COMMANDS or doc.get("group") in _ALLOWED_GROUPS
            if doc.get("group") == "module":  # only vector sets, which are part of Redis 8
                allowed = doc.get("module") == "vectorset"
            internal = "syscmd" in doc.get("doc_flags", ())
            addresses = _ADDRESS_ARGUMENTS.intersection(_argument_names(doc))
            if allowed and not (name in _EXCLUDED or internal or addresses):
                found[name] = doc
    return dict(sorted(found.items()))


def _argument_names(doc: Doc) -> Iterator[str]:
    for argument in doc.get("arguments", ()):
        yield argument["name"]
        yield from _argument_names(argument)


class CommandGenerator:
    """Generates random commands on the keys of the given data types.

    Attributes:
        pools: Values by argument name that override the default pools, such as the program's
            scripts.
    """

    def __init__(self, docs: Mapping[str, Doc], types: Sequence[str], rng: random.Random) -> None:
        self.pools: dict[str, Sequence[str]] = {}
        self._docs, self._types, self._rng = docs, types, rng
        self._name = self._group = ""
        self._repeats = 1
        self._last_id = 10

    def generate(self, name: str) -> Command:
        doc, rng = self._docs[name], self._rng
        self._name, self._group = name, doc["group"]
        # All repeated arguments of a command get the same length, so that numkeys matches the keys,
        # and weights or IDs match their keys or streams.
        self._repeats = rng.choice((1, 1, 2, 3))
        if name in ("VADD", "VSIM"):  # their documented syntax cannot express a vector
            return [name, self._random_key(), *self._vector_arguments(doc["arguments"][1:])]
        return [*name.split(), *self._generate_arguments(doc.get("arguments", ()))]

    def _vector_arguments(self, arguments: Sequence[Doc]) -> Iterator[str]:
        """Yield the arguments of VADD or VSIM.

        The first two required arguments describe the vector.
        """
        first = next(i for i, each in enumerate(arguments) if each["type"] == "oneof")
        if first and self._rng.random() < 0.1:
            yield from self._generate_argument(arguments[0])
        notation = self._rng.choice(arguments[first]["arguments"])["token"]
        vector = self._rng.sample(_SCORES, 2)
        yield notation
        yield from {
            "ELE": [self._rng.choice(MEMBERS)],
            "FP32": [struct.pack("<2f", *map(float, vector)).decode("latin-1")],
            "VALUES": ["2", *vector],
        }[notation]
        yield from self._generate_arguments(arguments[first + 2 :])

    def _generate_arguments(self, arguments: Sequence[Doc]) -> Iterator[str]:
        optional = sum("optional" in each.get("flags", ()) for each in arguments)
        for argument in arguments:
            is_optional = "optional" in argument.get("flags", ())
            # Include about 1.5 optional arguments on average, however many the command has.
            if not is_optional or self._rng.random() < min(0.5, 1.5 / optional):
                yield from self._generate_argument(argument)

    def _generate_argument(self, argument: Doc) -> Iterator[str]:
        flags, token, kind = argument.get("flags", ()), argument.get("token"), argument["type"]
        for repeat in range(self._repeats if "multiple" in flags else 1):
            if token is not None and (repeat == 0 or "multiple_token" in flags):
                yield token
            if kind == "oneof":
                yield from self._generate_argument(self._rng.choice(argument["arguments"]))
            elif kind == "block":
                yield from self._generate_arguments(argument["arguments"])
            elif kind == "key":
                yield self._random_key()
            elif kind != "pure-token":
                yield self._random_value(argument["name"].lower(), kind, token)

    def _random_key(self) -> str:
        rng = self._rng
        # Occasionally use a key of another type, or key 0, which the setup does not create.
        typed = self._group in TYPES and rng.random() < 0.97
        kind = self._group if typed else rng.choice(self._types)
        return key_name(kind, rng.randint(1, KEYS_PER_TYPE) if rng.random() < 0.93 else 0)

    def _random_value(self, name: str, kind: str, token: str | None) -> str:
        if name in _COUNT_ARGUMENTS:
            return str(self._repeats)
        if name == "timeout" or token == "BLOCK":  # never 0, which blocks forever
            return "0.01" if kind == "double" else "10"
        if self._name == "XADD" and name == "id":
            self._last_id += 1
            return f"{self._last_id}-{self._rng.choice('0*')}"
        return self._rng.choice(self._value_pool(name, kind, token))

    def _value_pool(self, name: str, kind: str, token: str | None) -> Sequence[str]:
        command, is_lower = self._name, name in ("min", "start")
        if name in self.pools:
            return self.pools[name]
        if self._group == "stream" and name in ("start", "end"):
            return ("-", "-", "0", "2-0", "(1-0") if is_lower else ("+", "+", "3-0")
        if command.startswith("XREAD") and name == "id":
            return (">", ">", ">", "0") if command == "XREADGROUP" else ("0", "2-0", "$")
        if name in ("min", "max") and "LEX" in command:
            return ("-", "[a", "(b") if is_lower else ("+", "[c", "(d")
        if name in ("min", "max") and command not in ("ZRANGE", "ZRANGESTORE"):
            return ("-inf", "0", "(1", "2") if is_lower else ("+inf", "2", "(3")
        if name in ("min", "max"):
            return _INDEXES
        if command in ("SETBIT", "SELECT") and name != "offset":
            return ("0", "0", "1")
        if command.startswith("SORT") and token in ("BY", "GET"):
            return _VALUES_BY_ARGUMENT_NAME["by-pattern"]
        if name == "count" and ("RAND" in command or command == "LREM"):
            return _INDEXES
        if self._group == "array" and name in ("start", "end", "index"):
            return _SMALL_INTEGERS
        if name in _VALUES_BY_ARGUMENT_NAME:
            return _VALUES_BY_ARGUMENT_NAME[name]
        if name == "increment":
            return _SCORES if kind == "double" else _INDEXES
        return {"integer": _SMALL_INTEGERS, "double": _SCORES}.get(kind, VALUES)
