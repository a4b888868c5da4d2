"""Recognizes correct files of other kinds, which a parser would blame for their syntax."""

import re
from typing import Final, NamedTuple

from harness.errors import UsageError

_SAVE_SETTINGS: Final = "save the running server's settings with `{}redis-cli CONFIG GET '*'`"
_FROM_POD: Final = _SAVE_SETTINGS.format("kubectl exec POD -- ")


class _Kind(NamedTuple):
    """A kind of file, a pattern for one of its lines, and the file to pass in its place."""

    name: str
    pattern: str
    remedy: str


# The patterns are anchored, because a Compose file may embed any text in an indented block, and a
# redis.conf in a comment or a value.
_KINDS: Final = (
    _Kind(
        "a provider's parameter group",
        r'^[ \t{\[-]*"?(ParameterName|CacheParameterGroupFamily|redisConfiguration|redisConfigs)"?:'
        r'|\A\s*[{\[].*"(ParameterName|redisConfiguration|redisConfigs)"|^PARAMETERS\t'
        r"""|^[ \t"']*Type[\s"':]+AWS::(ElastiCache|MemoryDB)::"""
        r'|^resource\s+"(aws_(elasticache|memorydb)|google_redis|azurerm_redis)',
        "write each of its Redis settings as a line `NAME VALUE`",
    ),
    _Kind(
        "a Kubernetes manifest",
        r'^(- )?apiVersion:\s|\A\s*\{\s*"(apiVersion|kind)"',
        f"extract the redis.conf of its ConfigMap, or {_FROM_POD}",
    ),
    _Kind(
        "the values of a Helm chart",
        r"^(architecture|commonConfiguration|replicaCount|redis|master|replica):(\s|$)",
        _FROM_POD,
    ),
    _Kind("a Dockerfile", r"^FROM\s", _SAVE_SETTINGS.format("docker exec CONTAINER ")),
    _Kind("a systemd unit", r"^\[(Unit|Service)\]", "find the redis.conf that ExecStart names"),
    _Kind("the output of INFO", r"^redis_version:", _SAVE_SETTINGS.format("")),
)
_COMPOSE: Final = r'^services:|\A\s*\{[\s\S]*"services"\s*:'


def refuse_other_kind(path: str, text: str, *, is_yaml: bool = False) -> None:
    """Raise `UsageError` if a file is neither a server's configuration nor a Compose file."""
    if re.search(_COMPOSE, text, re.MULTILINE):
        if is_yaml:
            return
        raise UsageError(f"{path} is a Compose file; give it a name that ends in .yaml")
    for kind in _KINDS:
        if re.search(kind.pattern, text, re.MULTILINE):
            raise UsageError(
                f"{path} is {kind.name}, which the harness does not read; {kind.remedy}, and pass "
                "that file instead"
            )
