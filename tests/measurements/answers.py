"""Runs scenarios, and compares every principal number with its known answer."""

import shutil
from collections import Counter
from dataclasses import replace

from tests.measurements import data_answers, outage_answers
from tests.measurements.recordings import as_application, as_driver
from tests.measurements.runs import run_scenario
from tests.measurements.scenarios import scenario_of

OF_ALL_CLIENTS = (outage_answers.outage_bounds, outage_answers.outage_limits)
OF_BUILT_IN_CLIENTS = (
    *OF_ALL_CLIENTS,
    outage_answers.availability,
    outage_answers.availability_text,
    outage_answers.without_kept_write,
    data_answers.lost_writes,
    data_answers.loss_windows,
    data_answers.staleness,
    data_answers.convergence,
    data_answers.failovers,
    data_answers.primary_outages,
    data_answers.latency,
    data_answers.latency_by_contention,
)
OF_APPLICATION = (*OF_ALL_CLIENTS, outage_answers.program_outage)
OF_REGISTER = (
    outage_answers.outage_bounds,
    outage_answers.inferred_availability,
    outage_answers.without_kept_write,
)


def compare_with_known_answers(seeds, folder):
    """Return how often each situation was tested. Raises a group of all the mismatches."""
    tested, mismatches = Counter(), []
    for seed in seeds:
        scenario, own = scenario_of(seed), folder / str(seed)
        cluster, run = run_scenario(scenario, own)
        register = run_scenario(replace(scenario, workload="register"), own / "register")
        for clients, truth, view, comparisons in (
            ("built-in", cluster, run, OF_BUILT_IN_CLIENTS),
            ("application", cluster, as_application(cluster, run), OF_APPLICATION),
            ("driver", cluster, as_driver(cluster, run), OF_ALL_CLIENTS),
            ("register", *register, OF_REGISTER),
        ):
            for compare in comparisons:
                try:
                    tested.update((clients, each) for each in compare(truth, view))
                except (AssertionError, KeyError) as e:
                    e.add_note(f"seed {seed}, {clients} clients, {compare.__name__}")
                    mismatches.append(e)
        if not mismatches:
            shutil.rmtree(own)
    if mismatches:
        raise ExceptionGroup("reported numbers differ from the known answers", mismatches)
    return tested
