"""The Redis or Valkey version that an engine emulates."""

import re
from typing import Final

from harness.redis.version import Version

OLDEST: Final = (6, 2)  # older versions are not modelled
# The newest versions whose replies the engine has been compared with.
NEWEST: Final = {"redis": (8, 8), "valkey": (9, 1)}
REFERENCE: Final = Version("redis", (7, 0))
VALKEY_9_0: Final = Version("valkey", (9, 0))
_VERSION_PATTERN: Final = re.compile(r"(redis|valkey)\D*(\d+)\.(\d+)", re.IGNORECASE)


def parse_version(text: str) -> Version:
    """Return the version to emulate for a name such as `valkey-9.1`; by default, Redis 7.0.

    The result has no patch level, because the engine emulates all patch releases alike.
    """
    found = _VERSION_PATTERN.search(text)
    if found is None:
        return REFERENCE
    kind, major, minor = found.groups()
    return Version(kind.lower(), (int(major), int(minor)))


def last_tested(version: Version) -> Version:
    """Return the version whose bugs to imitate: a later server presumably still has them."""
    return min(version, Version(version.kind, NEWEST[version.kind]))


def names_server_version(text: str) -> bool:
    """Return whether a text names a version of Redis or Valkey."""
    return _VERSION_PATTERN.search(text) is not None


def model_coverage_warnings(version: Version) -> list[str]:
    """Return warnings about the features of a server that the model does not cover."""
    newest, name = NEWEST[version.kind], version.kind.capitalize()
    found = []
    if version.number > newest:
        number, known = (".".join(map(str, each)) for each in (version.number, newest))
        found.append(
            f"{name} {number} is newer than the harness's command model, so it is checked as "
            f"{name} {known}: a reply that differs from that version's makes the run unknown, and "
            "new commands are not tested"
        )
    if version.since((8, 0)):
        found.append("JSON and vector set commands are not tested")
    return found


def reported_redis_version(version: Version) -> tuple[int, int, int]:
    """Return the `redis_version` that a server of this version reports."""
    # Valkey always reports the Redis version that it was forked from.
    if version.kind == "valkey":
        return 7, 2, 4
    return *version.number, 15 if version == REFERENCE else 0
