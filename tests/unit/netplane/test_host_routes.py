"""A change of the host's routes costs the same, however many addresses a network has."""

from ipaddress import IPv4Network, ip_address
from typing import Any
from unittest.mock import Mock

import pytest

from netplane.kernel import routing
from netplane.model import Segment
from netplane.networks import route_plan
from netplane.networks.overlay import device_names
from netplane.node.host_routes import HostRoutes


def test_only_the_addresses_that_changed_are_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    segment = Segment(
        "n", device_names("n")[0], 7, 1450, IPv4Network("10.0.0.0/16"), "10.0.0.2", ingress=True
    )
    tasks, virtual, asked = {f"10.0.1.{number}" for number in range(100)}, set[str](), list[str]()

    def planned() -> set[routing.Route]:
        return route_plan.bridge_routes(segment, [*map(ip_address, tasks | virtual)], ())

    def is_neighbour(_host: Any, _link: int, address: routing.IPAddress) -> bool:
        asked.append(str(address))
        return str(address) in tasks

    monkeypatch.setattr(routing, "is_neighbour", is_neighbour)
    host = Mock(spec=["execute"])
    routes = HostRoutes(host, Mock(), Mock(), lambda: [segment], list, lambda: virtual)
    routes._bridges["n"] = segment, [], planned()

    def messages(*addresses: str) -> int:
        host.reset_mock()
        routes.update({"n": addresses})
        assert routes._bridges["n"][2] == planned()
        return sum(len(call.args[0]) for call in host.execute.call_args_list)

    assert messages("10.0.1.1") == 0
    tasks ^= {"10.0.1.2", "10.0.2.2"}
    assert messages("10.0.1.2", "10.0.2.2") == 2
    for _ in ("comes", "goes"):
        virtual ^= {"10.0.0.9"}
        assert messages() == 1
    assert sorted(asked) == ["10.0.0.9", "10.0.1.1", "10.0.1.2", "10.0.2.2"]
