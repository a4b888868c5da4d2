"""The Redis client: connections, reply validation, error classification and topology discovery.

The module `worker` combines these parts to perform the operations of a run.
"""

from harness.client import ConnectFailed, WrongReply
from harness.inputs.credentials import Credentials
from harness.redis.client import replies
from harness.redis.client.connection import (
    NO_DRIVER_INFO,
    ConnectionProvider,
    RedisConnection,
    error_of_exec,
    transaction,
    unwatched_transaction,
    with_role,
    with_roles,
)
from harness.redis.client.discovery import TopologyDiscovery
from harness.redis.client.errors import DEFINITE_CODES, Form, error_code, outcome_of
from harness.redis.client.login import log_in_blocking
from harness.redis.client.parsers import SYNC_PARSER
from harness.redis.client.tls import BlockingTlsConnection, diagnose_tls, tls_arguments
from harness.redis.client.write_concern import (
    Apply,
    WriteConcern,
    parse_concern,
    with_write_concern,
)

__all__ = [
    "DEFINITE_CODES",
    "NO_DRIVER_INFO",
    "SYNC_PARSER",
    "Apply",
    "BlockingTlsConnection",
    "ConnectFailed",
    "ConnectionProvider",
    "Credentials",
    "Form",
    "RedisConnection",
    "TopologyDiscovery",
    "WriteConcern",
    "WrongReply",
    "diagnose_tls",
    "error_code",
    "error_of_exec",
    "log_in_blocking",
    "outcome_of",
    "parse_concern",
    "replies",
    "tls_arguments",
    "transaction",
    "unwatched_transaction",
    "with_role",
    "with_roles",
    "with_write_concern",
]
