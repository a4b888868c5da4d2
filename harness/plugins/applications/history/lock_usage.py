"""The part of the `client-activity` event that summarizes an application's locks.

It has a bounded size. All times are history times in ns.
"""

from typing import Literal

import msgspec

# Why the traffic cannot decide whether two leases overlapped:
#   changed      a command with an unknown outcome may have ended the earlier lease
#   same-holder  both acquisitions may belong to one holder
Doubt = Literal["changed", "same-holder"]


class Acquisition(msgspec.Struct, frozen=True, kw_only=True):
    """An acknowledged acquisition of a lock.

    Attributes:
        command: The command, with its token shortened.
        process: The process that sent the command; empty if processes cannot be told apart.
        acknowledged: When the application received the reply, or that of a directly following WAIT.
    """

    command: str
    process: str = ""
    connection: int
    node: str
    sent: int
    acknowledged: int


class Overlap(msgspec.Struct, frozen=True, kw_only=True):
    """Two acquisitions, of which `second` was acknowledged during the lease of `first`.

    Attributes:
        across_shards: The two nodes belong to different shards.
        unreleased: The first holder never sent a release, so its lease may have outlived its work.
    """

    key: str
    database: int = 0
    first: Acquisition
    second: Acquisition
    across_shards: bool = False
    unreleased: bool = False
    doubt: Doubt | None = None


class LockUsage(msgspec.Struct, frozen=True, kw_only=True):
    """The locks of an application.

    Attributes:
        acquisitions: The number of acknowledged acquisitions.
        in_use: For each group of locks with similar keys, the times of its first and last use.
        overlaps: At most one for each acquisition; those without a doubt come first.
        truncated: A size limit was reached, so `overlaps` may be incomplete.
        hidden: A lock that a script may have acquired without the recording showing it, or "".
    """

    acquisitions: int = 0
    in_use: list[tuple[int, int]] = []
    overlaps: list[Overlap] = []
    truncated: bool = False
    hidden: str = ""
