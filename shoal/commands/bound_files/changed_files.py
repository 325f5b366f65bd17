"""Before a deployment, find what tasks have changed in the bound files that it would replace.

A conflict in a bound folder (see `written_files`) stops the deployment. A change to a single bound file,
which was never meant to last, gets a warning. Whenever the deployment goes on, the node sets aside what it
replaces in a folder.
"""

import os
from collections.abc import Collection, Iterator
from contextlib import nullcontext, suppress
from pathlib import PurePosixPath
from urllib.parse import unquote

from cluster.api.deployments import Preview
from cluster.errors import Conflict, ShoalError
from cluster.extensions.storage.writable_configs import PRIVATE, SEED, is_bound_file
from cluster.inputs.specs import files_of, object_of
from cluster.spec import ServiceSpec
from cluster.spec.payload import payload_bytes
from cluster.volumes.bound_folder import ASIDE
from shoal.cli.session import Session
from shoal.client.answers import ServiceJson
from shoal.client.observing import list_services
from shoal.client.stacks.state import name_of
from shoal.client.typed import spec_of
from shoal.commands.bound_files.merging import deployed_content, has_marks
from shoal.commands.bound_files.reading import Bind, binds_of, download, list_volume
from shoal.commands.bound_files.written_files import local_digest, would_revert
from shoal.commands.compose_advice import compose_line
from shoal.commands.tasks.idle_task import has_running_task, idle_task
from shoal.compose.project.loading import Project
from shoal.compose.stack import Stack

REPLACE_FILES = "--replace-files"


def changed_files(
    session: Session, project: Project, stack: Stack, preview: Preview, *, replace_files: bool = False
) -> Iterator[str | Conflict]:
    """Yield warnings and refusals. With `replace_files`, a conflict is only a warning."""
    changed = {f"{step.kind}:{step.name}" for step in preview.steps if step.action != "keep"}
    updated = [each for each in stack.services if f"service:{each.spec.name}" in changed]
    if not any(each.name in project.inputs.services for each in updated):
        return
    yield from _unresolved(stack, changed)
    deployed = {name_of(each): each for each in list_services(session.engine, stack.namespace.filter)}
    replaced = {f"{step.kind}:{step.name}" for step in preview.steps if step.action not in ("keep", "create")}
    for each in (each for each in updated if each.spec.name not in deployed):
        if paths := [str(path) for path in _new_files(each.spec, replaced) if _is_seeded(each.spec, path)]:
            create = compose_line(session, "create", each.name)
            merge = compose_line(session, "fetch", "--merge", each.name)
            yield (
                f"service {each.name} is not deployed, so Shoal cannot see whether it has changed "
                f"{', '.join(paths)} too. If it has, its version is renamed to NAME{ASIDE}. To keep both, "
                f"first run `{create}` and `{merge}`"
            )
    told: set[str] = set()
    for each in (each for each in updated if each.spec.name in deployed):
        key, service = each.name, deployed[each.spec.name]
        yield from _single_files(session, key, service)
        try:
            binds = binds_of(project, key, dict(service))
            conflicts = dict.fromkeys(_conflicts(session, service, binds, _new_files(each.spec, changed)))
        except (ShoalError, OSError) as error:
            yield (
                f"the changed files of {key} could not be compared with its volumes ({error}). If {key} has "
                f"changed them too, its versions are renamed to NAME{ASIDE}"
            )
            continue
        if not (paths := [path for path in conflicts if path not in told]):
            continue
        told.update(paths)
        both = f"both the project and service {key} have changed {', '.join(paths)}"
        line = compose_line(session, "fetch", "--merge", key, *paths)
        if replace_files:
            yield f"{both}: the service's version is renamed to NAME{ASIDE}"
        else:
            yield Conflict(
                f"{both}, and deploying would undo the service's changes. To keep both, run `{line}`"
            ).unless(REPLACE_FILES)


def _unresolved(stack: Stack, changed: Collection[str]) -> Iterator[Conflict]:
    """Refuse a file that still has the marks which `fetch --merge` has put around a conflict."""
    for kind, payloads in (("config", stack.configs), ("secret", stack.secrets)):
        for spec in filter(None, (each.spec for each in payloads)):
            if (
                f"{kind}:{spec.name}" in changed
                and is_bound_file(spec.name)
                and has_marks(payload_bytes(spec.data))
            ):
                yield Conflict(
                    f"the file of {kind} {spec.name} has conflicts from `fetch --merge`: edit the lines "
                    "between <<<<<<< and >>>>>>>, and remove those marks"
                )


def _is_seeded(spec: ServiceSpec, path: PurePosixPath) -> bool:
    return str(path) in (SEED.get(spec.labels) or ())


def _new_files(spec: ServiceSpec, changed: Collection[str]) -> list[PurePosixPath]:
    """Return the targets of the bound files that the plan creates or changes."""
    objects = {target: object_of(reference) for target, reference in files_of(spec).items()}
    return [
        PurePosixPath(target) for target, name in objects.items() if name in changed and is_bound_file(name)
    ]


def _conflicts(
    session: Session, service: ServiceJson, binds: list[Bind], targets: Collection[PurePosixPath]
) -> Iterator[str]:
    """Yield the project's paths of those targets that are in conflict. Raises ShoalError, OSError."""
    binds = [bind for bind in binds if any(each.is_relative_to(bind.target) for each in targets)]
    if not binds:
        return
    # Beside a service that keeps crashing, a one-off would hold up the deployment that repairs it.
    engine, is_stopped = session.engine, service.get("Stopped")
    with idle_task(engine, dict(service), 1) if is_stopped else nullcontext(service["Spec"]["Name"]) as task:
        for bind in binds:
            for entry in list_volume(engine, task, bind):
                path = PurePosixPath(unquote(entry.path, errors="surrogateescape"))
                local = local_digest(bind.folder, path) if bind.target / path in targets else None
                if local and would_revert(entry, local):
                    yield os.path.relpath(bind.folder / path)


def _single_files(session: Session, key: str, service: ServiceJson) -> Iterator[str]:
    """Yield a warning for each single bound file that a running task has changed."""
    engine, spec = session.engine, spec_of(service)
    paths = PRIVATE.get(spec.labels) or ()
    for path in paths if paths and has_running_task(engine, dict(service)) else ():
        with suppress(ShoalError):  # the plan has a note about such files anyway
            if download(engine, spec.name, path)[1] != deployed_content(engine, service, path):
                line = compose_line(session, "cp", f"{key}:{path}", "FILE")
                yield (
                    f"service {key} has changed {path}. Those changes are lost if this deployment changes "
                    f"the file or makes a fresh container: first save them with `{line}`. To make such "
                    "changes last, bind the file's folder instead"
                )
