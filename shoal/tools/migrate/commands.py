"""`shoal migrate` moves a cluster from Docker Swarm to Shoal."""

import os
from dataclasses import replace
from pathlib import Path

import click

from cluster.errors import InvalidArgument, ShoalError
from cluster.values import text_file
from shoal.cli.forms import flag, many, one, options
from shoal.cli.output import eprint, print_line
from shoal.cli.seconds import wait_option
from shoal.cli.session import Session, pass_session
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.docker_context import engine_of
from shoal.client.engine.endpoint import certificates_folder
from shoal.client.engine.requests import Engine
from shoal.client.engine.tls import TLSFiles
from shoal.tools.migrate import folder as files
from shoal.tools.migrate import order, secret_values
from shoal.tools.migrate.cutover import Move, NotWell, moved
from shoal.tools.migrate.differences import between, fields_of
from shoal.tools.migrate.images import missing_images
from shoal.tools.migrate.pausing import is_job
from shoal.tools.migrate.planning import Action, Step, steps
from shoal.tools.migrate.reading import answers
from shoal.tools.migrate.swarm import Swarm, portable
from shoal.tools.migrate.writing import Writer

FROM = "SHOAL_MIGRATE_FROM"
_directory = click.Path(path_type=Path, file_okay=False)
_folder = click.argument("folder", type=_directory)
_auth = flag("--with-registry-auth", "Give the nodes your credentials for the registries")
from_options = options(
    one(
        "--from source",
        "A manager of the old swarm: unix:///path, ssh://user@host, tcp://host:port or the name of a "
        f"docker context (default {FROM})",
        metavar="HOST",
        envvar=FROM,
    ),
    one(
        "--from-certs",
        "A folder with ca.pem, cert.pem and key.pem, for TLS to it (default: with DOCKER_TLS_VERIFY, "
        "DOCKER_CERT_PATH)",
        _directory,
    ),
)


def _engine(source: str | None, certificates: Path | None) -> Engine:
    if not source:
        raise InvalidArgument(f"which swarm? Name a manager of it: --from HOST, or {FROM}")
    host, tls = (source, None) if "://" in source else engine_of(source)
    if host.startswith("tcp:") and os.environ.get("DOCKER_TLS_VERIFY"):
        tls = tls or TLSFiles.in_folder(Path(os.environ.get("DOCKER_CERT_PATH") or certificates_folder()))
    return Engine(host, tls=TLSFiles.in_folder(certificates) if certificates else tls, on_warning=eprint)


@click.group()
def migrate() -> None:
    """Migrate a Docker swarm to Shoal: read it, write it here, compare, cut over."""


@migrate.command()
@from_options
@one("-o --output", "The folder to write to", _directory, default=Path("swarm"), show_default=True)
@flag("-f --force", "Replace another swarm.yml that is there")
@one("--from-folder", "Read a stopped manager's folder, such as /var/lib/docker/swarm", _directory)
@one("--unlock-key-file", "The key of locked managers is in this file; for --from-folder")
@one("--secrets", "Write the secrets' values into this folder; for --from-folder", _directory)
def read(
    source: str | None,
    from_certs: Path | None,
    output: Path,
    force: bool,
    from_folder: Path | None,
    unlock_key_file: str | None,
    secrets: Path | None,
) -> None:
    """Export a Docker swarm's objects to a folder that you can edit and keep in Git.

    The swarm is not modified. Docker's API does not return the values of secrets.
    """
    if from_folder is None:
        if secrets or unlock_key_file:
            raise InvalidArgument(
                "--secrets and --unlock-key-file need --from-folder: the API never returns secrets"
            )
        told = answers(_engine(source, from_certs))
    else:
        from shoal.tools.migrate.manager_folder.reading import read as read_folder  # decrypting takes modules

        told = read_folder(from_folder, text_file.read(unlock_key_file).strip() if unlock_key_file else "")
    swarm = portable(told)
    files.save(swarm, output, force=force)
    if secrets:
        files.save_secrets(secret_values.from_answers(told), secrets)
    print_line(f"{output}: {_counted(swarm)}")


def _counted(swarm: Swarm) -> str:
    kinds = ("services", "networks", "configs", "secrets", "nodes")
    counts = {kind: len(getattr(swarm, kind)) for kind in kinds}
    return ", ".join(f"{count} {kind if count != 1 else kind[:-1]}" for kind, count in counts.items())


@migrate.command()
@_folder
@many("--secret given", "A secret's value", metavar="NAME=FILE")
@one("--secrets", "A folder with a file for each secret, of the same name", _directory)
@many(
    "--secrets-from hosts",
    "Read secrets' values from the old swarm's tasks that run at this engine",
    metavar="HOST",
)
@one("--from-certs", "A folder with ca.pem, cert.pem and key.pem, for TLS to them", _directory)
@_auth
@flag("--start", "Start the services, too. Otherwise they wait for `migrate move`")
@flag("--plan", "Only show what would happen")
@pass_session
def write(
    session: Session,
    folder: Path,
    given: tuple[str, ...],
    secrets: Path | None,
    hosts: tuple[str, ...],
    from_certs: Path | None,
    with_registry_auth: bool,
    start: bool,
    plan: bool,
) -> int:
    """Create the objects that `shoal migrate read` exported to FOLDER.

    Objects that already exist in the cluster are not modified, so it is safe to run the command again. The
    command shows how they differ from FOLDER. The exit code is 1 if an object could not be created.
    """
    wanted, present = files.load(folder), portable(answers(session.engine))
    values = secret_values.from_files(given, secrets, wanted.secrets)
    places = secret_values.places(wanted.services, wanted.secrets)
    for host in hosts:
        missing = wanted.secrets.keys() - present.secrets.keys() - values.keys()
        values |= secret_values.from_tasks(_engine(host, from_certs), places, missing, eprint)
    planned = list(steps(wanted, present, values.keys()))
    refused: list[str] = []
    auth = Credentials.usual().header if with_registry_auth else lambda image: ""
    if plan:
        for step in planned:
            if step.action in (Action.CREATE, Action.CHANGE):
                print_line(f"{step}: {step.action.value}")
        for sentence in missing_images(session.engine, planned, auth):
            print_line(sentence)
    else:
        writer = Writer(session.engine, values, start=start, auth=auth, tell=print_line)
        writer.take(planned)
        refused = writer.refused
    status = _report(planned, refused, start or plan)
    return 0 if plan else status


def _report(planned: list[Step], refused: list[str], started: bool) -> int:
    """Tell what stays as it is; the exit status."""
    lacking = [step for step in planned if step.action is Action.LACKS]
    for step in planned:
        if step.action is Action.DIFFERS:
            for difference in step.differences:
                print_line(f"differs, left alone: {difference}")
    for step in lacking:
        print_line(f"{step}: {step.lacks}")
    same = sum(step.action is Action.SAME for step in planned)
    if same:
        print_line(f"{same} are there already")
    made = [step for step in planned if step.kind == "service" and step.action is Action.CREATE]
    if made and not started:
        eprint("the services don't run yet: `shoal migrate move` changes them over")
    return 1 if refused or any(step.kind != "node" for step in lacking) else 0


@migrate.command()
@click.argument("folder", type=_directory, required=False)
@from_options
@pass_session
def diff(session: Session, folder: Path | None, source: str | None, from_certs: Path | None) -> int:
    """Compare every field of the old swarm, or of FOLDER, with this cluster.

    The exit code is 1 if there is an unexpected difference.
    """
    old = files.load(folder) if folder else portable(answers(_engine(source, from_certs)))
    new = portable(answers(session.engine))
    differences = list(between(old, new))
    for difference in differences:
        print_line(str(difference))
    compared = sum(fields_of(part) for part in vars(old).values())
    print_line(f"{_counted(old)}: {compared} fields compared, {len(differences) or 'none'} differ")
    return 1 if any(not difference.reason for difference in differences) else 0


@migrate.command()
@click.argument("services", nargs=-1)
@from_options
@flag("--all everything", "All services but jobs, which would run once more")
@wait_option("--timeout", "How long each service may take to become healthy", "5m")
@wait_option("--overlap", "How long both run a service, for load balancers and DNS to notice", "10s")
@flag("--data-copied", "The volumes of these services have their data here")
@flag("--alone", "Leave services behind that share a network with these")
@flag("--back", "Roll back: scale up in the old swarm, then down here")
@_auth
@pass_session
def move(
    session: Session,
    services: tuple[str, ...],
    source: str | None,
    from_certs: Path | None,
    everything: bool,
    timeout: float,
    overlap: float,
    data_copied: bool,
    alone: bool,
    back: bool,
    with_registry_auth: bool,
) -> None:
    """Cut SERVICES over, one after the other, while both clusters serve.

    The command starts each service in Shoal, waits until it is healthy, and then scales it to 0 in the old
    swarm. Services that share a network are moved together. If a service does not become healthy, the command
    stops, and that service keeps running in the old swarm.
    """
    engine = _engine(source, from_certs)
    ends = (session.engine, engine) if back else (engine, session.engine)
    old = portable(answers(engine))
    done = moved(*(end.get("/services") for end in ends))
    chosen = [name for name in _chosen(old, services, everything) if name not in done]
    old = replace(old, services={name: spec for name, spec in old.services.items() if name not in done})
    if not alone and (others := order.left_behind(old.services, chosen)):
        raise InvalidArgument(
            f"networks connect these with services that would stay: {' '.join(others)}. "
            "Name them, too, or use --alone"
        )
    if not data_copied:
        _check_data(old, chosen)
    auth = Credentials.usual().header if with_registry_auth else lambda image: ""
    writer = Writer(session.engine, auth=auth)
    moving = Move(
        *ends,
        create=lambda name: writer.service(name, old.services[name]),
        timeout=timeout,
        overlap=overlap,
        tell=print_line,
    )
    gone: list[str] = []
    for group in order.groups(old.services, chosen):
        try:
            moving.group(group)
        except NotWell as error:
            raise ShoalError(_way_on(str(error), group, gone, back)) from error
        gone += group


@migrate.command()
@click.argument("services", nargs=-1, required=True)
@from_options
def stop(services: tuple[str, ...], source: str | None, from_certs: Path | None) -> None:
    """Stop SERVICES in the old swarm, to copy their data.

    After you have copied the data, run `shoal migrate move --data-copied` to start the services in Shoal with
    their previous replica counts. To start them in the old swarm again instead, add --back.
    """
    engine = _engine(source, from_certs)
    for name in _chosen(portable(answers(engine)), services, everything=False):
        Move(engine, engine, create=lambda name: "", tell=print_line).stop(name)


def _chosen(old: Swarm, services: tuple[str, ...], everything: bool) -> list[str]:
    if everything == bool(services):
        raise InvalidArgument("name services, or use --all")
    if unknown := sorted(set(services) - old.services.keys()):
        raise InvalidArgument(f"the old swarm has no service {', '.join(unknown)}")
    jobs = [name for name, spec in old.services.items() if is_job(spec)]
    if everything and jobs:
        eprint(f"left out, as they would run once more: {', '.join(jobs)}")
    return [name for name in old.services if name in services or (everything and name not in jobs)]


def _check_data(old: Swarm, chosen: list[str]) -> None:
    """Raises InvalidArgument when services would start without what they have stored."""
    with_data = {name: places for name in chosen if (places := list(order.data(old.services[name])))}
    if not with_data:
        return
    lines = [f"  {name}: {', '.join(places)}" for name, places in with_data.items()]
    raise InvalidArgument(
        "these services keep data on their machines, which does not move by itself:\n"
        + "\n".join(lines)
        + "\nStop them with `shoal migrate stop`, copy the data (docs/how-to/backup.md says how), "
        "and use --data-copied"
    )


def _way_on(error: str, group: list[str], gone: list[str], back: bool) -> str:
    names = " ".join(group)
    lines = [error, "Nothing was stopped where it ran before; `shoal service explain` says more."]
    if not back:
        lines.append(f"To take {names} back out of this cluster: `shoal service rm {names}`.")
    if gone:
        lines.append(f"Moved so far: {' '.join(gone)}; --back returns them.")
    return " ".join(lines)
