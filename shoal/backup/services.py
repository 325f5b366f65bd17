"""These pure functions read from a service, as the API shows it, what a backup dumps and what it lacks."""

from collections.abc import Iterator

from cluster.engine_json import Json
from cluster.extensions.backup import DUMP
from shoal.backup.manifest import Missing


def dump_command(service: Json) -> tuple[str, ...]:
    """Return a service's dump command, which is empty if it has none."""
    return DUMP.get(service["Spec"].get("Labels")) or ()


def mounts_left_out(service: Json) -> Iterator[Missing]:
    """Yield a service's bind mounts, anonymous volumes and cluster volumes."""
    spec = service["Spec"]
    for mount in (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Mounts") or ():
        kind, source = (mount.get("Type") or "volume").lower(), mount.get("Source")
        if kind == "bind":
            what, reason = f"bind mount {source}", "backups have no bind mounts"
        elif kind == "cluster":
            what, reason = f"cluster volume {source}", "backups have no cluster volumes"
        elif kind == "volume" and not source:
            what, reason = "anonymous volume", "backups have only named volumes"
        else:
            continue
        name, target = spec["Name"], mount.get("Target")
        yield Missing(f"mount:{name}:{target}", f"{what} of {name} at {target}", reason)
