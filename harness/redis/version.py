"""The version of a server, and its extraction from INFO and `--version`.

Runs store a version as text, such as `Redis 7.0.15`. Decisions use the parsed `Version`.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

VersionNumber = tuple[int, int]


class Version(NamedTuple):
    """A server version. `kind` is the product in lower case; products are numbered separately."""

    kind: str
    number: VersionNumber
    patch: int = 0

    @classmethod
    def parse(cls, text: str) -> Version:
        """Parse a text such as `Valkey 9.1.2`. Missing numbers are 0."""
        product, _, release = text.partition(" ")
        major, minor, patch, *_ = *_numbers(release), 0, 0, 0
        return cls(product.lower(), (major, minor), patch)

    def since(
        self, redis: VersionNumber | None = None, valkey: VersionNumber | None = None
    ) -> bool:
        """Return whether this is Redis or Valkey, in at least the version given for that product.

        A minimum of None means that no version of that product qualifies.
        """
        first = redis if self.kind == "redis" else valkey if self.kind == "valkey" else None
        return first is not None and self.number >= first

    def is_at_least(self, release: str) -> bool:
        """Compare with a release of the same product, such as `7.2` or `7.2.5`."""
        return (*self.number, self.patch) >= _numbers(release)


def _numbers(release: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", release)))


def version_in_info(info: Mapping[str, str], *, imitated: bool = False) -> str:
    """Return a text such as `valkey 9.1.0` from the fields of INFO; empty if there is no version.

    Args:
        imitated: For another product, return the version of Redis that it claims to match.
    """
    # Redis is last, because the other products also report a `redis_version`.
    for product in ("valkey", "redis") if imitated else ("valkey", "kvrocks", "dragonfly", "redis"):
        if release := info.get(f"{product}_version"):
            return f"{product} {release}"
    return ""


def version_in(printed: str) -> str:
    """Extract the product and version from `--version` output; empty if there is none."""
    words = printed.split()
    return next((f"{words[0]} {word[2:]}" for word in words if word.startswith("v=")), "")
