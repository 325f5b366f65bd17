"""The commands of `shoal service` create, change, list and remove services."""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

import click

from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument, ShoalError
from cluster.spec import ContainerSpec, ServiceSpec
from cluster.values import env_file
from cluster.values.quantities import whole
from shoal.cli.formats import inspect_option, pretty_option
from shoal.cli.forms import Group
from shoal.cli.inspecting import show_objects
from shoal.cli.output import eprint, print_line
from shoal.cli.progress import wait_for_service
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, empty_volumes_option, environment_option, pass_session
from shoal.client.answers import SpecJson
from shoal.client.api import scaled, write_service
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Json
from shoal.client.objects import Service
from shoal.client.pinning import is_denied, manifest_of, pinned, whole_name
from shoal.client.typed import changed, typed
from shoal.commands.listing import lists
from shoal.commands.logs import service_log_options, stream_service_logs
from shoal.commands.service_names import named_service, only_as_typed, resolved, service_name, warn_of_other
from shoal.commands.services import service_spec
from shoal.commands.services.explain import service_explain
from shoal.commands.services.one_node import one_node_notes
from shoal.commands.services.references import configs, credential, network_id, networks, secrets
from shoal.commands.services.service_changes import updated
from shoal.commands.services.service_options import create_options, update_options, wait_options
from shoal.commands.services.stats import service_stats
from shoal.stack.planning import show

_WITH_ROLLBACK = ("rollback", "detach", "quiet")


@click.group(cls=Group)
def service() -> None:
    """Manage services: containers that the cluster keeps running."""


service.add_command(service_explain)
service.add_command(service_stats)


@service.command(context_settings={"allow_interspersed_args": False})
@click.argument("image")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@create_options
@empty_volumes_option
@pass_session
def create(session: Session, /, image: str, arguments: tuple[str, ...], **flags: Any) -> None:
    """Create a service that runs IMAGE [ARGUMENTS…]."""
    files = [env_file.read(Path(file), os.environ) for file in flags["env_file"]]
    variables = [f"{name}={value}" for file in files for name, value in file.items()]
    for name, find in (("network", networks), ("secret", secrets), ("config", configs)):
        flags[name] = find(session.engine, flags[name])
    if flags["credential_spec"] is not None:
        flags["credential_spec"], further = credential(session.engine, flags["credential_spec"])
        flags["config"] += further
    spec = service_spec.created(whole_name(image), arguments, flags, variables, os.environ)
    spec = _pinned(session, spec, flags)
    if session.planning:
        show(session, {"Services": [spec_json(spec)]})
        return
    service_id = session.client.create_service(spec_json(spec), **_write_options(session, flags))
    print_line(service_id)
    _wait(session, service_id, flags["detach"], flags["quiet"])


def _write_options(session: Session, flags: Mapping[str, Any]) -> dict[str, bool]:
    """The image is pinned already, so that a plan shows it."""
    login, empty = flags["with_registry_auth"], session.allow_empty_volumes
    return {"resolve_image": False, "registry_auth": login, "allow_empty_volumes": empty}


def _pinned(session: Session, spec: ServiceSpec, flags: Mapping[str, Any]) -> ServiceSpec:
    if flags["no_resolve_image"]:
        return spec
    image = (spec.task_template.container_spec or ContainerSpec()).image
    auth = Credentials.usual().header(image) if flags["with_registry_auth"] else ""
    return changed(spec, task_template=pinned(session.engine, spec.task_template, auth))


def _wait(session: Session, service_id: str, detach: bool, quiet: bool, *, rollback: bool = False) -> None:
    if not detach:
        wait_for_service(session.engine, service_id, quiet=quiet, rollback=rollback)


@service.command()
@click.argument("name", metavar="SERVICE")
@update_options
@empty_volumes_option
@pass_session
def update(session: Session, /, name: str, **flags: Any) -> None:
    """Update SERVICE."""
    if flags["rollback"]:
        others = [name for name in flags if name not in _WITH_ROLLBACK and _given(flags[name])]
        if others:
            given = ", ".join(f"--{other.replace('_', '-')}" for other in others)
            raise InvalidArgument(f"--rollback does not go with {given}")
        roll_back(session, name, flags["detach"], flags["quiet"])
        return
    current = Service(named_service(session, name))
    engine = session.engine
    flags["network_rm"] = {*flags["network_rm"], *(network_id(engine, one) for one in flags["network_rm"])}
    for what, find in (("network_add", networks), ("secret_add", secrets), ("config_add", configs)):
        flags[what] = find(engine, flags[what])
    if flags["credential_spec"] is not None:
        flags["credential_spec"], further = credential(engine, flags["credential_spec"])
        flags["config_add"] += further
    if flags["image"]:
        flags["image"] = whole_name(flags["image"])

    def change(stored: Json) -> Json:
        spec = updated(typed(stored, ServiceSpec), flags, os.environ)
        return dict(spec_json(_pinned(session, spec, flags) if flags["image"] else spec))

    if session.planning:
        show(session, {"Services": [cast(SpecJson, change(current.json["Spec"]))]})
        return
    session.client.update_service(current, change, **_write_options(session, flags))
    print_line(name)
    _wait(session, current.id, flags["detach"], flags["quiet"])


def _given(value: object) -> bool:
    return value is not None and value is not False and value != ()


def post(session: Session, current: Json, spec: Json, auth: str = "", **query: object) -> None:
    """Change a service that was read before."""
    query |= {"version": current["Version"]["Index"]}
    write_service(
        session.engine, f"/services/{current['ID']}/update", spec, auth, session.allow_empty_volumes, query
    )


def roll_back(session: Session, name: str, detach: bool, quiet: bool) -> None:
    """Return a service to its previous spec, and wait for that unless `detach` is set."""
    current = named_service(session, name)
    if not current.get("PreviousSpec"):
        if (current.get("UpdateStatus") or {}).get("State", "").startswith("rollback"):
            raise InvalidArgument(
                f"service {name} was rolled back already, and the revision that it left is not kept as the "
                f"previous one: `shoal history {name}` lists its revisions"
            )
        raise InvalidArgument(f"service {name} has no previous revision: there is nothing to roll back to")
    if session.planning:
        show(session, {"Services": [current["PreviousSpec"]]})
        return
    post(session, current, current["Spec"], rollback="previous")
    print_line(name)
    _wait(session, current["ID"], detach, quiet, rollback=True)


@service.command()
@click.argument("name", metavar="SERVICE")
@wait_options
@empty_volumes_option
@pass_session
def rollback(session: Session, name: str, detach: bool, quiet: bool) -> None:
    """Return SERVICE to its specification before the last update."""
    roll_back(session, name, detach, quiet)


@service.command(name="forget-auth")
@click.argument("names", metavar="SERVICE…", nargs=-1, required=True)
@pass_session
def forget_auth(session: Session, names: tuple[str, ...]) -> None:
    """Remove all registry logins of SERVICE, with their fallbacks.

    Running tasks are not affected. New tasks pull their image without a login.
    """
    for name in names:
        session.engine.request("DELETE", f"/shoal/services/{named_service(session, name)['ID']}/logins")
        print_line(name)


@service.command(name="refresh-auth")
@click.argument("names", metavar="SERVICE…", nargs=-1, required=True)
@pass_session
def refresh_auth(session: Session, names: tuple[str, ...]) -> None:
    """Update the registry login that SERVICE pulls its image with.

    Running tasks are not affected. New tasks use the new login if the registry accepts it.
    """
    refused = []
    for name in names:
        current = Service(named_service(session, name))
        if not (login := Credentials.usual().header(current.image)):
            raise InvalidArgument(
                f"no credential for the registry of {current.image}: log in with `docker login`"
            )
        session.client.update_service(current, lambda spec: spec, registry_auth=True)
        if _is_refused(session, current.image, login):
            refused.append(name)
        else:
            print_line(name)
    if refused:
        raise ShoalError(
            f"the registry refuses your login for {', '.join(refused)}: log in with `docker login`, and run "
            "this command again"
        )


def _is_refused(session: Session, image: str, login: str) -> bool:
    try:
        manifest_of(session.engine, image, login)
    except EngineError as error:
        return is_denied(error)
    return False


@service.command()
@click.argument("targets", metavar="SERVICE=REPLICAS…", nargs=-1, required=True)
@wait_options
@empty_volumes_option
@pass_session
def scale(session: Session, targets: tuple[str, ...], detach: bool, quiet: bool) -> None:
    """Change the number of tasks of services."""
    wanted = []
    for target in targets:
        name, _, text = target.partition("=")
        count = whole(text)
        if not name or count is None:
            raise InvalidArgument(f"{target!r}: write SERVICE=REPLICAS, for example web=5")
        wanted.append((name, count))
    changes = [(name, Service(named_service(session, name)), replicas) for name, replicas in wanted]
    specs = [
        scaled(current.json["Spec"], replicas) for _, current, replicas in changes
    ]  # refuses before a write
    if session.planning:
        show(session, {"Services": cast(list[SpecJson], specs)})
        return
    for name, current, replicas in changes:
        session.client.scale_service(current, replicas, allow_empty_volumes=session.allow_empty_volumes)
        print_line(f"{name} scaled to {replicas}")
    for note in one_node_notes(session.engine, specs):
        eprint(note)
    for _, current, _ in changes:
        _wait(session, current.id, detach, quiet)


service.add_command(lists.list_services)


@service.command()
@click.argument("names", metavar="SERVICE…", nargs=-1, required=True)
@inspect_option
@pretty_option
@pass_session
def inspect(session: Session, names: tuple[str, ...], form: str, pretty: bool) -> None:
    """Show details of services, as JSON."""

    def look_up(name: str) -> Json:
        return dict(session.engine.get(f"/services/{name}", insertDefaults=True))

    services = [resolved(session, name, look_up, service_name) for name in names]
    show_objects(form, services, ServiceSpec, pretty=pretty)


@service.command()
@click.argument("names", metavar="SERVICE…", nargs=-1, required=True)
@pass_session
def rm(session: Session, names: tuple[str, ...]) -> None:
    """Remove services and stop their tasks."""
    if session.planning:
        show(session, {"Remove": list(names)})
        return

    def remove(name: str) -> None:
        if "_" not in name:
            with suppress(ShoalError):
                warn_of_other(session, name, service_name(session.service(name)))
        only_as_typed(session, name, "service rm {}", session.client.remove_service)

    remove_each(names, remove)


service.add_command(lists.list_service_tasks)


@service.command()
@click.argument("name", metavar="SERVICE|TASK")
@service_log_options
@environment_option
@pass_session
def logs(session: Session, /, name: str, **options: Any) -> None:
    """Show the output of a service's tasks, or of one task."""
    stream_service_logs(session, name, options)
