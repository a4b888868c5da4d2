"""Known answers for the parser of CLUSTER NODES."""

import pytest

from harness.redis.cluster_nodes import own_member, parse_cluster_nodes

REPLY = (
    "a 10.0.0.1:7000@17000,db1,shard-id=s master,fail? - 0 0 3 disconnected 0-99 200\n"
    "b ::1:7001@17001, myself,master - 0 0 4 connected 100-199 [100->-a] [200-<-a]\n"
    "c 10.0.0.3:7002 slave,nofailover a 0 0 3 connected\n"
    "d :0@0 slave,fail,noaddr - 0 0 0 disconnected\n"
)


def test_every_column_is_parsed():
    assert list(parse_cluster_nodes(REPLY)) == [
        ("a", ("10.0.0.1", 7000), ["master", "fail?"], "a", 3, [(0, 99), (200, 200)], False),
        ("b", ("::1", 7001), ["myself", "master"], "b", 4, [(100, 199)], True),
        ("c", ("10.0.0.3", 7002), ["slave", "nofailover"], "a", 3, [], True),
        ("d", ("", 0), ["slave", "fail", "noaddr"], "d", 0, [], False),
    ]


def test_announced_names_replace_addresses_on_request():
    hosts = [each.address[0] for each in parse_cluster_nodes(REPLY, by_name=True)]
    assert hosts == ["db1", "::1", "10.0.0.3", ""]


def test_flags_decide_roles_and_health():
    members = list(parse_cluster_nodes(REPLY))
    assert [each.id for each in members if each.is_primary] == ["a", "b"]
    assert [each.id for each in members if each.is_failing] == ["a", "d"]
    assert own_member(members).id == "b"


@pytest.mark.parametrize(
    ("reply", "why"),
    [("", "myself"), ("a h:1 myself", "not enough"), ("a h myself - 0 0 1 connected", "literal")],
)
def test_a_malformed_reply_is_refused(reply, why):
    with pytest.raises(ValueError, match=why):
        own_member(parse_cluster_nodes(reply))
