"""What a command does to a key that may be a lock. All times are in ns, on the recorder's clock."""

from collections.abc import Collection
from typing import Final, Literal

import msgspec

FOREVER: Final = 1 << 62
MAX_NAME_BYTES: Final = 1024  # a longer key is not a lock, and a longer value is not a token
Outcome = Literal["done", "maybe", "refused"]


class Client(msgspec.Struct, gc=False):
    """One of the application's connections. `process` is empty if its owner is unknown."""

    connection: int
    node: str
    shard: str
    process: str = ""

    def is_same_owner(self, other: Client) -> bool:
        return self is other or (self.process != "" and self.process == other.process)


class Request(msgspec.Struct, gc=False):
    """Who sent a command, and when it can have run. `returned` may be `FOREVER`."""

    client: Client
    called: int
    returned: int


class Attempt(msgspec.Struct, gc=False):
    """An attempt to acquire a lock.

    Attributes:
        ttl: The length of the lease; `FOREVER` if the key does not expire.
        outcome: `maybe` if the application got a reply that the harness cannot interpret.
        script: The name of the script that ran the command, if any.
    """

    key: bytes
    token: bytes
    ttl: int
    outcome: Outcome
    script: str = ""


class Change(msgspec.Struct, gc=False):
    """A command that deletes a key, overwrites it or sets its TTL.

    Attributes:
        ttl: The new TTL; 0 if the lease ends.
        tokens: The arguments that may be a holder's token. Without any, the command belongs to the
            holder that has the same process or connection.
        is_release: The command is one with which holders release a lock.
        is_conditional: The command changes the key only if its value is among `tokens`.
        overwrites: The command replaces the value, which ends the leases of other tokens.
        needs_key: The command changes the key only if it exists, as SET with XX does.
        may_add: `ttl` may have been added to the remaining TTL.
    """

    key: bytes
    outcome: Outcome
    ttl: int = 0
    tokens: Collection[bytes] = ()
    is_release: bool = False
    is_conditional: bool = False
    overwrites: bool = False
    may_add: bool = False
    needs_key: bool = False


class Flush(msgspec.Struct, gc=False):
    """A command that may remove any key of the selected database, or of all databases."""

    is_global: bool


Effect = Attempt | Change | Flush
