"""Moved."""

from harness.account.promotions import *  # noqa: F403
