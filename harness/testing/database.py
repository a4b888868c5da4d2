"""Exports the type of the pytest fixtures. Only a user's tests import this module."""

from harness.plugins.applications.background.database import Database

__all__ = ["Database"]
