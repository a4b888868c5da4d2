"""The Redis client: connections, reply validation, error classification and topology discovery.

`worker` combines them into the worker that performs the operations of a run.
"""

from harness.client import ConnectFailed, WrongReply
from harness.inputs.credentials import Credentials
from harness.redis.client import replies
from harness.redis.client.connection import (
    Lender,
    RedisConnection,
    error_of_exec,
    transaction,
    whole_transaction,
    with_role,
    with_roles,
)
from harness.redis.client.discovery import Guide, Guiding
from harness.redis.client.errors import DEFINITE_CODES, Form, error_code, outcome_of
from harness.redis.client.parsers import SYNC_PARSER
from harness.redis.client.tls import mismatch, tls_arguments
from harness.redis.client.write_concern import Apply, WriteConcern, concerned, parse_concern

__all__ = [
    "DEFINITE_CODES",
    "SYNC_PARSER",
    "Apply",
    "ConnectFailed",
    "Credentials",
    "Form",
    "Guide",
    "Guiding",
    "Lender",
    "RedisConnection",
    "WriteConcern",
    "WrongReply",
    "concerned",
    "error_code",
    "error_of_exec",
    "mismatch",
    "outcome_of",
    "parse_concern",
    "replies",
    "tls_arguments",
    "transaction",
    "whole_transaction",
    "with_role",
    "with_roles",
]
