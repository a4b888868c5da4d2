"""The example shop's data: orders, stock, a queue of orders to pack, and customer sessions."""

import secrets
from typing import Any

SESSION_S = 600


class SoldOut(Exception):
    """The article is out of stock."""


class Shop:
    """A shop that stores its data through a Redis client.

    The keys of an article share a hash tag, so that transactions on them work in a cluster.
    """

    def __init__(self, redis: Any) -> None:
        self._redis = redis

    def stock_up(self, article: str, count: int) -> None:
        self._redis.set(f"stock:{{{article}}}", count)

    def log_in(self, customer: str) -> str:
        """Return the token of a new session."""
        token = secrets.token_hex(8)
        self._redis.set(f"session:{token}", customer, ex=SESSION_S)
        return token

    def customer(self, token: str) -> str | None:
        """Return the customer to whom a session token belongs."""
        return self._redis.get(f"session:{token}")

    def order(self, article: str, customer: str) -> str:
        """Return the number of a new order, once it is confirmed. Raises `SoldOut`."""
        if int(self._redis.get(f"stock:{{{article}}}") or 0) <= 0:
            raise SoldOut(article)
        number = secrets.token_hex(4)
        with self._redis.pipeline(transaction=True) as order:
            order.decr(f"stock:{{{article}}}")
            order.hset(f"order:{{{article}}}:{number}", mapping={"customer": customer, "is": "new"})
            order.lpush(f"to-pack:{{{article}}}", number)
            order.execute()
        return number

    def pack(self, article: str) -> str | None:
        """Pack the oldest order and return its number, or None if no order is waiting."""
        number = self._redis.rpop(f"to-pack:{{{article}}}")
        if number is not None:
            self._redis.hset(f"order:{{{article}}}:{number}", "is", "packed")
        return number

    def state(self, article: str, number: str) -> str | None:
        """Return the status of an order, or None if it does not exist."""
        return self._redis.hget(f"order:{{{article}}}:{number}", "is")

    def left(self, article: str) -> int:
        """Return the remaining stock of an article."""
        return int(self._redis.get(f"stock:{{{article}}}") or 0)
