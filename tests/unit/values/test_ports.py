"""Ports, and addresses with a port, in every form that docker's flags and Compose files have."""

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.values.addresses import address, is_ip
from cluster.values.ports import Protocol, Published, container_port, host_and_port, port_range, published

quick = settings(max_examples=300, deadline=None)
ranges = st.tuples(st.integers(1, 65535), st.integers(0, 20)).map(
    lambda pair: range(pair[0], min(pair[0] + pair[1], 65535) + 1)
)
hosts = st.ip_addresses().map(str)


def written(ports: range) -> str:
    return str(ports.start) if len(ports) == 1 else f"{ports.start}-{ports.stop - 1}"


@quick
@given(hosts, ranges, ranges, st.sampled_from(["", "/tcp", "/UDP", "/sctp"]), st.booleans())
def test_what_publish_takes(host: str, outside: range, inside: range, protocol: str, alone: bool) -> None:
    inside = range(inside.start, inside.start + (1 if alone else len(outside)))
    assume(inside.stop <= 65536)
    kind = Protocol(protocol[1:].lower() or "tcp")
    text = f"{written(outside)}:{written(inside)}{protocol}"
    assert published(text) == Published(inside, outside, kind)
    assert published(f":{written(inside)}{protocol}") == published(f"{written(inside)}{protocol}")
    for there in {host, f"[{host}]"} if ":" in host else {host}:
        assert published(f"{there}:{text}") == Published(inside, outside, kind, host)
        assert published(f"{there}::{written(inside)}") == Published(inside, range(0), Protocol.TCP, host)
    targets = [target for _, target in published(text)]
    assert targets == (list(inside) if len(inside) > 1 else [inside.start] * len(outside))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "x",
        "8080:",
        "-80",
        "80-",
        "80:70000",
        "90-80",
        "8000-8002:80-81",
        "80/icmp",
        "８０",
        "1.2.3:80:80",
        "+80",
    ],
)
def test_what_is_no_port(text: str) -> None:
    with pytest.raises(InvalidArgument):
        published(text)


def test_a_port_of_a_container() -> None:
    assert container_port("53/UDP") == (range(53, 54), Protocol.UDP)
    assert container_port("80") == (range(80, 81), Protocol.TCP)
    assert port_range("8000-8002") == range(8000, 8003)


@quick
@given(hosts, st.integers(1, 65535))
def test_hosts_with_a_port(host: str, port: int) -> None:
    bracketed = f"[{host}]" if ":" in host else host
    assert host_and_port(f"{bracketed}:{port}") == (host, port)
    assert host_and_port(host) == host_and_port(bracketed) == (host, 0)
    assert host_and_port(f"manager.example:{port}") == ("manager.example", port)
    assert str(address(f" {host} ")) == host
    assert is_ip(host)


@pytest.mark.parametrize(
    "text", ["", "1.2.3", "010.1.1.1", "fe80::1%eth0", "1.2.3.4/24", "[::1]", "localhost"]
)
def test_what_is_no_address(text: str) -> None:
    assert not is_ip(text)
    with pytest.raises(InvalidArgument, match="no IP address"):
        address(text)
