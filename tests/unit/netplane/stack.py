"""A stack as the managers store it, with what a node makes of its records."""

from typing import Any

import dns.message
from msgspec.structs import replace

from cluster.extensions.discovery import LABEL
from cluster.objects import Endpoint, Network, NetworkAttachment, Service, Task, TaskStatus, VirtualIP
from cluster.protocol.dataplane import DataplaneChanges
from cluster.spec import (
    ContainerSpec,
    NetworkAttachmentConfig,
    NetworkSpec,
    PortConfig,
    ServiceSpec,
    TaskSpec,
)
from cluster.states import TaskReason, TaskState
from cluster.values.stack_label import STACK
from manager.dispatcher.dataplane import DataplaneIndex
from netplane.balancing.balanced import BackendTable
from netplane.model import Interface, Sandbox, SandboxRecord, SandboxSpec
from netplane.names.dns.answers import answers
from netplane.names.zones import Names
from netplane.networks.records import ClusterRecords
from tests.fakes.world import World

READY = TaskStatus(state=TaskState.RUNNING)
STARTING = TaskStatus(state=TaskState.STARTING)
UNHEALTHY = TaskStatus(state=TaskState.RUNNING, healthy=False)
PULLING = TaskStatus(state=TaskState.PREPARING)
STANDBY = TaskStatus(state=TaskState.RUNNING, ready=False, reason=TaskReason.STANDBY)
VIP = 100


class Stack(World):
    """A stack in one network. Tasks and addresses are told by a number, which is the address's last."""

    def __init__(self) -> None:
        super().__init__()
        self.node("n")
        self.put(Network(id="net", spec=NetworkSpec(name="net", driver="overlay")))
        self.put(Network(id="in", spec=NetworkSpec(name="in", driver="overlay", ingress=True)))

    def add(self, name: str, *aliases: str, vip: int = VIP, labels: dict[str, str] | None = None) -> Service:
        template = TaskSpec(networks=(NetworkAttachmentConfig(target="net", aliases=(name, *aliases)),))
        spec = ServiceSpec(
            name=f"s_{name}", labels={STACK: "s", LABEL: "true", **(labels or {})}, task_template=template
        )
        vips = tuple(
            VirtualIP(network_id=id, address=f"10.{n}.0.{vip}/24") for n, id in enumerate(("net", "in"))
        )
        port = PortConfig(protocol="tcp", target_port=80, published_port=8000 + vip)
        service = Service(
            id=name, spec=spec, endpoint=Endpoint(virtual_ips=vips, ports=(port,)) if vip else None
        )
        self.put(service)
        return service

    def task(
        self, number: int, status: TaskStatus, service: str = "db", hostname: str = "", **fields: Any
    ) -> None:
        networks = tuple(
            NetworkAttachment(network_id=id, addresses=(f"10.{n}.0.{number}/24",))
            for n, id in enumerate(("net", "in"))
        )
        task = Task(
            id=f"t{number}",
            service_id=service,
            service_name=f"s_{service}",
            slot=number,
            node_id="n",
            spec=TaskSpec(container_spec=ContainerSpec(hostname=hostname)),
            status=status,
            desired_state=TaskState.RUNNING,
            networks=networks,
        )
        self.put(replace(task, **fields))

    def records(self) -> tuple[ClusterRecords, BackendTable]:
        networks = DataplaneIndex(self.view).networks.values()
        changes = DataplaneChanges(
            full=True,
            networks=tuple(each.network for each in networks if each.network),
            endpoints=tuple(record for each in networks for record in each.endpoints.values()),
            services=tuple(record for each in networks for record in each.services.values()),
        )
        records = ClusterRecords()
        table = BackendTable(records, set(), set())
        table.update(records.apply(changes))
        return records, table

    def backends(self) -> list[int]:
        return sorted(_numbers(self.records()[1].vips["net"][f"10.0.0.{VIP}"]))

    def resolve(self, name: str, asker: int = 99) -> list[list[int]]:
        """Return the answers that a task gets in turn; 99 is a container outside the stack."""
        sandboxes = {task.id: _sandbox(task) for task in self.tasks()}
        names = Names(self.records()[0], sandboxes, str, set())
        sight = names.sight(sandboxes.get(f"t{asker}") or _sandbox(Task(id="t99")))
        query = dns.message.make_query(name, "A").to_wire()
        given = answers(names.zone, query, sight.networks, preferred=sight.preferred())
        assert given is not None
        return [
            _numbers(item for rrset in dns.message.from_wire(each).answer for item in rrset) for each in given
        ]


def _numbers(addresses: Any) -> list[int]:
    return [int(str(each).rpartition(".")[2]) for each in addresses]


def _sandbox(task: Task) -> SandboxRecord:
    hostname = task.spec.container_spec.hostname if task.spec.container_spec else ""
    spec = SandboxSpec(task.id, hostname, task_id=task.id, service_id=task.service_id)
    interface = Interface("net", "eth0", 11, "p", 1450, f"10.0.0.{task.id[1:]}", 24, "")
    return SandboxRecord(spec, Sandbox(task.id, None), (interface,))
