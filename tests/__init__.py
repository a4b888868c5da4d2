"""The test suite; README.md says where a new test belongs."""

import functools
import sys
import typing

# Python 3.11 recomputes the members of a protocol in every isinstance call, which is two thirds of
# the time that planning a run takes. Tests plan thousands of runs. Python 3.12 caches the members.
if sys.version_info < (3, 12):
    typing._get_protocol_attrs = functools.cache(typing._get_protocol_attrs)
    typing._is_callable_members_only = functools.cache(typing._is_callable_members_only)
