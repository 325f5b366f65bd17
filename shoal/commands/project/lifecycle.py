"""`shoal compose` stops, starts, restarts, scales and removes the services that are deployed."""

import dataclasses
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial

import click
from msgspec.structs import replace

from cluster.api.stacks.checkout import Checkout, Purpose
from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError
from cluster.extensions.autoscaling import scaling
from cluster.inputs.findings import listed
from cluster.inputs.specs import files_of
from cluster.objects.stacks.inputs import InputKind
from cluster.volumes.bound_folder import is_bound_folder
from shoal.cli.forms import Command, flag, options
from shoal.cli.output import eprint, print_warnings
from shoal.cli.progress import display, wait
from shoal.cli.seconds import wait_option
from shoal.cli.session import Session, empty_volumes_option, environment_option, pass_session
from shoal.client.api import scaled
from shoal.client.convergence import Convergence, combined
from shoal.client.observing import get_service, list_tasks, log_tail, nodes_by_id, observe
from shoal.client.stacks import stored
from shoal.client.stacks.state import name_of
from shoal.client.task_ends import ENDED, SlotKey, hostname, is_job, is_scheduled, replicas, slot_key
from shoal.client.typed import spec_of
from shoal.commands import here
from shoal.commands.compose_advice import compose_line
from shoal.commands.project.deployed import Deployed
from shoal.commands.project.preparing import without_tools
from shoal.commands.project.unsupported import no_dry_run, no_stop_timeout, refused
from shoal.commands.services.one_node import one_node_notes
from shoal.commands.stacks.volumes import remove_stacks, unused_volumes
from shoal.deploy.reconnecting import reconnecting
from shoal.deploy.selection import check_one_writer, replica_counts

_POLL_SECONDS = 0.2
_MAX_CRASHES = 5
"""`start` waits for so many attempts, as a deployment does."""
_services = click.argument("names", metavar="[SERVICE…]", nargs=-1)
_usual = options(environment_option, no_dry_run)
_wait_timeout = wait_option("--wait-timeout", "How long to wait until the services are ready", "10m")


@click.command(cls=Command)
@_services
@_usual
@no_stop_timeout
@pass_session
def stop(session: Session, names: tuple[str, ...]) -> None:
    """Stop services. Each service stops before its dependencies.

    Stopped services keep their settings, replica counts and volumes. Cron schedules and autoscaling do not
    start them.
    """
    deployed = Deployed.of(session)
    for group in deployed.stop_groups(deployed.chosen(names)):
        stopped = [name for name in group if _post(deployed, name, "stop") or _is_stopped(deployed, name)]
        _wait_until_ended(deployed, stopped)
        for name in stopped:
            deployed.report(name, "Stopped")


@click.command(cls=Command)
@_services
@_usual
@flag("--wait", "Wait until the services are ready, as this command always does", expose_value=False)
@_wait_timeout
@pass_session
def start(session: Session, names: tuple[str, ...], wait_timeout: float) -> None:
    """Start stopped services and those that they depend on, as they were deployed.

    Finished jobs and migrations do not run again. To rerun one, use `shoal compose restart NAME`. The
    command fails when a replica has failed five times.
    """
    deployed = Deployed.of(session)
    chosen = _existing(deployed, names) if names else without_tools(deployed, _existing(deployed, names))
    started = _start(deployed, chosen)
    _wait_until_ready(deployed, started, wait_timeout, updated=(), crashes=_Crashes(deployed, started))
    for name in names:
        if name not in started and not _has_no_replicas(deployed, name):
            deployed.report(
                name, f"is not stopped. To run it again, use `{compose_line(session, 'restart', name)}`"
            )
    _report_started(deployed, started)
    _check_replicas(deployed, names)


@click.command(cls=Command)
@_services
@_usual
@flag("--no-deps", "Don't restart the services that depend on these with `restart: true`")
@_wait_timeout
@no_stop_timeout
@pass_session
def restart(session: Session, names: tuple[str, ...], no_deps: bool, wait_timeout: float) -> None:
    """Replace the tasks of services by a rolling update, with the settings that are deployed.

    A service that runs to completion, such as a job or a database migration, runs again only if you name it.
    To apply changes in the Compose files, use `shoal deploy`.
    """
    deployed = Deployed.of(session)
    chosen = deployed.chosen(names) if names else without_tools(deployed, deployed.chosen(names))
    chosen = chosen if no_deps else deployed.with_dependents(chosen, lambda each: each.restart)
    for group in reversed(deployed.stop_groups(chosen)):
        changed = [name for name in group if _post(deployed, name, "restart", again=name in names)]
        updated = [name for name in changed if not _is_stopped(deployed, name)]
        _wait_until_ready(deployed, changed, wait_timeout, updated=updated)
        _report_started(deployed, changed)
    if with_files := _with_files(deployed, chosen):
        eprint(
            f"The restart has used the deployed files of {', '.join(with_files)}. "
            f"If you have edited one, run `{compose_line(session, 'up', '-d')}`."
        )
    _check_replicas(deployed, names)


@click.command(cls=Command)
@click.argument("targets", metavar="SERVICE=REPLICAS…", nargs=-1, required=True)
@_usual
@flag("--no-deps", "Don't start the stopped services that these depend on")
@_wait_timeout
@empty_volumes_option
@pass_session
def scale(session: Session, targets: tuple[str, ...], no_deps: bool, wait_timeout: float) -> None:
    """Set the number of replicas of services, and start those that are stopped."""
    counts, deployed = replica_counts(targets), Deployed.of(session)
    for name in _existing(deployed, list(counts)):  # all are checked before one is written
        service = deployed.services[name]
        scaled(dict(service["Spec"]), counts[name])
        project = map(spec_of, deployed.services.values())
        check_one_writer(name, spec_of(service), counts[name], safe=False, project=project)
        if is_job(service) and not is_scheduled(service):
            raise InvalidArgument(
                f"service {name} is a job, and scaling would run it again. Set `replicas: {counts[name]}` "
                f"under `services.{name}.deploy`, and deploy"
            )
    needed = [each.name for name in counts if counts[name] for each in deployed.dependencies(name)]
    started = [] if no_deps else _start(deployed, needed)
    for name, count in counts.items():
        session.client.scale_service(
            deployed.services[name]["ID"], count, allow_empty_volumes=session.allow_empty_volumes
        )
    _wait_until_ready(deployed, [*started, *counts], wait_timeout, updated=())
    _wait_until_ended(deployed, list(counts), only_surplus=True)
    _report_started(deployed, started)
    for name in counts:
        now = get_service(session.engine, deployed.services[name]["ID"])  # autoscaling may overrule
        deployed.report(name, f"Scaled to {replicas(now)}")
        for note in one_node_notes(session.engine, [dict(now["Spec"])]):
            eprint(note)


@click.command(cls=Command)
@_services
@_usual
@flag("-v --volumes", "Also delete the stack's own volumes, except those of bound project folders")
@flag("-y --yes", "Don't ask before deleting volumes")
@flag(
    "--remove-orphans",
    "No effect: services that are no longer in the files are always removed",
    expose_value=False,
)
@refused("--rmi", "the nodes remove unused images by themselves")
@no_stop_timeout
@pass_session
def down(session: Session, names: tuple[str, ...], volumes: bool, yes: bool) -> None:
    """Remove the project's stack, or these services and the services that depend on them.

    The command keeps the volumes, and lists them. It also keeps the deployed secrets, configs and variables
    if they are not all in Git, because the cluster may have the only copy. It does not keep these files and
    variables for a preview environment, such as that of a pull request.
    """
    if names and volumes:
        raise InvalidArgument(
            "--volumes is for the whole project: remove these services with "
            f"`{compose_line(session, 'down', *names)}`, and then each volume with `shoal volume rm NAME`"
        )
    deployed = Deployed.of(session)
    stack = deployed.namespace.name
    if names:
        chosen = deployed.with_dependents(deployed.chosen(names), lambda each: True)
        for group in deployed.stop_groups(chosen):
            for name in group:
                session.client.remove_service(deployed.services[name]["ID"])
            _wait_until_ended(deployed, group)
            for name in group:
                deployed.report(name, "Removed")
        eprint("Their volumes stay: `shoal volume ls` lists them.")
        return
    environment = here.environment(session)
    is_preview = bool(environment and environment.shared)
    if volumes and not (is_preview or session.project.name):
        here.check_owner(
            session, stack, Purpose.DELETE_DATA, partial(_with_undeclared_volumes, session, stack)
        )
    record = stored.inspect(session.engine, stack)
    untracked = listed(record.untracked_inputs)
    # Closed previews would pile up their secrets, as no two have the same name.
    keep_inputs = bool(untracked) and not (volumes or is_preview)
    if untracked and not keep_inputs:
        print_warnings(f"the cluster will not keep {untracked} (not in Git) for a later deployment")
    unrecorded = [] if record.inputs else _secrets_and_configs(session, deployed)
    try:
        remove_stacks(
            session,
            [stack],
            volumes=volumes,
            yes=yes,
            wait=True,
            variables=volumes and is_preview,
            keep_inputs=keep_inputs,
            keep_folders=not is_preview,
        )
    except NotFound:
        if deployed.services:
            raise
        print_warnings(f"stack {stack} has nothing to remove")
    if unrecorded:
        print_warnings(
            f"stack {stack} had no record of where its secrets and configs came from, so these were "
            f"deleted: {', '.join(unrecorded)}. The next `up` needs the files or variables that they came "
            "from"
        )
    if keep_inputs:
        eprint(
            f"The cluster keeps its copy of {untracked} for the next `up`, with the stack's secrets and "
            "configs. To delete all of these and the volumes, run "
            f"`{compose_line(session, 'down', '--volumes')}`"
        )


def _with_files(deployed: Deployed, names: Sequence[str]) -> list[str]:
    """Return the services that have files, in the cluster or only in the project's bound folders so far."""
    specs = {name: spec_of(deployed.services[name]) for name in names}
    found = {name for name, spec in specs.items() if files_of(spec)}
    mounts = (mount for name in specs.keys() - found for mount in specs[name].task_template.mounts)
    if any(is_bound_folder(mount.source) for mount in mounts):
        with suppress(ShoalError):  # a restart needs no Compose file
            for name, inputs in here.load(deployed.session).inputs.services.items():
                if any(each.kind is InputKind.BIND and each.feeds for each in inputs):
                    found.add(name)
    return [name for name in names if name in found]


def _secrets_and_configs(session: Session, deployed: Deployed) -> list[str]:
    return [
        f"{kind} {name}"
        for kind in ("secret", "config")
        for name in sorted(map(name_of, session.engine.get(f"/{kind}s", filters=deployed.namespace.filter)))
    ]


def _with_undeclared_volumes(session: Session, stack: str, checkout: Checkout) -> Checkout:
    """Report the volumes that no service uses and no file has. A drain's copy counts as its original."""
    if not (unused := unused_volumes(session, stack)):
        return checkout
    project = here.load(session)
    own = (*project.volume_prefixes, *(f"{stack}_{key}." for key in project.service_keys))
    undeclared = (each for each in unused if not f"{each.set_aside_from or each.name}/".startswith(own))
    return replace(checkout, undeclared_volumes=tuple(map(str, undeclared)))


def _post(deployed: Deployed, name: str, verb: str, **query: object) -> bool:
    """Ask the managers to stop, start or restart a service, and return whether that has changed it."""
    path = f"/shoal/services/{deployed.services[name]['ID']}/{verb}"
    return bool(deployed.session.engine.request("POST", path, query=query)["Changed"])


def _is_stopped(deployed: Deployed, name: str) -> bool:
    return deployed.services[name].get("Stopped", False)


def _has_no_replicas(deployed: Deployed, name: str) -> bool:
    """Return whether a service is scaled to 0, and neither a request nor a schedule changes that."""
    service = deployed.services[name]
    return replicas(service) == 0 and not is_job(service) and scaling(spec_of(service)) is None


def _report_started(deployed: Deployed, names: Sequence[str]) -> None:
    for name in names:
        deployed.report(name, "has 0 replicas" if _has_no_replicas(deployed, name) else "Started")


def _check_replicas(deployed: Deployed, names: Sequence[str]) -> None:
    """Raise Conflict if a service that the user has named has nothing to run."""
    for name in names:
        if name in deployed.services and _has_no_replicas(deployed, name):
            line = compose_line(deployed.session, "scale", f"{name}=1")
            raise Conflict(f"service {name} has 0 replicas, so nothing runs: `{line}` starts it")


def _existing(deployed: Deployed, names: Sequence[str]) -> list[str]:
    """Return the named services, or all. Raises NotFound unless they are deployed."""
    chosen = deployed.chosen(names)
    absent = [name for name in names if name not in chosen]
    if absent or not chosen:
        subject = f"service {absent[0]}" if absent else f"stack {deployed.namespace.name}"
        line = compose_line(deployed.session, "up", "-d")
        raise NotFound(f"{subject} is not deployed: `{line}` deploys it")
    return chosen


def _start(deployed: Deployed, names: Collection[str]) -> list[str]:
    """Start services with their dependencies, and return those that did not run. The managers keep the
    order."""
    groups = reversed(deployed.stop_groups(deployed.with_dependencies(names)))
    return [name for group in groups for name in group if _post(deployed, name, "start")]


class _Crashes:
    """Counts the failed tasks of each replica of these services, which the task history may forget."""

    def __init__(self, deployed: Deployed, names: Collection[str]) -> None:
        self._deployed = deployed
        self._names = {
            deployed.services[name]["ID"]: name for name in names if not is_job(deployed.services[name])
        }
        self._failed: dict[tuple[str, SlotKey], set[str]] = {}

    def check(self, past: Collection[str]) -> str:
        """Print the log of a service's first failure. Return why the wait should end, or ""."""
        session = self._deployed.session
        for task in list_tasks(session.engine, {"service": list(self._names)}):
            if task["ID"] in past or task["Status"]["State"] != "failed":
                continue
            name = self._names[task["ServiceID"]]
            if not any(each == name for each, _ in self._failed):
                with suppress(ShoalError):  # the progress shows the failure anyway
                    for line in log_tail(session.engine, task):
                        eprint(f"{name} | {line}")
            failed = self._failed.setdefault((name, slot_key(self._deployed.services[name], task)), set())
            failed.add(task["ID"])
            if len(failed) >= _MAX_CRASHES:
                return (
                    f"service {name} has failed {len(failed)} times, and the cluster keeps restarting it. "
                    f"`{compose_line(session, 'logs', name)}` shows why"
                )
        return ""


def _wait_until_ready(
    deployed: Deployed,
    names: Sequence[str],
    timeout: float,
    *,
    updated: Collection[str],
    crashes: _Crashes | None = None,
) -> None:
    """Raise ShoalError if a service does not get ready.

    Only of the `updated` is a rollback a failure, and a job's end waited for.
    """
    names = [name for name in names if name in updated or not is_job(deployed.services[name])]
    if not names:
        return
    engine, services = deployed.session.engine, deployed.services
    tasks = reconnecting(lambda: list_tasks(engine, deployed.namespace.filter), eprint)
    past = {task["ID"] for task in tasks if task["Status"]["State"] in ENDED}

    def look() -> Convergence:
        state = combined(
            {e: observe(engine, services[e]["ID"], rollback=e not in updated, past=past) for e in names}
        )
        crashed = crashes.check(past) if crashes else ""
        return dataclasses.replace(state, stuck=state.stuck or crashed)

    wait(look, display(), timeout=timeout, last="")


def _wait_until_ended(deployed: Deployed, names: Sequence[str], *, only_surplus: bool = False) -> None:
    """Wait for the end of the services' tasks, or of those that are no longer wanted."""
    engine, ids = deployed.session.engine, {deployed.services[name]["ID"] for name in names}
    while ids:
        tasks = reconnecting(lambda: list_tasks(engine, deployed.namespace.filter), eprint)
        left = [task for task in tasks if task["ServiceID"] in ids and task["Status"]["State"] not in ENDED]
        left = [task for task in left if not only_surplus or task["DesiredState"] == "remove"]
        nodes = reconnecting(lambda: nodes_by_id(engine), eprint) if left else {}
        down = {id for id, node in nodes.items() if node["Status"]["State"] == "down"}
        if all(task.get("NodeID") in down for task in left):
            for host in sorted({hostname(nodes[task["NodeID"]]) for task in left}):
                print_warnings(f"node {host} is down: its tasks may keep running until it reconnects")
            return
        time.sleep(_POLL_SECONDS)  # the tasks have their grace period
