"""An alias of `consistency_harness.pytest_plugin`, for configurations that load it by this name."""

from consistency_harness.pytest_plugin import *  # noqa: F403
