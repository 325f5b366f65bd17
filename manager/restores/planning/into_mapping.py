"""Turns a backup of the source stack into ordinary restore steps for the target stack.

The steps name only the target's volumes, nodes and services, so carrying them out cannot affect the source.
`RestoreStep.source` says which part of the backup a step reads.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.databases.dumps import refills
from cluster.databases.table import RABBITMQ
from cluster.extensions.backup import excludes
from cluster.objects import Node
from cluster.objects.restore import NO_FILES, Restore, RestoreStep, StepKind
from cluster.states import Availability, NodeState
from cluster.values.stack_label import STACK
from cluster.volumes.replicated import DRIVER
from cluster.volumes.task_data import DataKind
from manager.backup.manifest import DumpPart, Manifest, Stored, VolumePart, dumps_of, volumes_of
from manager.constraint.enforcer import unfit
from manager.data.host_names import names_of
from manager.deployments.passwords.variables import container_of, variables_of
from manager.restores.planning.logins import Login, by_service, login_of, not_needed_by, with_logins
from manager.restores.planning.project_files import for_stack
from manager.restores.planning.stack_data import StackData, Use, replica_names, server_of


class Copy(NamedTuple):
    """One transfer: the `target` volume is filled with the data of `source`, from `part` of `backup`."""

    source: Use
    target: Use
    backup: str
    part: VolumePart | DumpPart


class DataMapping:
    """Pairs each volume of the target stack with the source stack's volume or dump that is to fill it.

    `backups` has the chosen backup first, and then earlier ones for the parts that failed in it.
    """

    def __init__(self, backups: Sequence[Manifest], source: StackData, target: StackData) -> None:
        self.backup, self.source, self.target = backups[0], source, target
        self._volumes, self._dumps = list(volumes_of(backups)), list(dumps_of(backups))
        self.pairs = [(origin, use) for use in target.uses if (origin := self._counterpart(use))]
        self.copies = [copy for origin, use in self.pairs if (copy := self._copy(origin, use))]
        self.logins = by_service(map(self._login, self.copies))

    @property
    def in_one_cluster(self) -> bool:
        """Return whether the backup was made in the same cluster that the target stack is in."""
        cluster = self.target.view.cluster()
        return cluster is not None and cluster.id == self.backup.cluster_id

    def plan(self) -> Restore:
        """Return the restore's record, whose steps fill volumes, load dumps and set database logins.

        No step deploys services, because the target keeps its own.
        """
        volumes = self._volume_steps()
        local = (each.target for each in self.copies if each.target.data.is_local)
        restore = Restore(
            subject=f"stack {self.target.stack}",
            source=self.source.stack,
            backup=self.backup.id,
            steps=(*volumes, *self._dump_steps()),
            homes={use.replica: self._host(use) for use in local},
        )
        logins = [each for each in self.logins.values() if each.can_be_set]
        return with_logins(restore, logins, self.target.services.values())

    def lines(self, restore: Restore) -> Iterator[str]:
        """Yield the lines that describe the plan to the user."""
        for copy in self.copies:
            part = copy.part
            origin = (
                f"the dump of {part.service}" if isinstance(part, DumpPart) else f"the data of {part.name}"
            )
            yield f"volume {copy.target.name} will be filled with {origin}"
        for step in restore.steps:
            for replica, host_name in step.host_names.items():
                yield (
                    f"replica {replica} will use the host name {host_name}, because the copied data is "
                    "stored under that name"
                )
        yield (
            f"{restore.subject} keeps its services, secrets and variables. Anyone who can deploy that stack "
            "can read the copied data"
        )
        yield f"any addresses and keys stored in the data of {restore.source} are copied unchanged"

    def notes(self) -> list[str]:
        """Return a message for each target volume that gets no data, and each source volume not copied."""
        filled = {each.target.name for each in self.copies}
        copied = {each.source.name for each in self.copies}
        kept = [
            f"{use.data} keeps its current data, because backup {self.backup.id} has no matching data from "
            f"stack {self.source.stack}"
            for use in self.target.uses
            if use.name not in filled and use.data.written
        ]
        unused = [
            f"volume {each.part.name} is not copied, because stack {self.target.stack} has no matching volume"
            for each in self._volumes
            if each.part.stack == self.source.stack and each.part.name not in copied
        ]
        return list(dict.fromkeys([*kept, *unused]))

    def host_name(self, copy: Copy) -> str:
        """Return the host name that the target's container needs in order to use the copied data, or "".

        Only RabbitMQ needs one, unless its data comes from a dump: RabbitMQ stores its files under its host
        name, so the target must take the source container's host name. Other programs keep their own host
        names, because a host name is also a DNS name on the service's networks.
        """
        if server_of(copy.target) is not RABBITMQ or isinstance(copy.part, DumpPart):
            return ""
        names = names_of(self.source.view, [copy.source.service.spec.name])
        kept = dict(replica_names(names, self.source.view, copy.source.host))
        return container_of(copy.source.service).hostname or kept.get(copy.source.replica, "")

    def _counterpart(self, use: Use) -> Use | None:
        """Return the source stack's volume that corresponds to a volume of the target, or None.

        The volume of the same service, replica and mount path is preferred, then one with the same Compose
        name.
        """
        if use.data.kind is DataKind.FOLDER or self._is_only_borrowed(use):
            return None
        volumes = [each for each in self.source.uses if each.data.kind is not DataKind.FOLDER]
        at_place = [each for each in volumes if each.place == use.place]
        named = [each for each in volumes if self.source.short(each.name) == self.target.short(use.name)]
        return next(iter(at_place or named), None)

    def _is_only_borrowed(self, use: Use) -> bool:
        """Return whether a volume belongs to the source stack, and the target only mounts it read-only."""
        is_written = any(each.name == use.name and each.data.written for each in self.target.uses)
        return self.in_one_cluster and not is_written and any(e.name == use.name for e in self.source.uses)

    def _copy(self, origin: Use, use: Use) -> Copy | None:
        if named := [each for each in self._volumes if each.part.name == origin.name]:
            volume = next((each for each in named if each.host == origin.host), named[0])
            return Copy(origin, use, volume.backup, volume.part)
        spec, mount = origin.service.spec, origin.data.mount
        has_files = any(spec.name in each.part.services for each in self._volumes)
        # Beside files that are backed up, an excluded volume is a cache, unless a dump is loaded into it.
        if mount is None or not excludes(spec, mount) or (has_files and not refills(spec)):
            return None
        dumps = (Copy(origin, use, backup, part) for backup, part in self._dumps if part.service == spec.name)
        return next(dumps, None)

    def _login(self, copy: Copy) -> Login | None:
        old = variables_of(copy.source.service, self.source.view)
        new = variables_of(copy.target.service, self.target.view)
        return login_of(copy.target, old, new, from_dump=isinstance(copy.part, DumpPart))

    def _host(self, use: Use) -> str:
        """Return the name of the node on which a target volume is to be written.

        That is the volume's present node. A volume that no task has used yet goes where its service can run.
        """
        related = (each for each in self.target.uses if each.name == use.name or each.replica == use.replica)
        if known := use.host or next((each.host for each in related if each.host), ""):
            return known

        def rank(node: Node) -> tuple[bool, bool, str]:
            is_open = node.status.state is NodeState.READY and node.spec.availability == Availability.ACTIVE
            return (
                bool(unfit(use.service.spec.task_template, node)),
                not is_open,
                self.target.node_names[node.id],
            )

        return min(map(rank, self.target.view.all(Node)))[-1]

    def _volume_steps(self) -> list[RestoreStep]:
        everyone = tuple(sorted(each.spec.name for each in self.target.services.values()))
        steps: dict[tuple[str, str], RestoreStep] = {}
        for copy in sorted(self.copies, key=lambda each: not each.target.data.written):
            use, host = copy.target, self._host(copy.target)
            step = RestoreStep(
                kind=StepKind.VOLUME,
                name=use.name,
                host=host,
                backup=copy.backup,
                source=copy.part.key if isinstance(copy.part, VolumePart) else NO_FILES,
                services=everyone,
            )
            key = use.name, host if use.data.is_local else ""
            step = steps.setdefault(key, step)
            if (host_name := self.host_name(copy)) and not container_of(use.service).hostname:
                steps[key] = replace(step, host_names=step.host_names | {use.replica: host_name})
        return list(steps.values())

    def _dump_steps(self) -> Iterator[RestoreStep]:
        """Yield two steps for each dump: one checks that the target's volumes are empty, and one loads it.

        The target's services stay stopped until the dumps are loaded, except the databases and their
        dependencies.
        """
        dumps = {e.target.service.spec.name: e for e in self.copies if isinstance(e.part, DumpPart)}
        others = not_needed_by([*dumps, *self.logins], self.target.services.values())
        clients = tuple(each.spec.name for each in others)
        for name, copy in dumps.items():
            step = RestoreStep(kind=StepKind.DUMP, name=name, backup=copy.backup, source=copy.part.key)
            yield replace(step, kind=StepKind.EMPTY, services=(name,))
            yield replace(step, services=clients)


def manifest_for_target(backup: Manifest, steps: Sequence[RestoreStep], target: StackData) -> Manifest:
    """Return a backup's manifest as if the target stack had made the backup.

    The parts get the target's names, and only the parts that `steps` read are included.
    """
    own = [step for step in steps if step.backup == backup.id]
    volumes = (_volume_part(backup, step, target) for step in own if step.kind is StepKind.VOLUME)
    dumps = (
        replace(part, service=step.name, stack=target.stack)
        for step in own
        for part in backup.dumps
        if step.kind is StepKind.DUMP and step.source == part.key
    )
    return replace(backup, volumes=tuple(volumes), dumps=tuple(dumps), images=(), failed=(), left_out=())


def _volume_part(backup: Manifest, step: RestoreStep, target: StackData) -> VolumePart:
    """Return the manifest entry for a target volume: the source's files, with the target's name and options.

    The source's options are not copied, because a `device` option would point to the source's live data.
    """
    part = next((each for each in backup.volumes if each.key == step.source), None)
    use = next((each for each in target.uses if each.name == step.name), None)
    declared = use.data.mount.volume_options if use and use.data.mount else None
    is_local = use is None or use.data.is_local
    own_labels = {} if use and use.data.is_unowned else {STACK: target.stack}
    return VolumePart(
        name=step.name,
        kind="local" if is_local else "replicated",
        driver="local" if is_local else DRIVER,
        node=step.host,
        time=part.time if part else backup.time,
        stored=part.stored if part else Stored("", 0, ""),
        layers=part.layers if part else None,
        inconsistent=part.inconsistent if part else "",
        seeded=for_stack(part, target.stack) if part and is_local else "",
        stack=target.stack,
        options=use.options if use else {},
        labels=own_labels | dict(declared.labels or {} if declared else {}),
    )
