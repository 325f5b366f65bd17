"""Checks that a planned PostgreSQL image has the same major version as its data files. Pure.

PostgreSQL reads only files of its own major version. The two versions are found as follows:

- The files' version is read from PG_VERSION by their node. If the node has not answered, it is taken from the
  tag of the image that is running on the files.
- The new image's version is its variable PG_MAJOR if the node has the image, and is otherwise in its tag.

A change to an older version is always refused. A change to a newer one is refused only if it is certain to
fail. It gets only a warning if a version is unknown, or if an unknown image or a custom entrypoint may
upgrade the files by itself. With `--upgrade-database`, Shoal plans a `DatabaseUpgrade` instead, if it can.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.deployments import Refusal
from cluster.databases.recognition import image_name, major_version, tools_of
from cluster.databases.table import POSTGRES
from cluster.extensions.autoscaling import replicas
from cluster.extensions.database import KIND, NONE
from cluster.objects import DataClaim, Deployment, DeploymentStep, Node, ReplicatedVolume, Service
from cluster.objects.deployment import DatabaseUpgrade, StepAction
from cluster.protocol.diagnosis import DataPath, NodeReport, PostgresFiles, PostgresTrait
from cluster.quotas.measures import size_text
from cluster.spec import ContainerSpec, Mount, ServiceSpec
from cluster.volumes.holdings import holdings
from cluster.volumes.task_data import Data, DataKind, data_of, data_of_spec
from manager.data.upgrades import has_new_image, old_image_name
from manager.deployments.database_upgrades import way_to_old_files
from manager.profile.service import profile
from manager.replicated_volumes.problems import hostname
from manager.store import Transaction, View

FLAG = "--upgrade-database"
GUIDE = "docs/how-to/databases.md#upgrade-postgresqls-major-version"
WAL_ROOM = 256 << 20
"""The disk space in bytes to allow for the write-ahead log while an upgrade loads the data.

A database that is smaller than this is allowed only its own size.
"""
_NEW_LAYOUT = 18
"""From this PostgreSQL version on, the official image keeps its data in a numbered subfolder of `_VOLUME`."""
_VOLUME = "/var/lib/postgresql"
_BY_TRAIT = {
    PostgresTrait.PATRONI: "Patroni manages the database",
    PostgresTrait.STANDBY: "the database is a standby",
    PostgresTrait.SLOTS: "the database has replication slots, whose standbys or subscribers could not follow",
    PostgresTrait.ELSEWHERE: "the database has tablespaces, or keeps its WAL in another folder",
}


class Question(NamedTuple):
    """The data paths and images that the nodes are asked to inspect for their PostgreSQL versions."""

    paths: tuple[DataPath, ...]
    images: tuple[str, ...]


@dataclass
class Verdict:
    """The result of checking a plan's PostgreSQL versions.

    `obstacles` are the reasons to refuse the plan. `lines` describe the planned `upgrades` to the user.
    `upgrades` and `moved` are keyed by service name.
    """

    obstacles: list[Refusal] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    upgrades: dict[str, DatabaseUpgrade] = field(default_factory=dict)
    moved: dict[str, Mount] = field(default_factory=dict)
    """The new mount of each database whose version change is refused or planned as an upgrade.

    The general check for data loss must not also report that this volume's mount path has changed.
    """


class _Change(NamedTuple):
    """A step that starts a PostgreSQL image, in the new `spec`, on existing `data` new to that image."""

    step: DeploymentStep
    spec: ServiceSpec
    data: dict[DataPath, Data]


def question(view: View, release: Deployment, steps: Sequence[DeploymentStep]) -> Question | None:
    """Return the data paths and images that the nodes must inspect before `judge` is called.

    Return None if no step starts a PostgreSQL image on existing data that this image has not run on before.
    """
    changes = list(_changes(view, release, steps))
    paths = dict.fromkeys(path for each in changes for path in each.data)
    images = dict.fromkeys(each.spec.task_template.image for each in changes)
    return Question(tuple(paths), tuple(images)) if changes else None


def judge(
    view: View,
    release: Deployment,
    steps: Sequence[DeploymentStep],
    reports: Mapping[str, NodeReport],
    *,
    upgrades: bool,
) -> Verdict:
    """Compare the versions of the planned PostgreSQL images with those of their data, and return the verdict.

    `reports` has the nodes' answers to `question`. `upgrades` is true if the user gave `--upgrade-database`.
    """
    verdict = Verdict()
    for change in _changes(view, release, steps):
        _ServiceJudge(view, release, change, reports, verdict).judge(upgrades=upgrades)
    return verdict


def cannot_read(container: ContainerSpec, new: str, old: str) -> bool:
    """Return whether a container with PostgreSQL version `new` is certain to fail on files of version `old`.

    The result is False if either version is "", which means unknown, or if the container may upgrade the
    files itself.
    """
    if not old or not new or old == new:
        return False
    return float(new) < float(old) or (
        image_name(container.image) in POSTGRES.images and not container.command
    )


def running_versions(view: View, service_id: str) -> set[str]:
    """Return the PostgreSQL major versions named in the image tags of a service's running tasks."""
    tasks = view.tasks_of_service(service_id)
    return {major_version(POSTGRES, task.spec.image) for task in tasks if task.running} - {""}


def with_moved_volumes(view: View, verdict: Verdict, now: int) -> View:
    """Return a copy of the state in which the databases in `verdict.moved` already have their new mounts.

    A new PostgreSQL version may need its volume at another path. The planner's check for data loss compares
    the plan with this copy, so that it does not mistake the changed path for lost data.
    """
    tx = Transaction(view)
    for name, new in verdict.moved.items():
        if (service := view.by_name(Service, name)) is not None:
            template = service.spec.task_template
            mounts = [new if each.source == new.source else each for each in template.mounts]
            container = replace(template.container_spec or ContainerSpec(), mounts=mounts)
            spec = replace(service.spec, task_template=replace(template, container_spec=container))
            tx.update(replace(service, spec=spec))
    return tx.commit(view.index + 1, now)[0] if tx.touched else view


def _changes(view: View, release: Deployment, steps: Sequence[DeploymentStep]) -> Iterator[_Change]:
    """Yield each step that starts a PostgreSQL image on existing data that this image has not run on before.

    Nothing is yielded for a restore, because a backup's data matches the backup's image.
    """
    for step in steps if release.policy.checks_data else ():
        if step.service is None or step.action is StepAction.KEEP:
            continue
        if profile(view, Service(id=step.object_id, spec=step.service)).engine is not POSTGRES:
            continue
        written = [each for each in data_of_spec(step.object_id, step.service) if each.written]
        of_image: list[DataClaim] = [each for each in view.claims_of(step.name) if each.of_image]
        written += (Data(DataKind.VOLUME, each.source) for each in of_image)
        familiar = _familiar(step, written)
        data = {
            DataPath(node_id=node_id, source=each.source): each
            for each in written
            if each.source not in familiar
            for node_id in sorted(_nodes_with(view, step, each.source))
        }
        if data:
            yield _Change(step, step.service, data)


def _familiar(step: DeploymentStep, written: Sequence[Data]) -> set[str]:
    """Return the names of the volumes and folders in `written` on which the step's image has already run.

    Other data needs a version check, because it may have been imported or written by another stack.
    """
    if has_new_image(step) or not old_image_name(step):
        return set()
    if step.before is None:  # the service was removed
        return {each.source for each in written}
    had = {each.source for each in data_of_spec(step.object_id, step.before.spec)}
    return had | {each.source for each in written if each.mount is None}


def _nodes_with(view: View, step: DeploymentStep, source: str) -> set[str]:
    """Return the ids of the nodes on which the service's next task may find the volume or folder `source`."""
    if (volume := view.get(ReplicatedVolume, source)) is not None and not volume.removed:
        return {volume.node_id} - {""}
    tasks = (task for task in view.tasks_of_service(step.object_id) if task.running)
    using = {task.node_id for task in tasks if any(each.source == source for each in data_of(task))}
    claimed = {each.node_id for each in view.claims_on(source)} - {""}
    return using or claimed or {node.id for node in view.all(Node) if holdings(node)[source].is_filled}


class _ServiceJudge:
    """Checks the PostgreSQL version of one service, and adds the result to the plan's `verdict`."""

    def __init__(
        self,
        view: View,
        release: Deployment,
        change: _Change,
        reports: Mapping[str, NodeReport],
        verdict: Verdict,
    ) -> None:
        self._view, self._release, self._verdict = view, release, verdict
        self._step, self._spec, self._data = change
        self._name, self._image = change.step.name, change.spec.task_template.image
        answers = {path: reports.get(path.node_id, NodeReport()) for path in change.data}
        self._is_answered = all(each.postgres_files is not None for each in answers.values())
        self._found = [
            (path, files)
            for path, report in answers.items()
            for files in report.postgres_files or ()
            if files.source == path.source
        ]
        of_image = (each for report in answers.values() for each in report.image_env.get(self._image, ()))
        self._env = dict(each.partition("=")[::2] for each in of_image)
        stated = self._env.get("PG_MAJOR", "")  # an image may set any text
        self._new = stated if re.fullmatch(r"9\.\d|[1-9]\d", stated) else major_version(POSTGRES, self._image)
        self._container = change.spec.task_template.container_spec or ContainerSpec()
        self._env |= (each.partition("=")[::2] for each in self._container.env or ())

    def judge(self, *, upgrades: bool) -> None:
        """Add a refusal, warning or upgrade to the verdict if the image may not match the data's version.

        `upgrades` is true if the user gave `--upgrade-database`.
        """
        versions, new = self._versions(), self._new
        if new in versions or (not versions and (self._is_answered or not has_new_image(self._step))):
            return
        old = max(versions, key=float, default="")
        if old and new and float(new) < float(old):
            self._refuse(self._mismatch(old) + self._downgrade_advice(old))
        elif upgrades and not self._release.policy.is_rollback:
            self._plan(old)
        elif cannot_read(self._container, new, old):
            self._offer(old)
        else:
            self._warn(old)

    def _versions(self) -> Collection[str]:
        """Return the major versions of the service's data files. The result is empty if none is known.

        Files that a server is using take priority. If the nodes have not answered, the running tasks' image
        tags are used.
        """
        if in_use := [files for _, files in self._found if PostgresTrait.IN_USE in files.traits]:
            return {each.version for each in in_use}
        if self._is_answered or self._found:
            return {files.version for _, files in self._found}
        return running_versions(self._view, self._step.object_id)

    def _mismatch(self, old: str) -> str:
        return (
            f"service {self._name} changes to PostgreSQL {self._new}, which cannot read its files of version "
            f"{old}"
        )

    def _downgrade_advice(self, old: str) -> str:
        text = f". Shoal does not move data to an older version, so keep version {old}"
        steps = self._view.steps_about(self._name)
        upgrades = [each for each in steps if each.upgrade and each.upgrade.old_version == self._new]
        return f"{text}. {way_to_old_files(self._view, upgrades)}" if upgrades else text

    def _refuse(self, message: str, flag: str = "") -> None:
        self._verdict.obstacles.append(Refusal(kind="service", name=self._name, message=message, flag=flag))
        self._note_move()

    def _note_move(self) -> None:
        mounts = (self._data[path].mount for path, _ in self._found)
        if mount := next(filter(None, mounts), None) or next(iter(self._data.values())).mount:
            self._verdict.moved[self._name] = mount

    def _offer(self, old: str) -> None:
        if self._release.policy.is_rollback:
            self._refuse(f"{self._mismatch(old)}. To move the data, run `shoal deploy {FLAG}`")
        elif obstacle := self._obstacle():
            self._refuse(f"{self._mismatch(old)}. {FLAG} moves the data, but not while {obstacle}")
        else:
            self._refuse(
                f"{self._mismatch(old)}. Keep version {old}, or let Shoal move the data while the database "
                f"is stopped ({GUIDE}). If the image upgrades its files by itself, set the label "
                f"{KIND.label}={NONE}",
                FLAG,
            )

    def _warn(self, old: str) -> None:
        if old and self._new:
            text = f"{self._mismatch(old)}. Unless the image upgrades them by itself"
        elif old:
            text = (
                f"service {self._name} has files of PostgreSQL {old}, and its new image's tag names no major "
                "version. If the image has a later one"
            )
        elif self._new and self._new == major_version(POSTGRES, old_image_name(self._step)):
            return
        else:
            text = (
                f"service {self._name} gets another image, and PostgreSQL cannot read the files of another "
                f"major version. To see the present one, run `shoal exec {self._name} "
                f"{tools_of(POSTGRES, self._spec).version}`. If the new image has a later one"
            )
        self._verdict.warnings.append(f"{text}, add {FLAG}: see {GUIDE}")

    def _plan(self, old: str) -> None:
        if obstacle := self._obstacle():
            self._refuse(f"{FLAG} cannot move the data of service {self._name} while {obstacle}")
            return
        ((path, files),) = self._candidates()
        self._verdict.upgrades[self._name] = DatabaseUpgrade(
            volume=path.source, node_id=path.node_id, folder=files.folder, old_version=old
        )
        self._note_move()
        new = f"version {self._new}" if self._new else "the version of its new image"
        self._verdict.lines.append(
            f"The data of {self._name} ({size_text(files.size)}) moves from PostgreSQL {old} to {new} first. "
            "The database is stopped meanwhile, and its old files are kept."
        )

    def _candidates(self) -> list[tuple[DataPath, PostgresFiles]]:
        return [each for each in self._found if PostgresTrait.IN_USE in each[1].traits] or self._found

    def _obstacle(self) -> str:
        """Return a clause that says why Shoal cannot upgrade this database, with advice; or "" if it can."""
        before, unsupported = self._step.before, f". Upgrade it by its own tools: see {GUIDE}"
        specs = (self._spec, before.spec) if before else (self._spec,)
        traits = {trait for _, files in self._found for trait in files.traits}
        if why := next((text for trait, text in _BY_TRAIT.items() if trait in traits), ""):
            return why + unsupported
        if any(each.mode.replicated is None or replicas(each) > 1 for each in specs):
            return "the service may have several replicas" + unsupported
        if "bitnami" in self._image:
            return "the service uses an image of Bitnami" + unsupported
        if not self._is_answered:
            return "the node with the data does not answer. Start that node"
        if len(self._candidates()) != 1:
            return "its volumes have the files of several servers. Start the service on its old image first"
        path, files = self._candidates()[0]
        if before is None:
            image = old_image_name(self._step) or f"an image of PostgreSQL {files.version}"
            own = dict(each.partition("=")[::2] for each in self._container.env or ())
            folder = own.get(POSTGRES.folder_variable) or f"{_VOLUME}/data"
            place = folder if files.folder == "." else "its former path"
            return f"the service is not deployed. First deploy it with {image}, and the volume at {place}"
        return self._unfit_mount(self._data[path], before) or self._shortage(path, files)

    def _unfit_mount(self, data: Data, before: Service) -> str:
        had = [each for each in data_of_spec(before.id, before.spec) if each.source == data.source]
        if data.kind is DataKind.FOLDER:
            return f"the data is in a folder of the host. Move it into a volume first: see {GUIDE}"
        if data.mount is None or not had:
            return (
                f"the service does not mount volume {data.source} by name. Declare a volume with `name: "
                f"{data.source}`, mount it where the data is, and deploy that with the old image first"
            )
        options = (each.mount.volume_options for each in (data, *had) if each.mount)
        if len(had) > 1 or any(each and each.subpath for each in options):
            return f"only a part of volume {data.source} is mounted. Give the database a volume of its own"
        has_new_layout = float(self._new or 0) >= _NEW_LAYOUT and image_name(self._image) in POSTGRES.images
        default = f"{_VOLUME}/{self._new}/docker" if has_new_layout else ""
        folder = self._env.get(POSTGRES.folder_variable) or default
        if folder and not PurePosixPath(folder).is_relative_to(data.mount.target):
            return (
                f"volume {data.source} is mounted at {data.mount.target}, because the new image keeps its "
                f"data in {folder}. Mount the same volume at {_VOLUME if folder == default else folder}"
            )
        return ""

    def _shortage(self, path: DataPath, files: PostgresFiles) -> str:
        needed = files.size + min(files.size, WAL_ROOM)
        if needed <= files.free:
            return ""
        return (
            f"node {hostname(self._view, path.node_id)} has only {size_text(files.free)} free. The new files "
            f"need about {size_text(needed)} beside the old ones. Free up space there"
        )
