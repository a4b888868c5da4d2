"""`Spec` takes the command line's names, with the same meaning as the pytest marker."""

import pytest

from harness.errors import UsageError
from harness.plugins.applications.background.options import spec_from_options
from harness.spec import FLAGS, Spec


@pytest.mark.parametrize(
    "options",
    [
        {"env": "simulated", "time_limit": "1min", "interval": 2, "port": 7000, "user": "me"},
        {"workload": "set", "max_loss": "500ms", "command": "mydb {port}"},
        {"option": {"appendonly": "yes"}, "workload_option": ["length=8"], "env_option": "a=b"},
        {"env": "ssh", "hosts": ["a", "b"], "known_hosts": "file"},
        {"label": "app=db", "namespace": "tests", "context": "mine"},
        {"application": "true", "for": "5s"},
    ],
)
def test_option_names_set_the_same_fields_as_in_a_marker(options):
    assert Spec(**options) == spec_from_options(options)[0]


def test_no_option_name_hides_another_field():
    names = {flag.replace("-", "_"): field for field, flag in FLAGS.items()}
    assert all(field == name for name, field in names.items() if name in Spec.__struct_fields__)


def test_bad_arguments_are_refused():
    with pytest.raises(UsageError, match="set twice"):
        Spec(env="local", environment="simulated")
    with pytest.raises(UsageError, match="time_limit"):
        Spec(time_limit="soon")
    with pytest.raises(TypeError, match="password"):
        Spec(password="secret")
