"""Runs scenarios, and compares every principal number with its known answer."""

import shutil
from collections import Counter

from tests.measurements import data_answers, outage_answers
from tests.measurements.recordings import as_application, as_driver
from tests.measurements.runs import run_scenario
from tests.measurements.scenarios import scenario_of

OF_ALL_CLIENTS = (outage_answers.outage_bounds, outage_answers.outage_limits)
OF_BUILT_IN_CLIENTS = (
    *OF_ALL_CLIENTS,
    outage_answers.availability,
    outage_answers.availability_text,
    data_answers.lost_writes,
    data_answers.loss_windows,
    data_answers.staleness,
    data_answers.convergence,
    data_answers.failovers,
    data_answers.primary_outages,
    data_answers.latency,
    data_answers.latency_by_contention,
)


def compare_with_known_answers(seeds, folder):
    """Return how often each situation was tested. Raises a group of all the mismatches."""
    tested, mismatches = Counter(), []
    for seed in seeds:
        cluster, run = run_scenario(scenario_of(seed), folder / str(seed))
        for clients, view, comparisons in (
            ("built-in", run, OF_BUILT_IN_CLIENTS),
            ("application", as_application(cluster, run), OF_ALL_CLIENTS),
            ("driver", as_driver(cluster, run), OF_ALL_CLIENTS),
        ):
            for compare in comparisons:
                try:
                    tested.update((clients, each) for each in compare(cluster, view))
                except (AssertionError, KeyError) as e:
                    e.add_note(f"seed {seed}, {clients} clients, {compare.__name__}")
                    mismatches.append(e)
        if not mismatches:
            shutil.rmtree(folder / str(seed))
    if mismatches:
        raise ExceptionGroup("reported numbers differ from the known answers", mismatches)
    return tested
