"""Reports a node's engine, images, disk, network and membership as metrics."""

import os
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from prometheus_client.metrics_core import Metric

from cluster.pki.identity import Peer
from cluster.protocol.membership import Membership
from cluster.seams import SECOND
from cluster.telemetry.metrics import alone, counter, gauge
from netplane.model import Requested
from netplane.rules.table import Drops
from worker.engine import Engine
from worker.model.container import ContainerState, ContainerStatus
from worker.node import shoal_version


class InCluster(NamedTuple):
    """This snapshot describes a node as a member of its cluster."""

    membership: Membership
    certificate: Peer
    session: bool
    """This says whether the agent is connected to the managers."""
    floating: Mapping[str, bool] = {}
    """This says whether the node serves each floating address that it is a candidate for."""


def engine_metrics(engine: Engine, states: Sequence[ContainerState]) -> Iterator[Metric]:
    """Yield the metrics of the engine, its containers by state, its images and its disk."""
    running = sum(state.running for state in states)
    paused = sum(state.status is ContainerStatus.PAUSED for state in states)
    yield gauge(
        "engine_daemon_engine_info",
        "The version and id of this engine",
        [((shoal_version(), engine.id), 1)],
        ("version", "daemon_id"),
    )
    yield gauge(
        "engine_daemon_container_states_containers",
        "Containers of this node by state: running, paused or stopped",
        [
            (("paused",), paused),
            (("running",), running - paused),
            (("stopped",), len(states) - running),
        ],
        ("state",),
    )
    images = engine.images
    yield gauge("shoal_images", "Images on this node", alone(len(images.list())))
    yield gauge("shoal_images_size_bytes", "Size of all images on this node", alone(images.disk_usage()))
    room = os.statvfs(engine.data_root)
    size, free = room.f_blocks * room.f_frsize, room.f_bavail * room.f_frsize
    yield gauge("shoal_data_size_bytes", "Size of the file system that has shoald's data", alone(size))
    yield gauge("shoal_data_available_bytes", "Free space for shoald's data", alone(free))


def cluster_metrics(place: InCluster, hostname: str) -> Iterator[Metric]:
    """Yield the metrics of the node's cluster membership."""
    membership, certificate = place.membership, place.certificate
    yield gauge(
        "shoal_node_info",
        "This node's name, id, cluster and role",
        [((hostname, membership.node_id, membership.cluster_id, membership.role.value), 1)],
        ("node", "node_id", "cluster_id", "role"),
    )
    yield gauge(
        "shoal_agent_connected", "Whether this node is connected to the managers", alone(place.session)
    )
    if place.floating:
        held = [((address,), serves) for address, serves in sorted(place.floating.items())]
        yield gauge(
            "shoal_floating_address_held",
            "Whether this node serves a floating address that it is a candidate for",
            held,
            ("address",),
        )
    for name, meaning, at in (
        ("start", "When this node's certificate became valid", certificate.not_before),
        ("expiry", "When this node's certificate expires; it is renewed long before", certificate.not_after),
    ):
        yield gauge(f"shoal_node_certificate_{name}_timestamp_seconds", meaning, alone(at / SECOND))


def names_metrics(asked: Mapping[str, int]) -> Iterator[Metric]:
    """Yield the counts of DNS queries, by the source of their answers."""
    answered = [((by,), count) for by, count in asked.items()]
    yield counter(
        "shoal_network_names_total",
        "DNS queries of containers, answered by the cluster or by others",
        answered,
        ("answered",),
    )


def http_metrics(requests: Mapping[Requested, int]) -> Iterator[Metric]:
    """Yield the counts of HTTP ingress requests by service, if the node takes any."""
    answered = [
        ((each.service, each.code), count) for each, count in sorted(requests.items()) if each.is_status
    ]
    if answered:
        text = "HTTP requests that this node routed to services, by status class: 2xx, 5xx and so on"
        yield counter("shoal_http_requests_total", text, answered, ("service", "code"))


def drop_metrics(drops: Mapping[str, Drops], lost: int) -> Iterator[Metric]:
    """Yield the dropped packets by network name; `lost` counts the frames of no known network."""
    yield counter(
        "shoal_network_dropped_packets_total",
        "Dropped packets, by network and reason: isolated, to_host or spoofed",
        [
            ((name, reason), getattr(each, reason))
            for name, each in sorted(drops.items())
            for reason in ("isolated", "to_host", "spoofed")
        ],
        ("network", "reason"),
    )
    yield counter(
        "shoal_network_foreign_frames_total",
        "Tunnel frames dropped because no node of the cluster sent them",
        alone(lost),
    )
