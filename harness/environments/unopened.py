"""Constructs environments that are never opened, to find out what they support."""

from pathlib import Path

from harness.environments import zones
from harness.environments.protocol import ENVIRONMENTS, Environment, EnvironmentOptions, variant_for
from harness.errors import UsageError
from harness.inputs.deployment_options import example_deployment
from harness.registry import load


def unopened_environment(name: str, folder: Path, *, nodes: int, runs_binary: bool) -> Environment:
    """Construct an environment from example options and addresses that are never contacted.

    Raises `UsageError` if the environment needs more than these placeholders.

    Args:
        runs_binary: The target's `Features.runs_binary`.
    """
    plugin_class = variant_for(load(ENVIRONMENTS, name), runs_binary=runs_binary)
    placeholders = ",".join(f"localhost:{port}" for port in range(1, nodes + 1))
    # Faults on a zone are available wherever the user can ask for zones.
    own = {zones.OPTION: "2ms"} if zones.OPTION in getattr(plugin_class, "options", {}) else {}
    first_error: UsageError | None = None
    for addresses in (None, placeholders):
        options = EnvironmentOptions(
            nodes=nodes,
            run_dir=folder,
            only_listed=True,
            addresses=addresses,
            place=example_deployment(name),
            own=own,
        )
        try:
            instance: Environment = plugin_class(options)
        except UsageError as e:
            first_error = first_error or e
        else:
            return instance
    assert first_error is not None
    raise first_error
