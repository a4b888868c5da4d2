"""The JavaScript files of the report viewer, which share one global scope."""

import re
from collections import Counter

from harness.report.template import viewer


def test_no_two_scripts_define_the_same_name() -> None:
    """A later function would silently replace an earlier one, and compilers allow that."""
    defined = re.findall(r"^(?:async )?(?:function|class|const|let) (\w+)", viewer(), re.MULTILINE)
    assert len(defined) > 20
    assert [name for name, count in Counter(defined).items() if count > 1] == []
