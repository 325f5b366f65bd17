"""A format says which releases can read a cluster's state (docs/concepts/versions.md).

Each release has its own.
"""

from enum import IntEnum

from cluster.objects.audit import AuditRecord
from cluster.objects.deployment import Deployment
from cluster.objects.node import NodeDescription
from cluster.objects.replicated_volume import VOLUME_LEASES
from cluster.objects.stacks.stack import Stack


class Format(IntEnum):
    """A release reads its own format and all earlier ones."""

    FIRST = 1
    SECOND = 2
    THIRD = 3
    FOURTH = 4
    FIFTH = 5
    SIXTH = 6
    SEVENTH = 7

    @property
    def release(self) -> str:
        """Return the name of the release that introduced the format."""
        return _RELEASES[self]


NEWEST_FORMAT = max(Format)
PREVIOUS_FORMAT = Format(NEWEST_FORMAT - 1)
"""An upgrade rolls from this format, and the cluster keeps it until the upgrade is finalized."""
_RELEASES = {
    Format.FIRST: "0.1.0 (d44a6e9)",
    Format.SECOND: "0.1.0 (4b1d2732)",
    Format.THIRD: "0.2.0",
    Format.FOURTH: "0.3.0",
    Format.FIFTH: "0.4.0",
    Format.SIXTH: "0.5.0",
    Format.SEVENTH: "0.6.0",
}
KNOWS_NEWEST = f"format-{NEWEST_FORMAT:d}"
"""A node of this version has this among what it knows (`EngineDescription.knows`)."""

AUDIT_LOG = "the audit log and revision history"
CLUSTER_VOLUMES = "cluster volumes"
REPLICATED_VOLUMES = "replicated volumes"
PRIVILEGES = "privileges and devices for services"
VOLUME_IMAGES = "disk images for replicated volumes"
BACKUPS = "scheduled backups"
BACKUP_LIMITS = "the limits and progress of backups"
CLUSTER_IMAGES = "cluster images"
TASK_RIGHTS = "the rights exec, cp, forward and run"
AFFINITY_GROUPS = "affinity groups"
CHANNELS = "notifications"
CHAT_CHANNELS = "channels for chats other than Slack"
SYNC_REPLICATION = "synchronous replication"
DEPLOYMENTS = "deployments and releases"
VOLUME_SIZES = "sizes of async volumes"
VARIABLES = "variables in the cluster"
BASE_DOMAIN = "the base domain"
DATA_GUARD = "the data guard"
STORED_QUOTAS = "quotas of the managers' memory"
STACK_PATTERNS = "patterns of stacks"
STOPPED_SERVICES = "stopping and starting services"
STORED_STACKS = "stored stacks"
RESTORES_INTO = "restores into another stack"
CORRECTED_DATES = "corrections of wrong dates"
MAINTENANCE = "maintenance pages"
ROUTE_RESPONSES = "response options of routes"
STRIPPED_AUTHORIZATION = "strip-authorization on routes"
SHARED_PORTS = "the ingress on a published port"
COMPOSE_NAMES = "service names that only Compose allows"
HOST_PATHS = "host-paths"
"""A deployment's request names the folders of hosts that may be created."""
FIXED_ADDRESSES = "fixed addresses of services"
SIDECARS = "sidecars"
"""A node of the sixth format also has this among what it knows (`EngineDescription.knows`)."""
CREATED_SERVICES = "creating services without starting them"
AUTO_DUMPS = "database dumps without a dump command"
BACKUP_UPKEEP = "pinning backups and changing their passphrase"
LAYERED_BACKUPS = "backups of volumes in layers"
BACKUP_ANCESTRY = "the detection of stale and inconsistent backups"
RESTORE_RUNNERS = "restores that continue by themselves"
UNDOING = "undoing restores"
DATABASE_UPGRADES = "upgrades of databases"
FEATURES = {
    AUDIT_LOG: Format.SECOND,
    CLUSTER_VOLUMES: Format.SECOND,
    REPLICATED_VOLUMES: Format.SECOND,
    PRIVILEGES: Format.SECOND,
    VOLUME_IMAGES: Format.THIRD,
    BACKUPS: Format.THIRD,
    CLUSTER_IMAGES: Format.THIRD,
    TASK_RIGHTS: Format.THIRD,
    CHANNELS: Format.THIRD,
    AFFINITY_GROUPS: Format.THIRD,
    SYNC_REPLICATION: Format.THIRD,
    BACKUP_LIMITS: Format.FOURTH,
    BASE_DOMAIN: Format.FOURTH,
    DEPLOYMENTS: Format.FOURTH,
    STOPPED_SERVICES: Format.FOURTH,
    VOLUME_SIZES: Format.FOURTH,
    VARIABLES: Format.FOURTH,
    DATA_GUARD: Format.FOURTH,
    CHAT_CHANNELS: Format.FOURTH,
    STORED_QUOTAS: Format.FOURTH,
    STACK_PATTERNS: Format.FOURTH,
    STORED_STACKS: Format.FIFTH,
    SHARED_PORTS: Format.FIFTH,
    RESTORES_INTO: Format.FIFTH,
    CORRECTED_DATES: Format.FIFTH,
    MAINTENANCE: Format.FIFTH,
    ROUTE_RESPONSES: Format.FIFTH,
    SIDECARS: Format.SIXTH,
    HOST_PATHS: Format.SIXTH,
    CREATED_SERVICES: Format.SIXTH,
    COMPOSE_NAMES: Format.SIXTH,
    STRIPPED_AUTHORIZATION: Format.SIXTH,
    FIXED_ADDRESSES: Format.SIXTH,
    AUTO_DUMPS: Format.SIXTH,
    BACKUP_UPKEEP: Format.SIXTH,
    LAYERED_BACKUPS: Format.SIXTH,
    BACKUP_ANCESTRY: Format.SIXTH,
    RESTORE_RUNNERS: Format.SIXTH,
    UNDOING: Format.SIXTH,
    DATABASE_UPGRADES: Format.SIXTH,
}
"""These features store what releases of an earlier format can't read, or give it another meaning."""


def format_of(description: NodeDescription) -> Format | None:
    """Return the newest format that a node reads, or None if it has not described itself yet.

    The first two releases both call themselves 0.1.0; what they announce in `knows` tells them apart.
    """
    engine = description.engine
    if KNOWS_NEWEST in engine.knows:
        return NEWEST_FORMAT
    if SIDECARS in engine.knows:
        return Format.SIXTH
    if Stack.kind in engine.knows:
        return Format.FIFTH
    if Deployment.kind in engine.knows:
        return Format.FOURTH
    if VOLUME_LEASES in engine.knows:
        return Format.THIRD
    if AuditRecord.kind in engine.knows:
        return Format.SECOND
    return Format.FIRST if engine.version else None


def release_of(description: NodeDescription) -> str:
    """Return a node's version, with the commit where the number is ambiguous; "" if it is not known yet."""
    known = format_of(description)
    return known.release if known is not None and known < Format.THIRD else description.engine.version
