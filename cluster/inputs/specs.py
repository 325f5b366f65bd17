"""Reads variables, files and fields from a deployed service spec, and copies them into a new spec."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import TypeVar

from msgspec.structs import replace

from cluster.extensions.storage.writable_configs import PRIVATE, SEED, list_item
from cluster.objects.stacks.inputs import ENVIRONMENT
from cluster.spec import ConfigReference, ContainerSpec, Mount, SecretReference, ServiceSpec
from cluster.values.stack_label import IMAGE
from cluster.volumes.image_volumes import short_hash

Reference = SecretReference | ConfigReference
_Reference = TypeVar("_Reference", SecretReference, ConfigReference)


def container_of(spec: ServiceSpec) -> ContainerSpec:
    """Return the service's container spec, or an empty container spec if it has none."""
    return spec.task_template.container_spec or ContainerSpec()


def with_container(spec: ServiceSpec, **fields: object) -> ServiceSpec:
    """Return the spec with these fields of its container replaced."""
    container = replace(container_of(spec), **fields)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def environment_of(spec: ServiceSpec) -> dict[str, str]:
    """Return a spec's environment as {NAME: "NAME=VALUE"}."""
    return {entry.partition("=")[0]: entry for entry in container_of(spec).env or ()}


def with_variables(spec: ServiceSpec, running: ServiceSpec, names: Collection[str]) -> ServiceSpec:
    """Return `spec` with the named environment variables set to the values that they have in `running`."""
    kept = {name: entry for name, entry in environment_of(running).items() if name in names}
    return with_container(spec, env=sorted((environment_of(spec) | kept).values())) if kept else spec


def without_variables(spec: ServiceSpec, names: Collection[str]) -> ServiceSpec:
    """Return the spec without these variables."""
    others = [entry for name, entry in environment_of(spec).items() if name not in names]
    return with_container(spec, env=others or None)


def with_field(spec: ServiceSpec, running: ServiceSpec, key: str) -> ServiceSpec | None:
    """Return `spec` with one Compose key's value copied from `running`; None if that key can't be copied."""
    old, new, label = container_of(running), container_of(spec), key.partition("labels.")[2]
    if key.startswith(ENVIRONMENT):
        return with_variables(spec, running, [key.removeprefix(ENVIRONMENT)])
    if key.startswith("labels."):
        return with_container(spec, labels={**(new.labels or {}), label: (old.labels or {})[label]})
    if key == "image":
        spec, label = with_container(spec, image=old.image), IMAGE
    if label:
        kept = {name: value for name, value in (running.labels or {}).items() if name == label}
        return replace(spec, labels={**(spec.labels or {}), **kept})
    if key == "deploy.replicas":
        return replace(spec, mode=running.mode)
    if key == "healthcheck.test" and old.healthcheck and new.healthcheck:
        return with_container(spec, healthcheck=replace(new.healthcheck, test=old.healthcheck.test))
    field = {"command": "args", "entrypoint": "command", "user": "user", "hostname": "hostname"}.get(key)
    return with_container(spec, **{field: getattr(old, field)}) if field else None


def object_of(reference: Reference) -> str:
    """Return the secret or config that a reference points to, as `secret:NAME` or `config:NAME`."""
    if isinstance(reference, SecretReference):
        return f"secret:{reference.secret_name}"
    return f"config:{reference.config_name}"


def files_of(spec: ServiceSpec) -> dict[str, Reference]:
    """Return a spec's references to secrets and configs, keyed by their file names in the container."""
    container = container_of(spec)
    references: list[Reference] = [*(container.secrets or ()), *(container.configs or ())]
    return {each.file.name: each for each in references if each.file}


def bound_files(spec: ServiceSpec, source: str, target: str) -> dict[str, Reference]:
    """Return the secrets and configs that contain the files of one bind mount, keyed by container path.

    The Compose file mounts the project's file or folder `source` at `target`. Shoal uploads each such file as
    a secret or config, whose name ends with a hash of the file's path in the project.
    """
    return {
        path: reference
        for path, reference in files_of(spec).items()
        if (inner := PurePosixPath(path)).is_relative_to(target)
        and object_of(reference).endswith(short_hash(str(source / inner.relative_to(target))))
    }


def mount_at(spec: ServiceSpec, target: str) -> Mount | None:
    """Return the spec's mount whose container path is exactly `target`, or None."""
    return next((each for each in spec.task_template.mounts if each.target == target), None)


def with_file_modes(
    spec: ServiceSpec, running: Iterable[ServiceSpec], payload: str, targets: Collection[str]
) -> ServiceSpec:
    """Return `spec` with the file mode and owner of one secret or config taken from the `running` specs.

    A client derives mode and owner from the local file, so it cannot know them if that file is missing.
    `payload` names the object, as `secret:NAME` or `config:NAME`. The object may be mounted several times;
    only the mounts at the container paths `targets` change.
    """
    references = (each for other in running for each in files_of(other).values())
    deployed = [each.file for each in references if each.file and object_of(each) == payload]
    container = container_of(spec)
    user = container.user.partition(":")[0]

    def completed(reference: _Reference) -> _Reference:
        file = reference.file
        if not deployed or file is None or file.name not in targets or object_of(reference) != payload:
            return reference
        model = next((each for each in deployed if each.name == file.name), deployed[0])
        file = replace(file, mode=model.mode)
        is_private = not model.mode & 0o004
        if is_private and file.uid == "0":
            file = replace(file, uid=user if user.isdecimal() else model.uid)
        if is_private and file.gid == "0":
            file = replace(file, gid=model.gid)
        return replace(reference, file=file)

    return with_container(
        spec,
        secrets=container.secrets and [completed(each) for each in container.secrets],
        configs=container.configs and [completed(each) for each in container.configs],
    )


def with_bound_files(
    spec: ServiceSpec, running: ServiceSpec, kept: Mapping[str, Reference], target: str, binds: Sequence[str]
) -> ServiceSpec:
    """Return `spec` with the `kept` files added to the bind mount at `target`, as if the client had them.

    Shoal deploys bind-mounted project files as secrets and configs. `kept` maps the container path of each
    missing file to its secret or config in the deployed spec `running`. `binds` are the targets of all bind
    mounts, in the Compose file's order. The spec's lists get the order that a client with all files would
    produce, because a different order would restart the tasks.
    """
    container = container_of(spec)
    secrets = [replace(each, secret_id="") for each in kept.values() if isinstance(each, SecretReference)]
    configs = [replace(each, config_id="") for each in kept.values() if isinstance(each, ConfigReference)]

    def position(path: str) -> tuple[int, tuple[str, ...]]:
        around = [each for each in binds if PurePosixPath(path).is_relative_to(each)]
        return (binds.index(max(around, key=len)), PurePosixPath(path).parts) if around else (-1, ())

    labels = dict(spec.labels or {})
    for option in (SEED, PRIVATE):
        if writable := [path for path in option.get(running.labels) or () if path in kept]:
            paths = sorted([*(option.get(labels) or ()), *writable], key=position)
            labels[option.label] = ",".join(map(list_item, paths))
    return with_container(
        replace(spec, labels=labels),
        secrets=sorted([*(container.secrets or ()), *secrets], key=object_of) or None,
        configs=sorted([*(container.configs or ()), *configs], key=object_of) or None,
        mounts=_mounts_for(spec, running, kept, target) or None,
    )


def _mounts_for(spec: ServiceSpec, running: ServiceSpec, kept: Collection[str], target: str) -> list[Mount]:
    """Return the spec's mounts, corrected for the `kept` files that the client's folder at `target` lacks.

    Shoal deploys a bind-mounted project folder as a volume or a tmpfs, whose settings depend on the files in
    the folder. For a volume, this corrects the options and the read-only flag. For a tmpfs, it corrects the
    extra mounts that stand for empty subfolders.
    """
    mounts = list(spec.task_template.mounts)
    new, old = mount_at(spec, target), mount_at(running, target)
    if new is None or old is None:
        return mounts
    if new.type == "volume":
        needs_mount_points = not set(kept) <= set(SEED.get(running.labels) or ())
        read_only = new.read_only and not needs_mount_points
        mounts[mounts.index(new)] = replace(new, volume_options=old.volume_options, read_only=read_only)
        return mounts

    def is_empty_subfolder(mount: Mount) -> bool:
        return mount.target.startswith(f"{target}/") and mount.tmpfs_options == new.tmpfs_options

    mounts = [each for each in mounts if not is_empty_subfolder(each)]
    occupied = {str(folder) for path in (*kept, *files_of(spec)) for folder in PurePosixPath(path).parents}
    occupied.update(each.target for each in mounts)
    both = (*spec.task_template.mounts, *running.task_template.mounts)
    empty = {each.target for each in both if is_empty_subfolder(each)} - occupied
    after = mounts.index(new) + 1
    mounts[after:after] = [replace(new, target=path) for path in sorted(empty, key=PurePosixPath)]
    return mounts
