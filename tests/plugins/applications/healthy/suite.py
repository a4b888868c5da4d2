"""A user's pytest suite: each test has its own connection and keys, and abandons both.

The assertions hold even if a failover loses writes, so that a failure is never the database's.
"""

import os
import time
from contextlib import closing
from operator import methodcaller as command

import pytest
from redis.exceptions import NoScriptError, TimeoutError

from tests.plugins.applications.healthy.connection import TIMEOUT_S, Database

ROUNDS = 5
TESTS_PER_ROUND = 4
THINK_TIME_S = float(os.environ.get("SUITE_DURATION_S", "0")) / (ROUNDS * TESTS_PER_ROUND)


@pytest.fixture(scope="module", params=range(ROUNDS))
def prefix(request):
    return f"test:{request.param}"


@pytest.fixture
def database():
    with closing(Database()) as database:
        yield database
        time.sleep(THINK_TIME_S)


def test_a_value_is_stored(database, prefix):
    assert database.call(command("set", f"{prefix}:name", "tea")) is True
    assert database.call(command("get", f"{prefix}:name")) in ("tea", None)


def test_a_queue_returns_its_jobs(database, prefix):
    """Every round pushes to the same queue, and leaves jobs in it."""
    database.try_call(command("rpush", "test:queue", f"{prefix}:a", f"{prefix}:b"))
    job = database.call(command("lpop", "test:queue"))
    assert job is None or job.startswith("test:")


def test_a_subscription_is_confirmed(database, prefix):
    def subscribe(client):
        with closing(client.pubsub()) as subscription:
            subscription.subscribe("test:events")
            if (message := subscription.get_message(timeout=TIMEOUT_S)) is None:
                raise TimeoutError("the subscription was not confirmed")
            return message

    assert database.call(subscribe)["channel"] == "test:events"
    assert database.call(command("publish", "test:events", prefix)) >= 0


def test_an_unknown_script_is_rejected(database, prefix):
    """The test expects NOSCRIPT, and never loads the script."""

    def is_rejected(client):
        try:
            client.evalsha("0" * 40, 1, prefix)
        except NoScriptError:
            return True
        return False

    assert database.call(is_rejected)
