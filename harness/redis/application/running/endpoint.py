"""Moved to `harness.running.endpoint`."""

from harness.running.endpoint import POLL_S as POLL_S
from harness.running.endpoint import poll_primaries as poll_primaries
