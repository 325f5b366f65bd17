"""A manager of Shoal 0.1.0 that succeeds a restarting leader may replace its tasks; an upgrade warns."""

from collections.abc import Collection, Sequence
from typing import Protocol

from cluster.objects.formats import Format
from cluster.seams import SECOND
from shoal.client.engine.requests import Engine, Json

PATIENT_HEARTBEAT = 20 * SECOND
"""With this heartbeat period, no successor is hasty."""


class _Machine(Protocol):
    @property
    def id(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def role(self) -> str: ...


def successor_warning(engine: Engine, machines: Sequence[_Machine], target: int, status: Json) -> str:
    """Return the warning for an upgrade of these machines to the format `target`, or ""."""
    formats = {node["ID"]: node["Format"] for node in status.get("Nodes", ())}
    formats |= {each.id: target or Format.THIRD for each in machines}
    managers = (node["ID"] for node in engine.get("/nodes") if node.get("ManagerStatus"))
    warning = hasty_successor(machines, [each for each in managers if formats.get(each, 0) < Format.THIRD])
    if not warning:
        return ""
    heartbeat = (engine.get("/swarm")["Spec"].get("Dispatcher") or {}).get("HeartbeatPeriod", 0)
    return warning if heartbeat < PATIENT_HEARTBEAT else ""


def hasty_successor(machines: Sequence[_Machine], older: Collection[str]) -> str:
    """Return a warning if a manager of Shoal 0.1.0 may succeed the leader when that restarts, else "".

    Args:
        machines: the machines that this upgrade is for.
        older: ids of the managers that will run 0.1.0 by then.
    """
    leader = next((each for each in machines if each.role == "leader"), None)
    if leader is None or not set(older) - {leader.id}:
        return ""
    return (
        f"WARNING: {leader.name} is the leader, and a manager of Shoal 0.1.0 may succeed it, which replaces "
        "its tasks after 4 heartbeats: run `docker swarm update --dispatcher-heartbeat 20s` first"
    )
