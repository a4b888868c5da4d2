"""The field in an export's first event that states how to read the file back.

Jepsen's format cannot express these facts, and other tools ignore the field.
"""

import re
from typing import Final

FIELD: Final = "harness-export"
INDEPENDENT: Final = "independent"  # as the option of this name
NIL_IS_A_VALUE: Final = "nil-is-a-value"  # as the option of this name
REPEATED_READS: Final = "repeated-reads"  # a run repeats its final reads of a log, so some may lag
# The original file has another reading, which the export cannot express, and which may reverse a
# valid or an invalid verdict. Further marks are the values of `Assumption`.
DOUBTS_VALID: Final = "doubts-valid"
DOUBTS_INVALID: Final = "doubts-invalid"
STARTS_EMPTY: Final = "starts-empty"  # as in a run, no key has an initial value
ONE_KEY: Final = "one-key"  # identifies a file of --keys, which a later export may replace
# Whether the original file could record the rebalances of Kafka's consumers.
WITH_REBALANCES: Final = "with-rebalances"
WITHOUT_REBALANCES: Final = "without-rebalances"
_LAST_FIELD: Final = rf'.*[:",]{FIELD}(?:"?[ :]+"([-a-z ]+)"\}}|\r?\n.*,([-a-z ]+))\r?\n'


def read_marks(head: str) -> list[str]:
    """Return the marks of the EDN, JSON or CSV file that begins with `head`."""
    found = re.match(_LAST_FIELD, head) if FIELD in head else None
    return (found[1] or found[2]).split() if found else []
