"""Customers log in and place orders, and every confirmed order must still exist at the end."""

import os
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from redis.exceptions import RedisClusterException, RedisError

from tests.shop.connection import connect
from tests.shop.shop import Shop

pytestmark = pytest.mark.skipif(
    "REDIS_URL" not in os.environ, reason="run it by `harness run --application`"
)
ARTICLES = ("tea", "coffee", "cocoa")
STOCK = 100_000
DAY_S = float(os.environ.get("SHOP_DAY_S", "2"))
THINK_TIME_S = 0.01  # between two actions of a customer or packer
TRANSIENT_ERRORS = (RedisError, RedisClusterException)
RECOVERY_TIMEOUT_S = 20.0


@pytest.fixture(scope="module")
def shop() -> Iterator[Shop]:
    with connect() as client:  # a socket that the garbage collector closes fails the session
        yield Shop(client)


def with_retries(query):
    """Return the result of a query, retrying while the database is unavailable."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT_S
    while True:
        try:
            return query()
        except TRANSIENT_ERRORS:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def buy(shop: Shop, customer: str, deadline: float) -> tuple[dict[str, list[str]], int, str | None]:
    """Place orders until the deadline.

    Returns the confirmed orders by article, the number of failures, and the session token.
    """
    confirmed, failed, token = defaultdict(list), 0, None
    while time.monotonic() < deadline:
        for article in ARTICLES:
            try:
                token = token or shop.log_in(customer)
                confirmed[article].append(shop.order(article, customer))
            except TRANSIENT_ERRORS:
                failed += 1
            time.sleep(THINK_TIME_S)
    return confirmed, failed, token


def pack(shop: Shop, deadline: float) -> None:
    while time.monotonic() < deadline:
        for article in ARTICLES:
            with suppress(*TRANSIENT_ERRORS):
                shop.pack(article)
            time.sleep(THINK_TIME_S)


def test_replies_to_customers_match_the_final_state(shop: Shop) -> None:
    for article in ARTICLES:
        with_retries(lambda article=article: shop.stock_up(article, STOCK))
    deadline = time.monotonic() + DAY_S
    customers = [f"customer {n}" for n in range(4)]
    with ThreadPoolExecutor() as people:
        packing = people.submit(pack, shop, deadline)
        days = list(people.map(lambda who: buy(shop, who, deadline), customers))
        packing.result()
    orders = [(a, number) for confirmed, _, _ in days for a in ARTICLES for number in confirmed[a]]
    assert orders, "no order was confirmed"
    lost = [
        order for order in orders if with_retries(lambda order=order: shop.state(*order)) is None
    ]
    gone = [
        who
        for who, (_, _, token) in zip(customers, days, strict=True)
        if token and with_retries(lambda token=token: shop.customer(token)) != who
    ]
    failed = sum(failures for _, failures, _ in days)
    sold = sum(
        STOCK - with_retries(lambda article=article: shop.left(article)) for article in ARTICLES
    )
    # A variable keeps pytest's assertion output to one line; an expression would take several.
    confirmed = len(orders)
    assert not lost, f"{len(lost)} of {confirmed} confirmed orders are lost: {lost[:3]}"
    assert not gone, f"{gone} must log in again"
    assert confirmed <= sold <= confirmed + failed, f"{confirmed} confirmed, sold {sold}"
