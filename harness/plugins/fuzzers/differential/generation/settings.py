"""Server settings that select encodings and code paths, without changing what commands mean."""

import random
from typing import Final

# The first value is Redis's default. Every version accepts the names with `ziplist`.
SETTINGS: Final = {
    "hash-max-ziplist-entries": ("512", "0", "4"),
    "hash-max-ziplist-value": ("64", "8"),
    "zset-max-ziplist-entries": ("128", "0", "4"),
    "zset-max-ziplist-value": ("64", "8"),
    "set-max-intset-entries": ("512", "0", "4"),
    "set-max-listpack-entries": ("128", "0", "4"),
    "set-max-listpack-value": ("64", "8"),
    "list-max-ziplist-size": ("-2", "-1", "1", "2", "5"),
    "list-compress-depth": ("0", "1", "2"),
    "stream-node-max-entries": ("100", "1", "2", "3", "5"),
    "stream-node-max-bytes": ("4096", "0", "80"),
    "hll-sparse-max-bytes": ("3000", "0", "40"),
    "rdbcompression": ("yes", "no"),
    "sanitize-dump-payload": ("no", "yes"),
    "lazyfree-lazy-expire": ("no", "yes"),
    "lazyfree-lazy-server-del": ("no", "yes"),
    "lazyfree-lazy-user-del": ("no", "yes"),
    "lazyfree-lazy-user-flush": ("no", "yes"),
}
# These thresholds give even the smallest collections the encodings of large collections.
LARGE_ENCODINGS: Final = {
    **{name: "0" for name in SETTINGS if name.endswith("-entries")},
    "list-max-ziplist-size": "2",
    "stream-node-max-entries": "2",
}


def choose_settings(rng: random.Random) -> dict[str, str]:
    """Return a value for every setting. Small thresholds let small values change their encoding."""
    share = rng.choice((0.0, 0.5, 1.0, 1.0))
    return {
        name: rng.choice(values) if rng.random() < share else values[0]
        for name, values in SETTINGS.items()
    }
