"""These pure functions decide which machine is upgraded next, and what blocks the upgrade."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

Json = Mapping[str, Any]


class Machine(NamedTuple):
    """A machine is a node as an upgrade sees it."""

    id: str
    name: str
    address: str
    role: str
    """The role is "worker", "manager" or "leader"."""
    trouble: str = ""
    """This sentence says why the machine is unhealthy."""


class Wait(NamedTuple):
    """Nothing may be upgraded for now."""

    trouble: str


def machines(nodes: Sequence[Json], overview: Json) -> list[Machine]:
    """Return all nodes, in the order in which they are upgraded: workers, where a bad release does least
    harm, then managers, and the leader last, so that leadership changes once.

    Args:
        nodes: as GET /nodes answers.
        overview: as GET /shoal/overview does.
    """
    connected = {row["ID"] for row in overview["Nodes"] if row["Connected"]}
    listed = [_machine(node, node["ID"] in connected) for node in nodes]
    roles = ("worker", "manager", "leader")
    return sorted(listed, key=lambda machine: (roles.index(machine.role), machine.name, machine.id))


def _machine(node: Json, connected: bool) -> Machine:
    name, status = node["Description"].get("Hostname") or node["ID"], node["Status"]
    trouble = ""
    if status["State"] != "ready":
        trouble = f"node {name} is {status['State']}: {status.get('Message') or 'it is not heard'}"
    elif not connected:
        trouble = f"node {name} is not connected to the managers"
    manager = node.get("ManagerStatus")
    role = "worker" if not manager else "leader" if manager.get("Leader") else "manager"
    return Machine(node["ID"], name, status["Addr"], role, trouble)


def of_managers(health: Json) -> str:
    """Return why no manager may be restarted now, or "". health: as GET /shoal/cluster/health answers."""
    for manager in health["Managers"]:
        if manager["Role"] not in ("leader", "follower"):
            name = manager["Hostname"] or manager["ID"]
            return f"manager {name} takes no part: {manager['Problem'] or manager['Role']}"
    return "" if health["Quorum"]["MayFail"] >= 0 else str(health["Problems"][0])


def next_step(hosts: Sequence[Machine], managers: str, left: Collection[str]) -> Machine | Wait | None:
    """Return the next step: a machine to upgrade, a wait, or None when all are done.

    Args:
        hosts: the machines that this upgrade is for, in their order.
        managers: what is wrong with the managers, or "".
        left: ids of those that are still to be upgraded.
    """
    if trouble := managers or next((each.trouble for each in hosts if each.trouble), ""):
        return Wait(trouble)
    return next((each for each in hosts if each.id in left), None)
