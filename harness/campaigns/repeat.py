"""`harness run --runs` and `--until-invalid`: one test with consecutive seeds."""

import itertools
from collections.abc import Callable, Iterator
from functools import partial

from harness.campaigns.engine import IN_PROCESS, Job, execute
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.spec import Spec

SERIES_STOPPED = "the remaining runs were skipped, because a requested failover was not observed"


def has_unmet_request(spec: Spec, results: Results) -> bool:
    """Return whether another run would retry a failover request that failed or is pending."""
    coverage = results.claims.get("coverage")
    reasons = coverage.reasons if coverage else ()
    return bool(spec.requested_failovers) and Reason.INEFFECTIVE_FAULTS in reasons


def run_seeds[T](run: Callable[[int], T], first_seed: int, count: int | None) -> Iterator[T]:
    """Call `run` with `count` seeds, or without end if it is None, and yield the results.

    The runs happen in this process, so that each can show its progress and handle Ctrl-C. They need
    no journal: `--seed` continues a series.
    """
    seeds = itertools.count(first_seed) if count is None else range(first_seed, first_seed + count)
    for _, future in execute((Job(seed, partial(run, seed)) for seed in seeds), IN_PROCESS):
        yield future.result()
