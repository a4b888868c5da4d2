"""The records that the collector produces, and the pseudo-keys that they may use.

Operations are checked by key. A *pseudo-key* takes the place of a key for an operation whose keys
are unknown, or that uses none.
"""

from typing import Any, Final

import msgspec

from harness.history.operations import OpType, Position
from harness.plugins.applications.history.script_events import LIBRARIES_DATABASE
from harness.plugins.applications.recording.keys import KeyRegistry

# A pseudo-key that stands for all keys of a database, as used by scripts that declare no keys.
ANY: Final = b"(any key)"
# A pseudo-key for refused commands, and for scripts that used no key according to MONITOR.
# Operations are checked by key, so each needs at least one.
NO_KEY: Final = b"(no key)"


class RecordedOperation(msgspec.Struct, gc=False):
    """An operation as the recorder collects it, before it is written to the history.

    Attributes:
        f: The kind of operation. "other" means that the model cannot execute it.
        words: The command name and arguments, as histories store them.
        keys: The key numbers, see `KeyRegistry`.
        writes: Whether the operation may have written.
        called: When the command was sent, on the recorder's clock.
        returned: When the reply arrived or, without a reply, when the connection ended.
        at: The offset in the recording file, which orders operations with the same `called`.
        reply: The reply, as histories store it.
        by_replica: Whether a replica served the operation. Provisional until `mark_replica_reads`
            has run.
        needs_primary: Whether a replica would have refused the operation.
        heard: Whether the application received the complete reply.
        wait_mark: `UNCONFIRMED` or `UNWAITED`, if a write concern applies to this write.
        position: The measured position of a write.
        is_closed: Whether the server closed the connection instead of replying.
    """

    f: str
    words: tuple[Any, ...]
    keys: tuple[int, ...]
    writes: bool
    called: int
    returned: int
    connection: int
    node: str
    at: int = 0
    type: OpType = "ok"
    reply: Any = None
    error: str | None = None
    by_replica: bool = False
    needs_primary: bool = False
    heard: bool = True
    wait_mark: str | None = None
    position: Position | None = None
    is_closed: bool = False


class DatabaseWideOp(msgspec.Struct):
    """An operation that affects all keys of some databases, such as FLUSHALL or SWAPDB.

    Attributes:
        done: The operation.
        databases: The affected databases; None for all databases.
    """

    done: RecordedOperation
    databases: frozenset[int] | None


def pseudo_key_numbers(keys: KeyRegistry) -> set[int]:
    """Return the numbers of the pseudo-keys for "any key" and for the function libraries."""
    return {
        number
        for number, (database, name) in enumerate(keys.names)
        if name == ANY or database == LIBRARIES_DATABASE
    }
