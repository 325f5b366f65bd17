"""Decides which present node gets the data that a node had at the backup. Pure.

Common parameters:

- `hosts` is the user's choice of nodes, {old node name: new node name}, as in `Restore.hosts`. `hosts[""]` is
  the default for every old node that has no entry and is not up.
- `up` has the nodes that are up, as {name: the API's JSON of the node}, or only their names.
"""

import shlex
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.errors import Conflict, ShoalError
from cluster.objects.restore import Restore, RestoreStep


def destination(host: str, hosts: Mapping[str, str], up: Collection[str]) -> str:
    """Return the name of the node that gets the data which node `host` had at the backup.

    The user's choice in `hosts` comes first, then `host` itself if it is `up`, then the user's default
    `hosts[""]`. Without any of them, the result is `host`.
    """
    return hosts.get(host) or (host if host in up else hosts.get("", host))


def destination_of(step: RestoreStep, hosts: Mapping[str, str], up: Collection[str]) -> str:
    """Return the name of the node on which a step is to write.

    That is `step.destination` if it is set, and otherwise the node that `destination` picks for `step.host`.
    """
    return step.destination or destination(step.host, hosts, up)


def with_ids(up: Mapping[str, Json]) -> dict[str, Json]:
    """Return the mapping of nodes by name, extended so that each node can also be looked up by its id."""
    return {**up, **{node["ID"]: node for node in up.values()}}


def with_successors(restore: Restore, former: Mapping[str, str], up: Mapping[str, Json]) -> Restore:
    """Return the restore with the backup's nodes mapped to present nodes that have the same hostname.

    `former` is {node id: hostname} for nodes of the backup. Each match is added to `restore.hosts` as {former
    node's id: id of a node in `up`}. A node in `up` replaces at most one former node. If the user has already
    chosen a replacement for a former node, the user's choice stays.
    """
    nodes, hosts = (
        with_ids(up),
        {old: new for old, new in restore.hosts.items() if old != new or old not in former},
    )
    taken = {nodes[new]["ID"] for old, new in hosts.items() if old and new in nodes}
    taken.update(step.node_id for step in restore.steps)
    free = sorted((e for e in up.values() if e["ID"] not in taken), key=lambda e: e.get("CreatedAt", ""))
    for id, hostname in former.items():
        successor = next((each for each in free if each["Description"]["Hostname"] == hostname), None)
        if id not in hosts and successor is not None:
            hosts[id] = successor["ID"]
            free.remove(successor)
    return replace(restore, hosts=hosts)


def node_flags(hosts: Mapping[str, str]) -> list[str]:
    return [f"--node={old}={new}" if old else f"--node={new}" for old, new in sorted(hosts.items())]


def with_choice(refusal: ShoalError, hosts: Mapping[str, str]) -> ShoalError:
    """Add a hint to the error `refusal`, and return the error.

    The hint suggests running the command again with the `--node OLD=NEW` flags for `hosts`, {OLD: NEW}.
    """
    flags = node_flags(hosts)
    refusal.unless(" ".join(flags)).overrides = tuple(flags)
    return refusal


def check_apart(local: Iterable[RestoreStep], hosts: Mapping[str, str], up: Mapping[str, Json]) -> None:
    """Raise Conflict if local volumes of the same name from two nodes would be restored to the same node."""
    hostnames = {node["ID"]: name for name, node in reversed(list(up.items()))}  # of several names, the first
    sources = defaultdict(list)
    placed = []
    for step in (each for each in local if each.node_id or not each.done):  # leave out skipped steps
        there = step.node_id if step.done else destination_of(step, hosts, up)
        there = hostnames.get(there, there)
        sources[step.target or step.name, there].append(step.host)
        placed.append((step, there))
    for (name, there), olds in sorted(sources.items()):
        if len(olds) > 1:
            text = (
                f"nodes {' and '.join(sorted(olds))} each had a volume {name}, and these volumes would "
                f"overwrite each other on {there}"
            )
            choice, has_begun = (
                _separate_nodes(placed, set(hostnames.values())),
                any(step.done for step, _ in placed),
            )
            if absent := sorted(set(choice.values()).difference(up)) if up else []:
                text += f". No other node is free, so first join or start {', '.join(absent)}"
            text += ". Restore each volume to a separate node"
            if has_begun:
                text += f" with `shoal restore resume {shlex.join(node_flags(choice))}`"
            refusal = Conflict(text)
            raise refusal if has_begun else with_choice(refusal, choice)


def _separate_nodes(placed: Sequence[tuple[RestoreStep, str]], up: Collection[str]) -> dict[str, str]:
    """Return {old node: new node}, chosen so that no node gets two volumes of the same name.

    `placed` pairs each step with the node that the step has written to or would write to. The result covers
    the steps that are not done. An old node is mapped to itself if every node in `up` would cause a name
    clash.
    """
    taken = {(step.target or step.name, there) for step, there in placed if step.done}
    wishes = {step.host: there for step, there in placed if not step.done}
    choice = {}
    for host in sorted(wishes, key=lambda host: (wishes[host] != host, host)):  # a node keeps its own data
        names = {step.target or step.name for step, _ in placed if step.host == host and not step.done}
        candidates = (wishes[host], *sorted(up, key=lambda node: (node != host, node)))
        free = (node for node in candidates if taken.isdisjoint((name, node) for name in names))
        choice[host] = next(free, host)
        taken.update((name, choice[host]) for name in names)
    return choice
