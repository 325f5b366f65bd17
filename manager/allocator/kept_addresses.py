"""A slot keeps its addresses from task to task if its peers may remember them. Pure.

`Profile.keeps_address` says which services that applies to. Nothing is stored: the slot's *predecessor*, its
last task that has run, still has the addresses in its history.

Invariant: an address goes to a successor only when no object claims it. A task gives up its claim when its
node reports its end, so the successor of a task on a lost node gets another address.
"""

from cluster.api.deployments import SAFE
from cluster.objects import Network, Service, Task
from cluster.states import TaskState
from cluster.values.stack_label import DEFAULTS
from cluster.volumes.local_data import started
from manager.allocator.addresses import address_number
from manager.allocator.claims import ADDRESS, Allocations, claims
from manager.profile import profile
from manager.store import View


def addresses_to_keep(view: View, service: Service, task: Task) -> dict[str, str]:
    """Return the addresses of a new task's predecessor that the task should get, by network id."""
    if (service.spec.labels or {}).get(DEFAULTS) != SAFE or task.one_off is not None or task.moves:
        return {}
    if not profile(view, service).keeps_address:
        return {}
    earlier = (
        each for each in view.tasks_of_service(service.id) if _is_of_slot(each, task) and started(each)
    )
    predecessor = max(earlier, key=lambda each: each.created_version, default=None)
    return {
        each.network_id: each.addresses[0]
        for each in (predecessor.networks if predecessor is not None else ())
        if each.addresses and (network := view.get(Network, each.network_id)) and not network.spec.ingress
    }


def awaits_addresses(view: View, state: Allocations, task: Task, addresses: dict[str, str]) -> bool:
    """Return whether an earlier task of the slot is about to release one of these addresses.

    This never delays a start for a container that may still run: once the orchestrator lets the new task
    start, the task takes another address.
    """
    for network_id, address in addresses.items():
        holder = view.get(Task, state.holder((ADDRESS, network_id, address_number(address))) or "")
        if holder is None or not _is_of_slot(holder, task):
            continue
        if not claims(holder):
            return True  # the allocator has yet to read the event of its end
        # The reaper deletes a stopped task at once if no node was told of it.
        is_soon = task.desired_state is TaskState.READY or holder.status.state < TaskState.ASSIGNED
        if holder.desired_state.stops and is_soon:
            return True
    return False


def _is_of_slot(other: Task, task: Task) -> bool:
    return (other.service_id, other.slot_key) == (task.service_id, task.slot_key) and other.one_off is None
