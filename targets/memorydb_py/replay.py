"""Checks while replaying a log: that each entry can be applied, and the running checksum.

On its disk each AZ has a checksum of a record as it got it. That does not tell whether it is what
the primary wrote, nor whether a copy of the shard began with the right snapshot. The running
checksum does: the primary appends its own, which covers all batches before it, in their order.
"""

from __future__ import annotations

import zlib

from harness.redis.resp import Error
from targets.engine.protocol import Outcome
from targets.memorydb_py.log.interface import Batch


class Inapplicable(Exception):
    """An entry of the log that can't be applied to the data."""


def check(outcome: Outcome) -> Outcome:
    """Return the outcome of applying an entry; raises `Inapplicable` if its reply is an error."""
    if isinstance(outcome.reply, Error):
        raise Inapplicable(f"an effect can't be applied: {outcome.reply}")
    return outcome


def checksum(batch: Batch, before: int) -> int:
    """Return the running checksum, a CRC-32, after a batch. `before`: that of all earlier ones."""
    head = b"%d %d %d " % (batch.epoch, batch.first, batch.last)
    return zlib.crc32(batch.payload, zlib.crc32(head, before))
