"""Writes the test of `harness init --config`, which compares a user's files with remedies."""

import json
import math
import os
from pathlib import Path
from typing import Any, Final, NamedTuple

import jinja2

from harness.campaigns.hunt.space import DRY_RUN_FOLDER
from harness.db import TARGETS, TargetOptions
from harness.errors import HarnessError, UsageError
from harness.history.schema.config_findings import EVICTIONS
from harness.inputs.safe_steps import safe_steps
from harness.registry import load
from harness.running.building.assembly import assemble
from harness.spec import Spec

TEMPLATE: Final = Path(__file__).with_name("configuration_test.toml.j2")
# With the harness's timeouts, Sentinels that split their votes elect a leader 12 s later. A shorter
# fault would then end without a failover, and hide the loss.
MIN_HOLD_S: Final = 18
# Up to 5.6 s pass before the fault. After it, an isolated primary accepts writes for about 10 s,
# until the Sentinels demote it. A shorter run would understate the loss.
FAULT_FREE_S: Final = 18
REPLICAS: Final = 2  # the scenarios and the WAIT variants assume this number
SHARDS: Final = 3  # the default of the target `cluster`, and the fewest that can fail over


class ConfigurationTest(NamedTuple):
    """The text of a test file, and what its user should know before running it."""

    text: str
    warnings: list[str]
    can_simulate: bool


def configuration_test(
    folder: Path, config: str, sentinel_config: str | None, nodes: int
) -> ConfigurationTest:
    """Return a comparison that will be saved in `folder`. Raises `UsageError`."""
    is_replicated = nodes > 1
    target: Any = load(TARGETS, "redis")
    is_cluster = target.is_for_cluster(TargetOptions(config=config))
    if is_cluster and sentinel_config is not None:
        raise UsageError(
            f"{config} is for a cluster, which has no Sentinels: remove --sentinel-config"
        )
    if is_cluster and is_replicated:
        nodes *= SHARDS
    name = "cluster" if is_cluster else "sentinel" if is_replicated else "redis"
    target = load(TARGETS, name)
    review = target.review_config(
        TargetOptions(config=config, sentinel_config=sentinel_config), nodes
    )
    servers = review.servers
    warnings = [*map(str, review.findings), *review.problems]
    needed = servers.number("min-replicas-to-write", 0)
    if needed:
        origin = servers.settings["min-replicas-to-write"].origin
        if is_replicated and needed > REPLICAS:
            enough = (needed + 1) * (SHARDS if is_cluster else 1)
            raise UsageError(
                f"{origin}: the comparison has {REPLICAS} replicas, but writes need {needed}; "
                "lower the value in a copy, or test this file with "
                f"`harness run --target {name} --nodes {enough} --config FILE`"
            )
        warnings.append(
            f"{origin}: a single server with min-replicas-to-write {needed} refuses every write, "
            "so the scenarios without replicas set it to 0"
        )
    replicas = max(1, needed)  # never weaken the user's file
    remedy = {"min-replicas-to-write": str(replicas)}
    if servers.number("min-replicas-max-lag", servers.DEFAULT_MAX_LAG_S) == 0:  # 0 disables it
        remedy["min-replicas-max-lag"] = str(servers.DEFAULT_MAX_LAG_S)
    options = TargetOptions(config=config, sentinel_config=sentinel_config, options=remedy)
    hold_s = max(MIN_HOLD_S, math.ceil(target.configured_hold_s(options)))
    template = jinja2.Template(
        TEMPLATE.read_text(encoding="utf-8"), trim_blocks=True, undefined=jinja2.StrictUndefined
    )
    text = template.render(
        config=_toml_path(config, folder),
        sentinel_config=sentinel_config and _toml_path(sentinel_config, folder),
        binary=review.binary,
        is_replicated=is_replicated,
        is_cluster=is_cluster,
        nodes=nodes,
        needs_replicas=needed > 0,
        lacks_aof=(servers.value("appendonly") or "no").lower() == "no",
        has_memory_limit=review.has_memory_limit,
        evicts=any(each.kind in EVICTIONS for each in review.findings),
        hold_s=hold_s,
        time_limit_s=hold_s + FAULT_FREE_S,
        replicas=replicas,
        replica_options=remedy,
        safe_steps=safe_steps,
    )
    spec = Spec(
        target=name,
        environment="simulated",
        config=config,
        sentinel_config=sentinel_config,
        binary=review.binary,
    )
    return ConfigurationTest(text, warnings, not review.problems and _can_run(spec))


def _can_run(spec: Spec) -> bool:
    try:
        assemble(spec, DRY_RUN_FOLDER)
    except HarnessError:
        return False
    return True


def _toml_path(path: str, folder: Path) -> str:
    """Return a path as a TOML string that is absolute, or relative to `folder`."""
    if not os.path.isfile(path):
        raise UsageError(f"{path!r} is not a regular file: save it, because every run reads it")
    if not os.path.isabs(path):
        # `..` leaves the target of a linked directory, not the directory that holds the link.
        path = os.path.relpath(Path(path).parent.resolve() / Path(path).name, folder.resolve())
    if not path.isprintable():
        raise UsageError(f"{path!r}: a test file cannot name this file; choose another name")
    return json.dumps(path, ensure_ascii=False)
