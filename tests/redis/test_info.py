"""Known answers for the parser of INFO."""

import pytest

from harness.redis import info

REPLY = (
    "# Server\r\nexecutable:/opt/\x85a b/redis\r\nconfig_file:\r\n\r\n"
    "# Last scan: never\r\nslave0:ip=::1,port=6380\r\n"
)


@pytest.mark.parametrize(
    "reply", [REPLY, REPLY.replace("\r", ""), f"${len(REPLY)}\r\n{REPLY}\r\n".encode("latin-1")]
)
def test_values_keep_their_colons_and_spaces(reply):
    fields = info.parse_info_fields(reply)
    assert info.parse_subfields(fields.pop("slave0")) == {"ip": "::1", "port": "6380"}
    assert fields == {"executable": "/opt/\x85a b/redis", "config_file": ""}


@pytest.mark.parametrize("reply", [None, 1, ["role:master"], ValueError("role:master")])
def test_only_text_has_fields(reply):
    assert info.parse_info_fields(reply) == {}


def test_only_plausible_counts_are_numbers():
    fields = {"a": "0", "b": "12", "c": "-1", "d": "1.5M", "e": "²", "f": "9" * 5000}
    assert [info.number_in(fields, name) for name in "abcdefg"] == [0, 12, *[None] * 5]


def test_a_field_is_not_found_inside_a_longer_name():
    assert info.is_cluster_enabled("cluster_enabled:1\r\n")
    assert not info.is_cluster_enabled("cluster_enabled:0\r\nsearch_cluster_enabled:1\r\n")


def test_zeros_are_no_run_id():
    assert [*map(info.unique_run_id, ["run_id:0a0", "run_id:000", ""])] == ["0a0", "", ""]


def test_keys_and_calls_are_counted():
    fields = info.parse_info_fields(
        "db0:keys=3,expires=1\r\ndb12:keys=40,expires=0\r\ndb0_distrib_sets_items:2=1\r\n"
        "cmdstat_get:calls=7,usec=9\r\ncmdstat_host::calls=1\r\n"
        "cmdstat_config|set:calls=5,usec=1,rejected_calls=3,failed_calls=2\r\n"
    )
    assert info.key_counts(fields) == {0: 3, 12: 40}
    assert list(info.command_calls(fields)) == [("get", 7, 0), ("config|set", 5, 2)]
