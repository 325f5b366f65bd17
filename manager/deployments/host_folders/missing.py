"""Decides for each missing host path whether to create a folder, drop the mount, or only warn. Pure."""

import shlex
from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.deployments import WantedService, WantedStack
from cluster.extensions.autoscaling import replicas
from cluster.inputs.specs import with_container
from cluster.objects import Node, Service
from cluster.protocol.diagnosis import NodeReport
from cluster.spec import Mount, ServiceSpec
from cluster.volumes.host_folders import (
    DOCKER_ROOT,
    binds_of,
    is_optional,
    is_provided_by_system,
    looks_like_file,
    normal_path,
    paths_of,
)
from manager.constraint.enforcer import unfit
from manager.data.location import holds, location_of
from manager.data.new_folders import has_run
from manager.data.remedies import abandoning
from manager.deployments.host_folders.nodes import NewFolders, Survey, choose_nodes
from manager.deployments.releases import services_of
from manager.planning.comparison import listed, printable
from manager.store import View


class Question(NamedTuple):
    """The host paths and images that each node is asked to look for."""

    paths: tuple[str, ...]
    images: tuple[str, ...]


class FolderPlan(NamedTuple):
    """The decisions about a deployment's host paths.

    `wanted` is the requested stack without the optional mounts that are dropped. `new_folders` has the
    folders to create, by service name.
    """

    wanted: WantedStack
    new_folders: dict[str, NewFolders]
    warnings: list[str]
    settled: frozenset[str]
    """The host paths that need no further check, because all reporting nodes have them or none does.

    If no node has a path, this plan already creates the path, drops its mount or warns about it.
    """


def question(before: View, after: View, stack: str, wanted: WantedStack) -> Question | None:
    """Return the host paths and images that the nodes must look for before `plan_folders` is called.

    Return None if every host path of every wanted service is known to exist, because a running task of that
    service mounts it. `before` and `after` are the cluster's state without and with the planned deployment.
    """
    if not any(_unconfirmed_binds(before, each) for each in wanted.services):
        return None
    templates = [each.spec.task_template for each in services_of(after, stack)]
    paths = {path for each in templates for path in paths_of(each)}
    return Question(tuple(sorted(paths)), tuple(sorted({each.image for each in templates})))


def plan_folders(
    before: View, after: View, stack: str, wanted: WantedStack, reports: Mapping[str, NodeReport]
) -> FolderPlan:
    """Decide which missing host paths to create on which nodes, which mounts to drop, and what to warn about.

    `before` and `after` are the cluster's state without and with the planned deployment. `reports` has the
    nodes' answers, by node id.
    """
    nodes = {id: node for id in reports if reports[id].host_paths and (node := after.get(Node, id))}
    survey = Survey(nodes, reports)
    judge = _PathJudge(before, stack, survey)
    services: list[WantedService] = []
    warnings: list[str] = []
    needs: dict[str, set[str]] = {}
    for each in wanted.services:
        name, unproven = each.spec.name, _unconfirmed_binds(before, each)
        left_out = {path for path in unproven if judge.is_left_out(each.spec, path)}
        services.append(_without_binds(each, left_out))
        warnings += (
            f"service {name} runs without its bind of {path}, because its node may not have that path"
            for path in sorted(left_out)
        )
        for path in sorted(unproven.keys() - left_out):
            having, always_creates = survey.having(path), _always_creates(unproven[path])
            if having or always_creates:
                # The first task goes straight to a node with the path, and takes its group along. Several
                # replicas may each have a folder on a node of their own, so the scheduler places those.
                if len(having) < len(nodes) and replicas(each.spec) <= 1 and not judge.earlier_data(path):
                    needs.setdefault(name, set()).update(() if having else (path,))
                warnings += () if always_creates else judge.out_of_reach(each.spec, path)
            elif obstacle := judge.obstacle(each.spec, path):
                warnings.append(f"service {name} binds {path}, which is not created: {obstacle}")
            else:
                needs.setdefault(name, set()).add(path)
    new_folders = choose_nodes(before, after, stack, needs, survey)
    warnings += (
        f"service {name} binds {listed(sorted(paths))}, which is not created: no available node meets the "
        "constraints and has the other data of all services that need to run with that folder. Create the "
        "folder on the service's node"
        for name, paths in needs.items()
        if paths and name not in new_folders
    )
    asked = {path for each in wanted.services for path in _unconfirmed_binds(before, each)}
    settled = frozenset(path for path in asked if nodes and len(survey.having(path)) in (0, len(nodes)))
    return FolderPlan(
        replace(wanted, services=services), new_folders, list(map(printable, warnings)), settled
    )


def _unconfirmed_binds(view: View, wanted: WantedService) -> dict[str, Mount]:
    """Return the service's bind mounts whose host paths may be missing, by path.

    A path that one of the service's running tasks mounts is known to exist, and is left out.
    """
    if not wanted.host_paths:
        return {}
    old = view.by_name(Service, wanted.spec.name)
    running = (task for task in view.tasks_of_service(old.id) if task.running) if old else ()
    paths = set(map(normal_path, wanted.host_paths)).difference(*(paths_of(task.spec) for task in running))
    return {path: mount for path, mount in binds_of(wanted.spec.task_template) if path in paths}


def _always_creates(mount: Mount) -> bool:
    return mount.bind_options is not None and mount.bind_options.create_mountpoint


def _without_binds(wanted: WantedService, paths: set[str]) -> WantedService:
    """Return the wanted service without its bind mounts of these host paths."""

    def reduced(spec: ServiceSpec) -> ServiceSpec:
        dropped = [mount for path, mount in binds_of(spec.task_template) if path in paths]
        kept = [mount for mount in spec.task_template.mounts if mount not in dropped]
        return with_container(spec, mounts=kept or None)

    if not paths:
        return wanted
    return replace(wanted, spec=reduced(wanted.spec), written=wanted.written and reduced(wanted.written))


class _PathJudge:
    """Decides whether a missing host path may be created, and whether its mount is dropped.

    The evidence is the nodes' reports and the stack's history.
    """

    def __init__(self, before: View, stack: str, survey: Survey) -> None:
        self._view, self._survey = before, survey
        self._used = {
            path: task.service_name
            for service in services_of(before, stack)
            for task in filter(has_run, before.tasks_of_service(service.id))
            for path in paths_of(task.spec)
        }
        self._restored = {
            path
            for release in before.deployments_of(stack)
            for step in (before.steps_of(release.id) if release.policy.is_restore else ())
            for path in (paths_of(step.service.task_template) if step.service else ())
        }

    def is_left_out(self, spec: ServiceSpec, path: str) -> bool:
        """Return whether to drop the service's bind mount of the host path `path`.

        Only the mount of an optional path, one that the service can run without, is ever dropped. It is
        dropped if the path is missing on all nodes that may run the service. For a service that already runs
        without the mount, one such node without the path is enough, as the service's data may be there.
        """
        mounts = (mount for each, mount in binds_of(spec.task_template) if each == path)
        if not is_optional(path) or any(map(_always_creates, mounts)):
            return False
        fitting = {id for id, node in self._survey.nodes.items() if not unfit(spec.task_template, node)}
        lacking, old = fitting - self._survey.having(path), self._view.by_name(Service, spec.name)
        runs_without = old is not None and path not in paths_of(old.spec.task_template)
        return bool(lacking) and (runs_without or lacking == fitting)

    def out_of_reach(self, spec: ServiceSpec, path: str) -> Iterator[str]:
        """Yield a warning if the path exists only on nodes that the service's constraints exclude."""
        having = [self._survey.nodes[id] for id in self._survey.having(path)]
        if all(unfit(spec.task_template, node) for node in having) and not self._silent_nodes(spec):
            yield (
                f"service {spec.name} binds {path}, which is not created: the path exists on "
                f"{_names(having)}, which the service's constraints exclude. Change the constraints, or run "
                f"`{_mkdir(path)}` on the service's node"
            )

    def obstacle(self, spec: ServiceSpec, path: str) -> str:
        """Return why a missing path must not be created, with advice; or "" if it may be created."""
        if silent := self._silent_nodes(spec):
            return (
                f"Shoal cannot check whether the path exists on {_names(silent)}, because a node that is "
                f"down does not answer. If the path is missing, run `{_mkdir(path)}` on the service's node"
            )
        if PurePosixPath(path).is_relative_to(DOCKER_ROOT):
            return f"nodes have this path only with the setting `docker-root`: set that to {DOCKER_ROOT}"
        if is_provided_by_system(path):
            return "no node has this path, and an empty folder can't replace a socket, device or system path"
        if earlier := self.earlier_data(path):
            return (
                f"{earlier}. If the data is on a disk that is not mounted, mount the disk. To start without "
                f"the data, run `{_mkdir(path)}` on the service's node{self._abandon_advice(path)}"
            )
        if looks_like_file(path):
            return (
                "no node has this path, and its name is that of a file. Create the file on the service's "
                f"node, or run `{_mkdir(path)}` there if it is a folder"
            )
        return ""

    def earlier_data(self, path: str) -> str:
        """Return a clause that says why a missing path has probably held data, or "" if there is no sign.

        An example is "service web has run with that folder". The data may be on a disk that is not mounted.
        """
        for id, node in self._survey.nodes.items():
            if lost := self._survey.report(id, path).lost:
                return f"node {node.display_name} has had {lost}, which is missing now"
        if any(claim.used or claim.abandoned for claim in self._view.claims_on(path)):
            return "a service has had data there"
        if path in self._used:
            return f"service {self._used[path]} has run with that folder"
        return "the stack was restored from a backup, which lacks that folder" * (path in self._restored)

    def _abandon_advice(self, path: str) -> str:
        """Return ", and then `COMMAND`", where COMMAND makes Shoal stop waiting for the data once at `path`.

        The text follows the advice to create the missing folder. Creating it is not enough while a
        `DataClaim` records that a node has data at `path`, because Shoal does not start a task on an empty
        folder in place of its data. Return "" if there is no such record.
        """
        claims = (each for each in self._view.claims_on(path) if holds(self._view, each))
        commands = {abandoning(self._view, [location_of(self._view, each)]) for each in claims}
        return "".join(f", and then `{each}`" for each in sorted(commands))

    def _silent_nodes(self, spec: ServiceSpec) -> list[Node]:
        """Return the nodes that could run the service, but have not reported their host paths."""
        others = (node for node in self._view.all(Node) if node.id not in self._survey.nodes)
        return [node for node in others if not unfit(spec.task_template, node)]


def _names(nodes: list[Node]) -> str:
    return listed(sorted(node.display_name for node in nodes))


def _mkdir(path: str) -> str:
    return f"mkdir -p {shlex.quote(path)}"
