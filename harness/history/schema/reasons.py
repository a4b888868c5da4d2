"""The codes in `Verdict.reasons`, which programs read instead of a verdict's wording."""

from enum import StrEnum


class Reason(StrEnum):
    """Why a check is unknown. Causes come before their symptoms.

    The values are stored in results.json, so they never change. docs/reference/results.md
    describes each.
    """

    CHECKER_ERROR = "checker-error"
    NOT_RUN = "not-run"
    INCOMPLETE_RUN = "incomplete-run"
    CLIENT_ERROR = "client-error"
    SERVER_ERROR = "server-error"
    HARNESS_PROBLEM = "harness-problem"
    UNEXPECTED_EVENT = "unexpected-event"
    REQUEST_FAILED = "request-failed"
    BLIND_SPOT = "blind-spot"
    OVERLOAD = "overload"
    MODELLED_TIME = "modelled-time"
    REPAIRED_CONFIGURATION = "repaired-configuration"
    EVICTION = "eviction"
    UNRECORDED_WRITES = "unrecorded-writes"
    NO_GUARANTEE = "no-guarantee"
    BUDGET = "budget"
    NOT_RECORDED = "not-recorded"
    NOT_RECOVERED = "not-recovered"
    TOO_FEW_OPERATIONS = "too-few-operations"
    INEFFECTIVE_FAULTS = "ineffective-faults"
    NO_FINAL_READS = "no-final-reads"
    NO_WRITE_SEEN = "no-write-seen"
    NOT_TESTED = "not-tested"
    INSUFFICIENT_EVIDENCE = "insufficient-evidence"
    NO_COUNTEREXAMPLE = "no-counterexample"  # the only code of a failed check
