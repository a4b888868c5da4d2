"""A cache-aside page cache of 10 MB, whose ledger has each write and the outcome of each read.

A read is a `hit`, `cold` (not stored), `vanished` (stored, but absent) or `stale`.
"""

import random
from typing import Any

import redis
from job_ledger import back_off, connect, log, ticks

PAGES, PAGE_BYTES = 500, 20_000


def serve() -> None:
    client: Any = connect()
    rng = random.Random(1)
    versions: dict[str, int] = {}
    for version in ticks(60):
        key = f"page:{int(PAGES * rng.random() ** 2)}"
        try:
            if (page := client.get(key)) is None:
                log("vanished" if key in versions else "cold", key)
                versions.pop(key, None)
            else:
                log("stale" if int(page.strip()) < versions.get(key, 0) else "hit", key)
            if page is None or rng.random() < 0.1:
                client.set(key, str(version).ljust(PAGE_BYTES), ex=600)
                versions[key] = version
                log("stored", key)
        except redis.RedisError as error:
            back_off(error, client.connection_pool.disconnect)


serve()
