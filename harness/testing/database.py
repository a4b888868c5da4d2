"""Exports the type of the pytest fixtures, and the parser of their options.

Only the fixtures and a user's tests import this module.
"""

from harness.plugins.applications.background.database import Database
from harness.plugins.applications.background.options import spec_from_options

__all__ = ["Database", "spec_from_options"]
