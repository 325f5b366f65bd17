"""A release that changes a database's password says how to set it in the data. It never shows it. Pure."""

import shlex
from collections.abc import Iterator, Sequence

from cluster.databases.recognition import tools_of
from cluster.databases.table import MARIADB_TOOLS, POSTGRES, RABBITMQ, Engine
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.volumes.task_data import data_of_spec
from manager.data.upgrades import data_of_step
from manager.deployments.judging.earlier_images import earlier_services
from manager.deployments.passwords.servers import data_path, server_at
from manager.deployments.passwords.variables import container_of, variables_of
from manager.profile.data import written_data
from manager.profile.service import profile
from manager.store import View


def password_warnings(
    before: View, after: View, release: Deployment, steps: Sequence[DeploymentStep]
) -> list[str]:
    """Warn of each database whose password variable a plan changes. `after` has the plan's writes."""
    return [
        f"{change}, so clients may be locked out. Unless the database already has the new password, {how}"
        for change, how in _changes(before, after, release, steps)
    ]


def password_causes(view: View, release: Deployment) -> list[str]:
    """Name each changed database password as a possible cause, if the failed release wrote a service."""
    steps = view.steps_of(release.id)
    if not any(step.service and step.changed and step.since for step in steps):
        return []
    return [
        f"A possible cause: in release {release.number}, {change}. To set the new password, {how}."
        for change, how in _changes(view, view, release, steps)
    ]


def _changes(
    view: View, after: View, release: Deployment, steps: Sequence[DeploymentStep]
) -> Iterator[tuple[str, str]]:
    """Yield each change of a password, and how to set it. A restore sets passwords itself."""
    for step in steps if release.policy.checks_data else ():
        if not (step.changed and step.service and (old := step.before or _removed(view, release, step))):
            continue
        new = Service(id=step.object_id, spec=step.service)
        if (server := _server_on_same_data(view, old, new)) is None:
            continue
        stored, wanted = _passwords(server, old, view), _passwords(server, new, after)
        if server is POSTGRES and not (step.was_ready or stored):
            continue  # without a password, its image has refused to create a database
        for name in wanted:
            earlier = next((stored[each] for each in _spellings(name) if each in stored), None)
            # A lost earlier secret can't be compared. A new one is lost because its release was undone.
            if earlier not in ("", wanted[name]):
                change = (
                    f"{name} of service {step.name} changes, but the password stored in its data does not"
                )
                yield change, _how_to_set(server, new, name)


def _passwords(server: Engine, service: Service, view: View) -> dict[str, str]:
    """Return the passwords that a service sets, with "" for one whose secret no longer exists."""
    values, env = variables_of(service, view), container_of(service).env or ()
    given = (name for name in (server.logins.passwords if server.logins else ()) if name in values)
    return {name: values[name] for name in given if values[name] or f"{name}=" not in env}


def _removed(view: View, release: Deployment, step: DeploymentStep) -> Service | None:
    """Return the removed or renamed service on whose data a step creates its own."""
    for id, spec in earlier_services(view, release.stack) if step.earlier_image else ():
        shared = written_data(view, id, spec, with_shared=True) & data_of_step(view, step, with_shared=True)
        if shared and id != step.object_id and spec.task_template.image == step.earlier_image:
            return Service(id=id, spec=spec)
    return None


def _server_on_same_data(view: View, old: Service, new: Service) -> Engine | None:
    """Return the known server that a service is, unless it starts on other data than before."""
    before, after = (written_data(view, each.id, each.spec, with_shared=True) for each in (old, new))
    mounts = {data.source: data.mount for data in data_of_spec(new.id, new.spec)}
    mounts |= {mount.source: mount for mount in new.spec.task_template.mounts}
    paths = [data_path(new, source, mounts.get(source)) for source in before & after]
    if paths and (engine := profile(view, new).engine):
        return engine
    return next(filter(None, (server_at(new, path) for path in sorted(paths))), None)


def _spellings(name: str) -> tuple[str, str]:
    """MariaDB reads MySQL's variables too, and prefers its own."""
    return name.replace("MYSQL_", "MARIADB_"), name.replace("MARIADB_", "MYSQL_")


def _how_to_set(server: Engine, service: Service, variable: str) -> str:
    """The commands read the password from their input, so that no history or audit log has it."""
    run = f"run `shoal exec {service.spec.name}"
    if server is POSTGRES:
        user = _user(service, "POSTGRES_USER", "postgres")
        return f"{run} psql -U {user} -d template1 -c '\\password'` and enter the new password"
    if server is RABBITMQ:
        user = _user(service, "RABBITMQ_DEFAULT_USER", "guest")
        return f"{run} rabbitmqctl change_password {user}` and enter the new password"
    client, statement = "mysql", "SET PASSWORD = 'NEW'"
    if variable.startswith("MARIADB_") or tools_of(server, service.spec) is MARIADB_TOOLS:
        client, statement = "mariadb", "SET PASSWORD = PASSWORD('NEW')"
    user = _user(service, "MYSQL_USER", "USER")
    if "_ROOT_" in variable:
        user = "root"
        statement = "ALTER USER IF EXISTS root@localhost IDENTIFIED BY 'NEW', root@'%' IDENTIFIED BY 'NEW'"
    return f"{run} {client} -u {user} -p`, log in with the stored password, and enter `{statement};`"


def _user(service: Service, variable: str, default: str) -> str:
    """Return the user's name for a command, or a placeholder if a secret supplies it."""
    plain = variables_of(service)  # without a view, secrets are empty
    return next(
        (shlex.quote(plain[each] or "USER") for each in _spellings(variable) if each in plain), default
    )
