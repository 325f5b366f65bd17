"""Derives, adapts and checks a backup's list of the project files that Shoal had copied into a volume.

Shoal copies the files of a writable bind mount from the project into a volume. The list (`VolumePart.seeded`)
has a digest of each file, which shows whether the deployed project has another version of that file.
"""

import stat
from collections.abc import Iterator
from pathlib import PurePosixPath

from msgspec.structs import replace

from cluster.extensions.storage.writable_configs import SEED
from cluster.inputs.specs import files_of
from cluster.objects import Config, Service
from cluster.spec import ConfigReference
from cluster.spec.payload import payload_bytes
from cluster.volumes.bound_folder import ASIDE
from cluster.volumes.seed_record import Copy, copy_of, decoded, encoded
from manager.backup.manifest import VolumePart
from manager.replicated_volumes.users import volume_names
from manager.store import View


def with_record(part: VolumePart, saved: View) -> VolumePart:
    """Return a backup's entry for a volume, with `seeded` filled in if it is a local volume that lacks it.

    `seeded` lists the project files that Shoal had copied into the volume. Backups by earlier versions of
    Shoal lack the list, so it is derived from the specs of the `saved` services. The derived entries are
    marked `doubtful`, because the volume has older files than a spec if no task has started with that spec.
    """
    if part.seeded is not None or part.kind != "local":
        return part
    copies = {path: replace(copy, doubtful=True) for path, copy in _seeds(saved, part.name)}
    return replace(part, seeded=encoded(copies))


def for_stack(part: VolumePart, stack: str) -> str | None:
    """Return `part.seeded`, the encoded list of project files copied into a volume, adapted to another stack.

    Each entry names a service, whose prefix becomes that of `stack`: "shop_web" may become "test_web".
    """
    if not part.seeded:
        return part.seeded
    return encoded(
        {
            path: replace(copy, service=copy.service.replace(f"{part.stack}_", f"{stack}_", 1))
            for path, copy in decoded(part.seeded).items()
        }
    )


def overwrite_warnings(part: VolumePart, present: View) -> Iterator[str]:
    """Yield a warning if the `present` services will overwrite files in a volume after it is restored.

    A file is overwritten if a service copies it from the project into the volume, and the project's version
    of the file has changed since the backup.
    """
    restored = decoded(part.seeded or "")
    changed = {
        path
        for path, new in _seeds(present, part.name)
        if (old := restored.get(path)) and new.digest not in (old.seeded, old.base)
    }
    if changed:
        yield (
            f"the deployed project has other versions of {', '.join(sorted(changed))} than the backup, and "
            f"they will replace the restored files in volume {part.name}. A restored file that the "
            f"application had edited is renamed to NAME{ASIDE}"
        )


def _seeds(view: View, volume: str) -> Iterator[tuple[str, Copy]]:
    """Yield (path in the volume, description) for each project file that services copy into a volume."""
    for service in view.all(Service):
        spec = service.spec
        if not (seeds := SEED.get(spec.labels)) or not (mount := volume_names(service.id, spec).get(volume)):
            continue
        targets = {PurePosixPath(each.target) for each in spec.task_template.mounts}
        for name, reference in files_of(spec).items():
            path = PurePosixPath("/", name)
            above = next((each for each in path.parents if each in targets), None)
            if str(path) not in seeds or above != PurePosixPath(mount.target):
                continue
            config = view.get(Config, reference.config_id) if isinstance(reference, ConfigReference) else None
            if config is not None and reference.file is not None:
                data, mode = payload_bytes(config.spec.data), reference.file.mode | stat.S_IWUSR
                yield str(path.relative_to(mount.target)), copy_of(data, mode, spec.name)
