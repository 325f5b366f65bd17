"""Checks a restore with `--into`, and refuses it if it could affect the source stack or break the target."""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from cluster.api.restore import IntoRequest
from cluster.databases.dumps import dump_command, dumped_engine, gaps_in_dump, load_command, refills
from cluster.databases.table import MYSQL, POSTGRES
from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.extensions.backup import AUTO_DUMP, EXCLUDE, excludes
from cluster.objects import Service
from cluster.volumes.backup import VolumeSource
from cluster.volumes.task_data import DataKind
from manager.backup.manifest import DumpPart, VolumePart
from manager.deployments.judging.earlier_images import has_lower_version
from manager.deployments.passwords.variables import container_of, secret_files, variables_of
from manager.orchestrator.replicated import replicas
from manager.restores.planning.file_versions import mismatches_of_copies
from manager.restores.planning.into_mapping import Copy, DataMapping
from manager.restores.planning.stack_data import StackData, Use, uses_of
from manager.store.tables import stack_of

_CONFIDENTIAL = re.compile("PASS|SECRET|KEY", re.IGNORECASE)
_OF_ACCOUNTS = re.compile("(MYSQL|MARIADB|MONGO_INITDB)(_ROOT)?_PASSWORD")


def check_mapping(mapping: DataMapping, present: Sequence[VolumeSource], asked: IntoRequest) -> list[str]:
    """Check a restore into another stack, and return its warnings.

    Raises Conflict with a list of all obstacles, or NotFound if the backup has no data for the target.
    """
    versions = list(mismatches_of_copies(mapping))
    unreadable = [(copy, each.text) for copy, each in versions if each.is_certain]
    mismatches = [text for _, text in unreadable]
    mismatches += _older_images(mapping, [copy for copy, _ in unreadable])
    mismatches += (*_unsaved_data(mapping), *_wrong_host_names(mapping), *_unsettable_logins(mapping))
    obstacles = [
        (text, "")
        for text in (*_shared_data(mapping, present), *_shared_networks(mapping), *_unloadable_dumps(mapping))
    ]
    for text, is_hopeless in _names_in_dumps(mapping):
        if is_hopeless:
            obstacles.append((text, ""))
        else:
            mismatches.append(text)
    if not asked.allow_production:
        obstacles += (
            (text, "--allow-production") for text in _production_target(mapping.source, mapping.target)
        )
    if not asked.allow_mismatch:
        obstacles += ((text, "--allow-mismatch") for text in mismatches)
    if obstacles:
        raise Conflict("").listing(obstacles)
    if not mapping.copies:
        nothing = f"backup {mapping.backup.id} has no data for any volume of stack {mapping.target.stack}"
        raise NotFound("\n".join([nothing, *mapping.notes()]))
    doubts = [each.text for _, each in versions if not each.is_certain]
    for copy in (each for each in mapping.copies if isinstance(each.part, DumpPart)):
        doubts += gaps_in_dump(copy.source.service.spec)
    return list(dict.fromkeys([*mismatches, *doubts, *mapping.notes(), *_other_secrets(mapping)]))


def check_stacks(mapping: DataMapping) -> None:
    """Raise ShoalError if the target stack is the source stack itself, or is not deployed."""
    source, target = mapping.source.stack, mapping.target.stack
    if source == target and mapping.in_one_cluster:
        raise InvalidArgument(
            f"--into must name a stack other than {source}. To restore {source} itself, omit --into"
        )
    if not mapping.target.services:
        environment = mapping.target.environment or target.partition(f"{source}-")[2]
        how = f" with `shoal deploy -e {environment}`" if environment else ""
        raise NotFound(
            f"stack {target} is not deployed, and --into copies only data. Deploy the stack first{how}. "
            f"Note that --into takes the full name of a stack, such as {source}-staging"
        )


def _production_target(source: StackData, target: StackData) -> Iterator[str]:
    is_projects_own = not target.environment and source.stack.startswith(f"{target.stack}-")
    if target.environment == "production" or is_projects_own:
        yield (
            f"stack {target.stack} is production, and its data would be replaced with the data of "
            f"{source.stack}. To copy in the other direction, run `shoal restore stack {target.stack} "
            f"--into {source.stack}`"
        )


def _shared_data(mapping: DataMapping, present: Sequence[VolumeSource]) -> Iterator[str]:
    """Yield a reason to refuse the restore for each harmful overlap of the target's data with other stacks'.

    Two volumes or folders overlap if they have the same name, or one's path contains the other's. An overlap
    with the source stack is harmful if the restore or a service of the target writes there. An overlap with a
    third stack is harmful only if the restore would replace data that the third stack writes.
    """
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
                if own != PurePosixPath(use.name):  # the volume has a device, and may share its name too
                    how = f"`device` and a new {how}"
                yield (
                    f"{use.data} of service {use.service.spec.name} is shared with service "
                    f"{other.service.spec.name}, whose data must not change. In the Compose file of "
                    f"{target.stack}, give it its own {how}, or mount the shared data directly with `:ro`. "
                    "Then deploy with --allow-empty-volumes"
                )


def _shared_networks(mapping: DataMapping) -> Iterator[str]:
    def networks(service: Service) -> set[str]:
        return {each.target for each in service.spec.task_template.networks or ()}

    for copy in mapping.copies:
        service, name = copy.target.service, mapping.host_name(copy)
        origin = mapping.target.view.by_name(Service, copy.source.service.spec.name)
        if name and origin and origin.id != service.id and networks(origin) & networks(service):
            yield (
                f"service {service.spec.name} must use the host name {name} to find the copied data, so "
                f"clients of {origin.spec.name} could connect to it by mistake. Remove the network that "
                f"both services share from services.{copy.target.place.service}.networks in the Compose "
                f"file of {mapping.target.stack}, and deploy"
            )


def _unloadable_dumps(mapping: DataMapping) -> Iterator[str]:
    for copy in (each for each in mapping.copies if isinstance(each.part, DumpPart)):
        service, mount, labels = copy.target.service, copy.target.data.mount, copy.source.service.spec.labels
        is_excluded = mount is not None and excludes(service.spec, mount)
        if not (is_excluded and refills(service.spec) and replicas(service) == 1):
            paths = [mount.target] if mount else list(EXCLUDE.get(labels) or ())
            keys = f"`backup.exclude: {json.dumps(paths)}`"
            if not load_command(service.spec):
                keys += (
                    " and `backup.auto-dump: true`"
                    if AUTO_DUMP.get(labels) and not dump_command(service.spec)
                    else " and, next to `backup.dump`, a command such as `backup.load: psql -d postgres -U "
                    "postgres`"
                )
            yield (
                f"the backup has only a dump of {copy.source.service.spec.name}, and service "
                f"{service.spec.name} is not set up to load it. The service must run exactly one replica. "
                f"Under services.{copy.target.place.service}.x-shoal, add {keys}. Then deploy"
            )


def _names_in_dumps(mapping: DataMapping) -> Iterator[tuple[str, bool]]:
    """Yield (message, is_fatal) for each MySQL dump whose user or database name differs from the target's.

    Only the dumps that Shoal makes automatically are checked. `is_fatal` means that loading the dump is sure
    to fail. The names matter because the dump's SQL text names its database and the owners of views and
    routines, and Shoal cannot rewrite that text.
    """

    def setting(variables: dict[str, str], name: str) -> str:
        return variables.get(f"MARIADB_{name}") or variables.get(f"MYSQL_{name}", "")

    for copy in (each for each in mapping.copies if isinstance(each.part, DumpPart)):
        origin, service = copy.source.service, copy.target.service
        if dumped_engine(origin.spec) is not MYSQL:
            continue
        old, new = variables_of(origin, mapping.source.view), variables_of(service, mapping.target.view)
        if differing := [e for e in ("DATABASE", "USER") if setting(old, e) not in ("", setting(new, e))]:
            prefix = "MARIADB" if any(name.startswith("MARIADB_") for name in new) else "MYSQL"
            names = {f"{prefix}_{each}": setting(old, each) for each in differing}
            lacks_root = bool(setting(new, "RANDOM_ROOT_PASSWORD") and dumped_engine(service.spec))
            text = (
                f"the user or database name in the dump of {origin.spec.name} differs from the settings of "
                f"service {service.spec.name}. The service and its clients must use the names in the dump. "
                f"{_edit_advice(mapping, service, f'environment: {json.dumps(names)}')}"
            )
            yield text, lacks_root and "DATABASE" in differing


def _keeps_passwords(copy: Copy) -> bool:
    return isinstance(copy.part, DumpPart) and dumped_engine(copy.source.service.spec) not in (None, POSTGRES)


def _unsaved_data(mapping: DataMapping) -> Iterator[str]:
    failed = {each.key for each in mapping.backup.failed}
    failed_volumes = {name for key in failed for name in key.split(" ")[1:2]}
    copied = {each.source.name for each in mapping.copies}
    for origin, use in mapping.pairs:
        has_failed = origin.name in failed_volumes or f"dump:{origin.service.spec.name}" in failed
        if has_failed and origin.name not in copied:
            yield (
                f"backup {mapping.backup.id} failed to save {origin.data}, and no earlier backup contains "
                f"it, so {use.data} would keep its current data. Run `shoal backup status` to see the cause"
            )


def _older_images(mapping: DataMapping, refused: Sequence[Copy]) -> Iterator[str]:
    for copy in (each for each in mapping.copies if each not in refused):
        wrote, reads = (each.service.spec.task_template.image for each in (copy.source, copy.target))
        if isinstance(copy.part, VolumePart) and copy.target.data.written and has_lower_version(reads, wrote):
            wrote, reads = wrote.partition("@")[0], reads.partition("@")[0]
            yield (
                f"service {copy.target.service.spec.name} runs {reads}, which may be unable to read data "
                f"written by the newer {wrote}. "
                f"{_edit_advice(mapping, copy.target.service, f'image: {wrote}')}"
            )


def _wrong_host_names(mapping: DataMapping) -> Iterator[str]:
    for copy in mapping.copies:
        service, needed = copy.target.service, mapping.host_name(copy)
        if needed and container_of(service).hostname not in ("", needed):
            yield (
                f"service {service.spec.name} would not find the copied data, which is stored under a "
                f"different host name. {_edit_advice(mapping, service, f'hostname: {json.dumps(needed)}')}"
            )


def _unsettable_logins(mapping: DataMapping) -> Iterator[str]:
    for name, login in mapping.logins.items():
        if login.can_be_set:
            continue
        if login.server.offline:
            names = {key: value for key, value in login.old_names.items() if key in login.differing}
            yield (
                f"the user or database name in the copied data differs from the settings of service {name}. "
                "The service and its clients must use the names in the copy. "
                f"{_edit_advice(mapping, login.service, f'environment: {json.dumps(names)}')}"
            )
        else:
            environment = mapping.target.environment
            chosen = f"-e {environment} compose" if environment else f"compose -p {mapping.target.stack}"
            start = f"{chosen} start" if login.service.stopped else f"service scale {name}=1"
            yield (
                f"service {name} must be running so that Shoal can set its password in the copied data. "
                f"First run `shoal {start}`"
            )


def _other_secrets(mapping: DataMapping) -> Iterator[str]:
    """Yield a warning for each target service whose secrets differ from those of its source service.

    Only the user knows whether the copied data depends on those secrets. A database password causes no
    warning if the target's own password will work after the restore: either the restore sets that password in
    the copied data, or loading the dump does not change passwords.
    """
    source, target = mapping.source, mapping.target
    old_services = {each.target.service.spec.name: each.source.service for each in mapping.copies}
    settled = {
        variables_of(login.service, target.view).get(name)
        for login in mapping.logins.values()
        if login.can_be_set
        for name in login.server.passwords
    }
    for copy in filter(_keeps_passwords, mapping.copies):
        variables = variables_of(copy.target.service, target.view)
        settled |= {value for key, value in variables.items() if _OF_ACCOUNTS.fullmatch(key)}
    for name, origin in old_services.items():
        old, new = _secrets(source, origin), _secrets(target, target.services[target.short(name)])
        if differing := [
            key for key in new if old.get(key, new[key]) != new[key] and new[key] not in settled
        ]:
            yield (
                f"services {name} and {origin.spec.name} have different values for {', '.join(differing)}. "
                "If the application stores these values in its data or encrypts with them, the copy still "
                "requires the source's values. Change them with the application's own tools, in `shoal "
                f"exec {name} sh`"
            )


def _secrets(stack: StackData, service: Service) -> dict[str, str]:
    variables = {
        name: value for name, value in variables_of(service, stack.view).items() if _CONFIDENTIAL.search(name)
    }
    files = secret_files(service, stack.view)
    return variables | {path: value for path, value in files.items() if value not in variables.values()}


def _edit_advice(mapping: DataMapping, service: Service, line: str) -> str:
    target = mapping.target
    return (
        f"Deploy {target.stack} with this setting under services.{target.short(service.spec.name)}: `{line}`"
    )
