"""How a history records the outcome of the WAIT or WAITAOF that followed an application's write."""

from typing import Final

import msgspec

# The `how` of a write's completion if its WAIT fell short of --write-concern, or got no reply.
UNCONFIRMED: Final = "unconfirmed"
# The `how` of a write's completion if --write-concern applies, but no WAIT followed the write.
UNWAITED: Final = "unwaited"


class WaitOutcomes(msgspec.Struct, kw_only=True):
    """The number of an application's answered writes, by the outcome of their WAIT or WAITAOF.

    Attributes:
        confirmed: A WAIT met the write concern.
        unconfirmed: The WAIT fell short or got no reply, so the write is indeterminate.
        weaker: The WAIT requested less than the write concern, and succeeded.
        unwaited: No WAIT followed on the write's connection.
    """

    confirmed: int = 0
    unconfirmed: int = 0
    weaker: int = 0
    unwaited: int = 0
