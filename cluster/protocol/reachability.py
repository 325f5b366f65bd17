"""These pure functions find the nodes that can't exchange packets, and say what to do about it."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple

from cluster.networks.encryption import tunnel_port
from cluster.protocol.diagnosis import ClusterDiagnosis, NodeDiagnosis, ProbeTimes
from cluster.seams import SECOND

NodePath = tuple[str, str]
"""A path goes from one node to another, given by their ids."""
_FLIGHT = SECOND // 2
"""A probe may take this long to arrive."""
_MAX_NAMES = 6


class Losses(NamedTuple):
    """No probe arrived on these paths, in plain VXLAN and through WireGuard."""

    plain: frozenset[NodePath] = frozenset()
    encrypted: frozenset[NodePath] = frozenset()

    def also_in(self, other: "Losses") -> "Losses":
        """Return the losses that both have."""
        return Losses(self.plain & other.plain, self.encrypted & other.encrypted)


def needs_plain(one: NodeDiagnosis, other: NodeDiagnosis) -> bool:
    """Return whether two nodes have to exchange unencrypted VXLAN."""
    if one.plain_networks is None or other.plain_networks is None:
        return True
    return not set(one.plain_networks).isdisjoint(other.plain_networks)


def losses(diagnosis: ClusterDiagnosis) -> Losses:
    """Return the paths that networks need, and on which no probe arrived although one was sent in time."""
    nodes = {node.id: node for node in diagnosis.nodes}
    plain, encrypted = set(), set()
    for source in diagnosis.nodes:
        if (sent := source.report) is None:
            continue
        tunnels = set(sent.tunnels)
        for target in filter(None, map(nodes.get, source.asked)):
            if (got := target.report) is None or got.deaf:
                continue
            delays = source.delay, target.delay
            unheard = source.id not in got.heard and needs_plain(source, target)
            if unheard and _in_time(sent.times, got.times, *delays):
                plain.add((source.id, target.id))
            unheard = target.id in tunnels and bool(got.tunnels) and source.id not in got.heard_encrypted
            if unheard and _in_time(sent.times_encrypted, got.times_encrypted, *delays):
                encrypted.add((source.id, target.id))
    return Losses(frozenset(plain), frozenset(encrypted))


def _in_time(sender: ProbeTimes | None, receiver: ProbeTimes | None, late: int, listens_late: int) -> bool:
    """Tell whether a probe was surely sent while the receiver listened, however busy either was. Each got the
    request at most so `late`."""
    if sender is None or receiver is None:
        return True
    return any(listens_late + receiver.opened <= at <= receiver.closed - late - _FLIGHT for at in sender.sent)


def sentences(
    lost: Losses, name: Callable[[str], str], public_address: Callable[[str], str], port: int
) -> Iterator[str]:
    """Yield each problem with its advice, beginning with the node that misses most others.

    Args: name, public_address: of a node, by its id; the latter is "" without NAT. port: VXLAN's.
    """
    return (f"{text} {advice}" for _, text, advice in keyed_sentences(lost, name, public_address, port))


def keyed_sentences(
    lost: Losses, name: Callable[[str], str], public_address: Callable[[str], str], port: int
) -> Iterator[tuple[str, str, str]]:
    """Yield the key ("vxlan/ID" or "wireguard/ID"), the text and the advice of each of the `sentences`."""
    for worst, others in _by_node(lost.plain):
        behind = [worst] if public_address(worst) and len(others) > 1 else [worst, *sorted(others)]
        translated = {name(id): public_address(id) for id in behind if public_address(id)}
        yield (
            f"vxlan/{worst}",
            (
                f"Node {name(worst)} loses packets from or to {_names(map(name, others))}: containers there "
                "don't reach each other."
            ),
            (
                f"Check that firewalls, switches and cables let {port}/udp through."
                + (f" {plain_advice(translated, port)}." if translated else "")
            ),
        )
    for worst, others in _by_node(lost.encrypted):
        yield (
            f"wireguard/{worst}",
            (
                f"Node {name(worst)} has no WireGuard tunnel to {_names(map(name, others))}: containers in "
                "encrypted networks don't reach each other there."
            ),
            f"{tunnel_advice(port)}.",
        )


def plain_advice(translated: dict[str, str], port: int) -> str:
    """Say how nodes behind NAT (name → public address) get overlay networks."""
    who = _names(f"{name} ({address})" for name, address in translated.items())
    return (
        f"Behind NAT, as {who}, a node needs {port}/udp forwarded and its public address as "
        "--advertise-addr; or else encrypt its networks, the ingress network too: then one reachable end is "
        "enough (docs/how-to/nat.md)"
    )


def tunnel_advice(port: int) -> str:
    """Say what a WireGuard tunnel needs. `port` is VXLAN's."""
    ports = " and ".join(f"{tunnel_port(port, epoch)}/udp" for epoch in (0, 1))
    return (
        f"One node of each pair must be reachable at {ports}: open them in its firewall; behind NAT, forward "
        "them and give its public address as --advertise-addr (docs/how-to/nat.md)"
    )


def _by_node(paths: Collection[NodePath]) -> Iterator[tuple[str, set[str]]]:
    """Yield nodes with those that they miss, so that each pair is named once."""
    missed: dict[str, set[str]] = {}
    for source, target in paths:
        missed.setdefault(source, set()).add(target)
        missed.setdefault(target, set()).add(source)
    deaf = Counter(target for _, target in paths)
    while missed := {id: others for id, others in missed.items() if others}:
        worst = max(sorted(missed), key=lambda id: (len(missed[id]), deaf[id]))
        others = missed.pop(worst)
        for id in others:
            missed[id].discard(worst)
        yield worst, others


def _names(names: Iterable[str]) -> str:
    listed = sorted(names)
    if len(listed) > _MAX_NAMES + 1:
        listed = [*listed[:_MAX_NAMES], f"{len(listed) - _MAX_NAMES} more"]
    *first, last = listed
    return f"{', '.join(first)} and {last}" if first else last
