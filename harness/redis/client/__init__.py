"""Clients of a Redis-like server.

`connection` is one connection, `replies` the kinds of reply that commands have, `outcomes` the
table that maps errors to fail or info, `client` the client of a worker, `concern` what must have a
write before that client takes it as acknowledged, `guide` how it learns from servers alone where
primaries are, `switchboard` its other connections, `tls` whether one side alone has TLS.
"""

from harness.inputs.credentials import Credentials
from harness.redis.client import replies
from harness.redis.client.connection import (
    ConnectFailed,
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
from harness.redis.client.replies import WrongReply
from harness.redis.client.tls import mismatch
from harness.redis.client.worker import Apply, DatabaseClient, KeysOf, Router
from harness.redis.client.write_concern import WriteConcern, concerned, parse_concern

__all__ = [
    "DEFINITE_CODES",
    "SYNC_PARSER",
    "Apply",
    "ConnectFailed",
    "Credentials",
    "DatabaseClient",
    "Form",
    "Guide",
    "Guiding",
    "KeysOf",
    "Lender",
    "RedisConnection",
    "Router",
    "WriteConcern",
    "WrongReply",
    "concerned",
    "error_code",
    "error_of_exec",
    "mismatch",
    "outcome_of",
    "parse_concern",
    "replies",
    "transaction",
    "whole_transaction",
    "with_role",
    "with_roles",
]
