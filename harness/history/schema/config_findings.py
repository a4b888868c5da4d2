"""What the harness has noticed, supplied or repaired in a user's configuration."""

from enum import StrEnum
from typing import Final

import msgspec


class Kind(StrEnum):
    """The subject of a finding. The values are stored in test.json, so they never change."""

    RENAMED_COMMAND = "renamed-command"
    REPLICATION_LOGIN = "replication-login"
    SENTINEL_LOGIN = "sentinel-login"
    RESTRICTED_USER = "restricted-user"
    BOUND_ADDRESS = "bound-address"
    PROTECTED_MODE = "protected-mode"
    NEVER_PROMOTED = "never-promoted"
    EVICTS_ANY_KEY = "evicts-any-key"
    EVICTS_EXPIRING_KEYS = "evicts-expiring-keys"
    UNSUPPORTED_SETTING = "unsupported-setting"
    MISSING_FILE = "missing-file"
    MEMORY_DISK = "memory-disk"
    SHARED_DIRECTORY = "shared-directory"
    NEEDS_REPLICAS = "needs-replicas"
    ASSUMPTION = "assumption"
    UNFILTERED_INCLUDE = "unfiltered-include"  # only in stored runs
    KNOWN_BUG = "known-bug"
    UNREAD_PART = "unread-part"
    UNREAD_SENTINEL = "unread-sentinel"
    TOPOLOGY = "topology"
    ROLE_SETTINGS = "role-settings"
    CANNOT_START = "cannot-start"
    CUT_COMMAND = "cut-command"


EVICTIONS: Final = (Kind.EVICTS_ANY_KEY, Kind.EVICTS_EXPIRING_KEYS)


class Effect(StrEnum):
    """What a finding means for the run's results."""

    REMARK = "remark"
    REPAIR = "repair"  # the results may not hold for the files as they are
    NO_FAILOVER = "no-failover"  # a repair without which the deployment could not fail over
    UNDECIDED = "undecided"  # the run is known to differ in persistence or replication


class ConfigFinding(msgspec.Struct, frozen=True, kw_only=True):
    """One finding. It never contains a password or a command's secret name.

    Attributes:
        origin: The cause, as in `Setting.origin`, or a file if the cause is an omitted line.
    """

    kind: Kind
    origin: str
    text: str
    effect: Effect = Effect.REMARK

    def __str__(self) -> str:
        return f"{self.origin}: {self.text}" if self.origin else self.text
