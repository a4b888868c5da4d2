"""A pytest plugin that lists the members of each protocol only once, as Python 3.12 does.

Python 3.11 lists them twice for every `isinstance`, which dominates the tests that assemble many
runs or check many small histories. Whether an object has those members is still checked each time.
"""

import functools
import sys
import typing

if sys.version_info < (3, 12):
    typing._get_protocol_attrs = functools.cache(typing._get_protocol_attrs)
