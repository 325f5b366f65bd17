"""A cluster of network planes whose services are in stacks, and words for who reaches whom."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.protocol.dataplane import DataplaneChanges, ServiceRecord
from tests.host.netplane.lab_cluster import APP, INGRESS, Cluster
from tests.support.network_lab import Host, Lab

DROPPED, REFUSED = "TimeoutError", "ConnectionRefusedError"
both_paths = pytest.mark.parametrize("fast_path", [False, True], ids=["devices", "fast path"])


class Stacks(Cluster):
    """The cluster has the stacks a (web, api, job), b (db) and monitoring (prometheus)."""

    def __init__(self, lab: Lab, *, fast_path: bool = False) -> None:
        lab.fast_path = lab.fast_path or fast_path
        super().__init__(lab, 2)
        self.services = {
            (each.network_id, each.service_id): replace(each, name="a_web", stack="a")
            for each in self.base.services
            if each.service_id == "web"
        }
        for stack, name in (("a", "api"), ("a", "job"), ("b", "db"), ("monitoring", "prometheus")):
            for network in (APP, INGRESS):
                self.services[network, name] = ServiceRecord(network, name, f"{stack}_{name}", stack=stack)
        self.tell(DataplaneChanges(services=tuple(self.services.values())))

    def allow(self, text: str) -> None:
        keys = [(APP, "web"), (INGRESS, "web")]
        self.services |= {key: replace(self.services[key], allow=text) for key in keys}
        self.tell(DataplaneChanges(services=tuple(self.services[key] for key in keys)))

    def teams(self, *stacks: str) -> None:
        self.base = replace(self.base, networks=tuple(replace(n, teams=stacks) for n in self.base.networks))
        self.tell(DataplaneChanges(networks=self.base.networks))

    def all(self) -> DataplaneChanges:
        return replace(
            self.base, services=tuple(self.services.values()), endpoints=tuple(self.endpoints.values())
        )

    def meets(self, name: str, address: str, port: int = 80, kind: str = "tcp") -> str:
        """Return who answers a task, or what goes wrong."""
        host, netns = self.netns[name]
        return meets(host, netns, address, port, kind)

    def dropped(self, name: str, address: str, port: int = 80, kind: str = "tcp") -> bool:
        host, netns = self.netns[name]
        return meets(host, netns, address, port, kind, patience=0.3) == DROPPED

    def trace(self, name: str, target: str) -> Any:
        return self.netns[name][0].call("trace", f"{name}-box", target)


def meets(host: Host, netns: str, address: str, port: int, kind: str = "tcp", patience: float = 5) -> str:
    return str(host.lab.peer(host.pid, "ask", address, port, 1, kind, 0, patience, netns=netns)[0].split()[0])
