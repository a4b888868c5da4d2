"""Names the bugs of the track record to which a server's version and settings expose it.

Each needs a rare moment or a command that the run may never produce, so a valid run does not rule
it out. docs/findings/track-record.md has the evidence for the ranges.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from harness.history.record import Setting
from harness.history.schema.config_findings import ConfigFinding, Kind
from harness.redis.known_bugs import KnownBug
from harness.redis.track_record import BUGS
from harness.redis.version import Version

_RECOGNIZED: Final = {bug.id: bug for bug in BUGS}
Values = Mapping[str, str]


class _Exposure(NamedTuple):
    """A bug, and the settings that it needs.

    Attributes:
        setting: The setting whose origin a finding cites.
        needs: The same condition as `applies`, in words.
    """

    bug: KnownBug
    setting: str
    needs: str
    applies: Callable[[Values], bool]


def _has_aof(values: Values) -> bool:
    return values.get("appendonly") == "yes"


def _may_refuse_zeros(values: Values) -> bool:
    is_synced = values.get("appendfsync") == "always"
    is_deferred = not is_synced or values.get("no-appendfsync-on-rewrite") == "yes"
    cuts_tail = values.get("aof-load-corrupt-tail-max-size", "0") != "0"
    return _has_aof(values) and is_deferred and not cuts_tail


_EXPOSURES: Final = (
    _Exposure(
        _RECOGNIZED["io-threads-reply-before-fsync"],
        "io-threads",
        "io-threads above 1 and appendfsync always",
        lambda v: (
            _has_aof(v) and v.get("appendfsync") == "always" and v.get("io-threads", "1") != "1"
        ),
    ),
    _Exposure(
        _RECOGNIZED["torn-transaction"],
        "appendonly",
        "appendonly yes",
        _has_aof,
    ),
    _Exposure(
        _RECOGNIZED["aof-zero-tail"],
        "appendonly",
        "an AOF that is not synced at every write",
        _may_refuse_zeros,
    ),
    _Exposure(
        _RECOGNIZED["unsynced-directory"],
        "appendonly",
        "appendonly yes",
        _has_aof,
    ),
    _Exposure(
        _RECOGNIZED["default-user-off"],
        "appendonly",
        "appendonly yes",
        lambda v: _has_aof(v) and v.get("default-user") == "off",
    ),
    _Exposure(
        _RECOGNIZED["vector-set-rewrite"],
        "aof-use-rdb-preamble",
        "aof-use-rdb-preamble no",
        lambda v: _has_aof(v) and v.get("aof-use-rdb-preamble") == "no",
    ),
    _Exposure(
        KnownBug(
            id="scripts-ignore-min-replicas",
            summary="scripts can write although too few replicas are connected",
            reference="redis 9993",
            versions={"redis": "..7.0"},
        ),
        "min-replicas-to-write",
        "min-replicas-to-write",
        lambda v: v.get("min-replicas-to-write", "0") != "0",
    ),
    _Exposure(
        _RECOGNIZED["dual-channel-field-ttl"],
        "dual-channel-replication-enabled",
        "dual-channel-replication-enabled yes",
        lambda v: v.get("dual-channel-replication-enabled") == "yes",
    ),
)


def exposed_bugs(
    version: str, settings: Mapping[str, Setting], *, is_default_user_off: bool
) -> Iterator[ConfigFinding]:
    """Yield a remark for each bug that a server has with these settings."""
    values = {name: each.value.lower() for name, each in settings.items()}
    values["default-user"] = "off" if is_default_user_off else "on"
    for bug, setting, needs, applies in _EXPOSURES:
        if bug.affects(Version.parse(version)) and applies(values):
            yield ConfigFinding(
                kind=Kind.KNOWN_BUG,
                origin=settings[setting].origin,
                text=f"{version} has a known bug with {needs} ({bug.reference}): {bug.summary}",
            )
