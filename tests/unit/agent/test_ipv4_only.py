"""A node reports the ports whose IPv6 clients need the relay."""

from cluster.objects import Endpoint, Task, TaskStatus
from cluster.spec import EndpointSpec, PortConfig
from worker.agent.execution.ipv4_only import _ipv4_only


def test_only_ports_without_an_ipv6_listener_are_reported() -> None:
    endpoint = Endpoint(spec=EndpointSpec(ports=[PortConfig(target_port=port) for port in (80, 81, 82)]))
    task = Task(id="t", endpoint=endpoint, status=TaskStatus(ipv4_only=("81:tcp", "82:tcp", "91:tcp")))
    listening = {"80:tcp": {4}, "81:tcp": {4, 6}, "90:tcp": {4}}
    assert _ipv4_only(task, listening) == ("80:tcp", "82:tcp", "90:tcp")
