"""Options of the model, named as in redis.conf."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from targets.replicated.redis_model.persistence import FsyncPolicy
from targets.servers.options import choices_hint, option


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The options of the Redis model. Each has the same meaning as in Redis."""

    appendonly: bool = option(False, "whether writes are saved to an append-only file")
    appendfsync: FsyncPolicy = option(
        "everysec", "fsync policy of the append-only file: always, everysec or no"
    )
    min_replicas_to_write: int = option(
        0, "reject writes with NOREPLICAS if fewer replicas than this are connected"
    )
    min_replicas_max_lag: float = option(
        10.0,
        "seconds without an acknowledgement after which a replica no longer counts as connected",
    )
    repl_ping_replica_period: float = option(
        1.0, "seconds between the primary's pings to its replicas"
    )

    @classmethod
    def parse(cls, options: Mapping[str, str]) -> Settings:
        """Parse options by name. Raises ValueError with the name of the invalid option."""
        parsers: dict[str, Callable[[str], Any]] = {
            "appendonly": _parse_yes_no,
            "appendfsync": _parse_fsync_policy,
            "min-replicas-to-write": lambda text: int(_parse_number_in_range(text, 0, 1000)),
            "min-replicas-max-lag": lambda text: _parse_number_in_range(text, 0, 1e6),
            "repl-ping-replica-period": lambda text: _parse_number_in_range(text, 0.01, 10),
        }
        values = {}
        for name, text in options.items():
            if name not in parsers:
                raise ValueError(
                    f"{name}: unknown option for redis-model; {choices_hint(name, parsers)}"
                )
            try:
                values[name.replace("-", "_")] = parsers[name](text)
            except ValueError as e:
                raise ValueError(f"{name}={text}: {e}") from e
        return cls(**values)


def _parse_yes_no(text: str) -> bool:
    if text not in ("yes", "no"):
        raise ValueError("expected yes or no")
    return text == "yes"


def _parse_number_in_range(text: str, minimum: float, maximum: float) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not minimum <= value <= maximum:
        raise ValueError(f"expected a number between {minimum:g} and {maximum:g}")
    return value


def _parse_fsync_policy(text: str) -> str:
    if text not in ("always", "everysec", "no"):
        raise ValueError("expected always, everysec or no")
    return text
