"""A restore into another stack is refused if it could reach the source, or leave the target broken. Pure."""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from cluster.api.restore import IntoRequest
from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.extensions.backup import EXCLUDE, LOAD, excludes
from cluster.objects import Service
from cluster.volumes.backup import VolumeSource
from cluster.volumes.task_data import DataKind
from manager.deployments.judging.earlier_images import has_lower_version
from manager.deployments.passwords.variables import container_of, secret_files, variables_of
from manager.orchestrator.replicated import replicas
from manager.store.tables import stack_of
from shoal.backup.manifest import DumpPart, VolumePart
from shoal.backup.restoring.into.mapping import DataMapping
from shoal.backup.restoring.sides import Side, Use, uses_of

_CONFIDENTIAL = re.compile("PASS|SECRET|KEY", re.IGNORECASE)


def check(mapping: DataMapping, present: Sequence[VolumeSource], asked: IntoRequest) -> list[str]:
    """Return the warnings of a restore into another stack. Raises ShoalError with all that is in its way."""
    mismatches = [*_lacking(mapping), *_older_images(mapping), *_host_names(mapping), *_logins(mapping)]
    obstacles = [(text, "") for text in (*_shared(mapping, present), *_networks(mapping), *_dumps(mapping))]
    if not asked.allow_production:
        obstacles += ((text, "--allow-production") for text in _swapped(mapping.source, mapping.target))
    if not asked.allow_mismatch:
        obstacles += ((text, "--allow-mismatch") for text in mismatches)
    if obstacles:
        raise Conflict("").listing(obstacles)
    if not mapping.copies:
        nothing = f"backup {mapping.backup.id} has no data for any volume of stack {mapping.target.stack}"
        raise NotFound("\n".join([nothing, *mapping.notes()]))
    return list(dict.fromkeys([*mismatches, *mapping.notes(), *_other_secrets(mapping)]))


def check_stacks(mapping: DataMapping) -> None:
    """Raise ShoalError unless the target is another stack, and deployed."""
    source, target = mapping.source.stack, mapping.target.stack
    if source == target and mapping.in_one_cluster:
        raise InvalidArgument(f"--into needs another stack than {source}; without it, {source} is replaced")
    if not mapping.target.services:
        environment = mapping.target.environment or target.partition(f"{source}-")[2]
        how = f" with `shoal deploy -e {environment}`" if environment else ""
        raise NotFound(
            f"stack {target} is not deployed, and only data is copied: deploy it first{how}. "
            f"--into takes the name of a stack, such as {source}-staging"
        )


def _swapped(source: Side, target: Side) -> Iterator[str]:
    is_projects_own = not target.environment and source.stack.startswith(f"{target.stack}-")
    if target.environment == "production" or is_projects_own:
        yield (
            f"stack {target.stack} is production, and would get the data of {source.stack}. For the other "
            f"direction, run `shoal restore stack {target.stack} --into {source.stack}`"
        )


def _shared(mapping: DataMapping, present: Sequence[VolumeSource]) -> Iterator[str]:
    """Yield what the target would change of the source's data, or the restore of any other stack's."""
    view, target = mapping.target.view, mapping.target
    others = [use for e in view.all(Service) if stack_of(e) != target.stack for use in uses_of(view, e, "")]
    others += mapping.source.uses if mapping.in_one_cluster else ()  # the source may be down by now
    devices = {each.name: each.options.get("device", "") for each in present}
    replaced = {each.target.name for each in mapping.copies}

    def folder(use: Use) -> PurePosixPath:
        return PurePosixPath(use.options.get("device") or devices.get(use.name) or use.name)

    for use in (each for each in target.uses if each.data.written or each.name in replaced):
        own = folder(use)
        for other in others:
            is_at_risk = use.name in replaced and other.data.written
            if not is_at_risk and stack_of(other.service) != mapping.source.stack:
                continue
            if (
                use.name == other.name
                or folder(other).is_relative_to(own)
                or own.is_relative_to(folder(other))
            ):
                how = "path" if use.data.kind is DataKind.FOLDER else "`name:`, without `external`"
                if own != PurePosixPath(use.name):  # it has a device, and may share its name too
                    how = f"`device` and a new {how}"
                yield (
                    f"{use.data} of service {use.service.spec.name} is also data of service "
                    f"{other.service.spec.name}, which must not change. In the file of {target.stack}, "
                    f"give it its own {how}, or mount that data itself with `:ro`. Then deploy with "
                    "--allow-empty-volumes"
                )


def _networks(mapping: DataMapping) -> Iterator[str]:
    def networks(service: Service) -> set[str]:
        return {each.target for each in service.spec.task_template.networks or ()}

    for copy in mapping.copies:
        service, name = copy.target.service, mapping.host_name(copy)
        origin = mapping.target.view.by_name(Service, copy.source.service.spec.name)
        if name and origin and origin.id != service.id and networks(origin) & networks(service):
            yield (
                f"service {service.spec.name} needs the host name {name} to find the copied data, and could "
                f"get the clients of {origin.spec.name}. Take the network that they share out of "
                f"services.{copy.target.place.service}.networks in the file of {mapping.target.stack}, "
                "and deploy"
            )


def _dumps(mapping: DataMapping) -> Iterator[str]:
    for copy in (each for each in mapping.copies if isinstance(each.part, DumpPart)):
        service, mount, labels = copy.target.service, copy.target.data.mount, copy.source.service.spec.labels
        is_excluded = mount is not None and excludes(service.spec, mount)
        if not (is_excluded and LOAD.get(service.spec.labels) and replicas(service) == 1):
            paths = [mount.target] if mount else list(EXCLUDE.get(labels) or ())
            yield (
                f"the backup has only a dump of {copy.source.service.spec.name}, which {service.spec.name} "
                f"can't load. It needs one running replica, and under services.{copy.target.place.service}"
                f".x-shoal, beside `backup.dump`: `backup.exclude: {json.dumps(paths)}` and a command "
                "such as `backup.load: psql -U postgres`. Then deploy"
            )


def _lacking(mapping: DataMapping) -> Iterator[str]:
    failed = {each.key for each in mapping.backup.failed}
    failed_volumes = {name for key in failed for name in key.split(" ")[1:2]}
    copied = {each.source.name for each in mapping.copies}
    for origin, use in mapping.pairs:
        has_failed = origin.name in failed_volumes or f"dump:{origin.service.spec.name}" in failed
        if has_failed and origin.name not in copied:
            yield (
                f"the data of {origin.data} failed in backup {mapping.backup.id}, and no earlier one has it, "
                f"so {use.data} would keep its present data: `shoal backup status` has the cause"
            )


def _older_images(mapping: DataMapping) -> Iterator[str]:
    for copy in mapping.copies:
        wrote, reads = (each.service.spec.task_template.image for each in (copy.source, copy.target))
        if isinstance(copy.part, VolumePart) and copy.target.data.written and has_lower_version(reads, wrote):
            wrote, reads = wrote.partition("@")[0], reads.partition("@")[0]
            yield (
                f"service {copy.target.service.spec.name} runs {reads}, which may not read what {wrote} has "
                f"written. {_edit(mapping, copy.target.service, f'image: {wrote}')}"
            )


def _host_names(mapping: DataMapping) -> Iterator[str]:
    for copy in mapping.copies:
        service, needed = copy.target.service, mapping.host_name(copy)
        if needed and container_of(service).hostname not in ("", needed):
            yield (
                f"service {service.spec.name} would not find the copied data, which is filed under another "
                f"host name. {_edit(mapping, service, f'hostname: {json.dumps(needed)}')}"
            )


def _logins(mapping: DataMapping) -> Iterator[str]:
    for name, login in mapping.logins.items():
        if login.can_be_set:
            continue
        if login.server.offline:
            names = {key: value for key, value in login.old_names.items() if key in login.differing}
            yield (
                f"the copied data has another user or database than service {name}, and its clients "
                f"must use those. {_edit(mapping, login.service, f'environment: {json.dumps(names)}')}"
            )
        else:
            environment = mapping.target.environment
            chosen = f"-e {environment} compose" if environment else f"compose -p {mapping.target.stack}"
            start = f"{chosen} start" if login.service.stopped else f"service scale {name}=1"
            yield f"service {name} must run to get its own password back: first run `shoal {start}`"


def _other_secrets(mapping: DataMapping) -> Iterator[str]:
    """Name the other secrets that differ. Only the user knows whether the data depends on them."""
    source, target = mapping.source, mapping.target
    old_services = {each.target.service.spec.name: each.source.service for each in mapping.copies}
    settled = {
        variables_of(login.service, target.view).get(name)
        for login in mapping.logins.values()
        if login.can_be_set
        for name in login.server.passwords
    }
    for name, origin in old_services.items():
        old, new = _secrets(source, origin), _secrets(target, target.services[target.short(name)])
        if differing := [
            key for key in new if old.get(key, new[key]) != new[key] and new[key] not in settled
        ]:
            yield (
                f"service {name} has other values than {origin.spec.name} for {', '.join(differing)}. If it "
                "stores them in its data, or encrypts with them, the copy expects the source's: change them "
                f"with the program's own tool, in `shoal exec {name} sh`"
            )


def _secrets(side: Side, service: Service) -> dict[str, str]:
    variables = {
        name: value for name, value in variables_of(service, side.view).items() if _CONFIDENTIAL.search(name)
    }
    files = secret_files(service, side.view)
    return variables | {path: value for path, value in files.items() if value not in variables.values()}


def _edit(mapping: DataMapping, service: Service, line: str) -> str:
    target = mapping.target
    return f"Deploy {target.stack} with this under services.{target.short(service.spec.name)}: `{line}`"
