"""Networks whose subnets a node also uses outside the cluster, and bridges that isolate no team. Pure."""

import functools
import shlex
from collections import defaultdict
from collections.abc import Iterator
from ipaddress import ip_network

from cluster.objects import Network, Node, NodeSubnet
from cluster.objects.claims import Claim, Use, conflict, reported
from cluster.objects.notifications import Told
from cluster.spec import NetworkSpec
from cluster.states import NodeState
from cluster.values.problem import Area, Kind, Level, Problem
from manager.explain.formatting import host, sentence
from manager.problems.snapshot import Detector, Snapshot
from manager.store import View
from manager.store.tables import stack_of

_ANEW = (
    "Remove the network and create it again, either without `--subnet` or with a subnet that the node does "
    "not use."
)
_BRIDGE = (
    "Recreate the network on that node with a different `--subnet`. For the default bridge, set `bip` in "
    "daemon.json."
)
_POOL = "If the address pool has no other subnet, change it: `shoal swarm update --default-addr-pool POOL`."

OVERLAP = Kind(
    "network-overlap",
    "network",
    Area.CLUSTER,
    Level.WARNING,
    meaning="A network's subnet overlaps addresses that a node uses outside the cluster.",
    cure=_ANEW,
    ended="Network {subject} no longer overlaps addresses that a node uses.",
)
LOCAL_OVERLAP = OVERLAP._replace(
    name="local-network-overlap",
    noun="local network",
    meaning="The subnet of a node's local network contains the address of that node's DNS server.",
    cure=_BRIDGE,
    ended="The local network on {subject} was removed, or no longer overlaps a name server.",
    admins_only=True,
)


def network_problems(view: View, seen: View) -> Iterator[Problem]:
    """Yield the conflicts. `seen`: as the caller sees it."""
    nodes = [node for node in view.all(Node) if node.status.state is not NodeState.DOWN]
    yield from _of_overlays(view, seen, nodes)
    yield from _of_bridges(view, nodes)


def _hides(snapshot: Snapshot, told: Told) -> bool:
    """The conflict with a node that is down comes back with it."""
    down = [node for node in snapshot.view.all(Node) if node.status.state is NodeState.DOWN]
    return any(each.key == told.key for each in _of_overlays(snapshot.view, snapshot.view, down))


def _of_overlays(view: View, seen: View, nodes: list[Node]) -> Iterator[Problem]:
    holders: defaultdict[Claim, list[str]] = defaultdict(list)
    for node in nodes:
        for held in filter(None, map(reported, node.description.subnets)):
            holders[held].append(node.id)
    claims = frozenset(holders)
    for network in sorted(seen.all(Network), key=lambda each: (not each.spec.ingress, each.spec.name)):
        subnets = tuple(each.subnet for each in (*network.subnets, *network.subnets6))
        if (claim := _conflict(subnets, claims)) is not None:
            first, *others = holders[claim]
            whose = f"node {host(view, first)}" + (f" and {len(others)} more" if others else "")
            yield Problem(
                f"network/{network.id}",
                _text(f"network {network.spec.name}", subnets, claim, whose),
                f"{_ingress_anew(network.spec) if network.spec.ingress else _ANEW} {_POOL}",
                kind=OVERLAP,
                subject=network.spec.name,
                subject_id=network.id,
                stack=stack_of(network),
            )


def _ingress_anew(spec: NetworkSpec) -> str:
    """The new network has all settings of the old one but its subnets."""
    flags = ["--ipv6"] if spec.enable_ipv6 else []
    for flag, pairs in (("--opt", spec.options), ("--label", spec.labels)):
        for key, value in sorted((pairs or {}).items()):
            flags += flag, f"{key}={value}" if value else key
    create = shlex.join(["docker", "network", "create", "-d", "overlay", "--ingress", *flags, spec.name])
    remove = shlex.join(["docker", "network", "rm", spec.name])
    return f"Unpublish all ports and host names, run `{remove}` and `{create}`, and publish them again."


def _of_bridges(view: View, nodes: list[Node]) -> Iterator[Problem]:
    """A local network is the operator's choice, so only what is certainly in its way counts."""
    for node in nodes:
        name = host(view, node.id)
        for bridge, claim in _on_node(node.description.subnets):
            text = _text(f"the local network on {bridge.link}", (bridge.subnet,), claim, f"node {name}")
            problem = Problem(f"network/{node.id}/{bridge.subnet}", text, _BRIDGE, kind=LOCAL_OVERLAP)
            yield problem._replace(subject=f"{bridge.link} of node {name}", subject_id=node.id)


@functools.lru_cache(maxsize=1 << 12)
def _on_node(entries: tuple[NodeSubnet, ...]) -> list[tuple[NodeSubnet, Claim]]:
    servers = frozenset(each for each in map(reported, entries) if each and each.use is Use.NAME_SERVER)
    bridges = (each for each in entries if each.network and reported(each))
    return [(each, claim) for each in bridges if (claim := _conflict((each.subnet,), servers))]


@functools.lru_cache(maxsize=1 << 12)
def _conflict(subnets: tuple[str, ...], claims: frozenset[Claim]) -> Claim | None:
    return conflict((ip_network(each, strict=False) for each in subnets), claims)


def _text(what: str, subnets: tuple[str, ...], claim: Claim, whose: str) -> str:
    subnet = next(each for each in subnets if claim.overlaps(ip_network(each, strict=False)))
    return sentence(f"{what} ({subnet}) overlaps the {claim} of {whose}: {claim.harm}")


DETECTOR = Detector((OVERLAP, LOCAL_OVERLAP), lambda at: network_problems(at.view, at.seen), hides=_hides)
