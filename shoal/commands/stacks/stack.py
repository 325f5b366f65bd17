"""`shoal stack` deploys, lists and removes stacks."""

import os
import sys
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import click

from cluster.errors import InvalidArgument, NotFound
from cluster.values import text_file
from shoal.cli.forms import Group, flag, many
from shoal.cli.output import eprint, print_data, print_line, print_warnings
from shoal.cli.seconds import is_given, wait_option
from shoal.cli.session import Session, empty_volumes_option, pass_session
from shoal.client.observing import list_services
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.state import name_of
from shoal.commands.listing import lists
from shoal.commands.stack_logs import Wanted, show_logs, stack_log_options
from shoal.commands.stacks.volumes import remove_stacks
from shoal.compose.compose_file import read, read_files, without_collector
from shoal.compose.profiles import with_profiles
from shoal.compose.stack import Stack, examine, load
from shoal.compose.syntax.node import Remarks
from shoal.compose.syntax.yaml_text import yaml_text
from shoal.deploy.as_docker import StackDeployment
from shoal.deploy.wanted import timeout_of
from shoal.stack.failovers import failover_warnings
from shoal.stack.images import ALWAYS, NEVER
from shoal.stack.planning import resolve_option, show_plan
from shoal.stack.secret_commands import commands_option, with_values

files_option = many("-c --compose-file files", "A Compose file, - for standard input")
profile_option = many("--profile profiles", "Also deploy the services of this profile, * for all")


class Stacks(Group):
    """The stack group accepts docker's aliases for two more commands."""

    aliases: ClassVar = {**Group.aliases, "up": "deploy", "down": "rm"}


@click.group(cls=Stacks)
def stack() -> None:
    """Manage stacks: the services of a Compose file."""


def files_and_name(files: tuple[str, ...], arguments: tuple[str, ...]) -> tuple[list[str], str]:
    """Return the files and name of `deploy FILE… NAME` or `deploy -c FILE NAME`. Raises InvalidArgument."""
    *named, name = arguments
    given = ([file] if Path(file).is_file() else file.split(",") for file in files)  # as docker takes them
    paths = [*(file for several in given for file in several), *named]
    if not paths:
        usual = [
            path for path in ("compose.yaml", "compose.yml", "docker-compose.yml") if Path(path).is_file()
        ]
        paths = usual[:1]
    if not paths:
        raise InvalidArgument("no Compose file: write FILE NAME, or -c FILE NAME")
    return paths, name


def read_stack(
    session: Session,
    files: tuple[str, ...],
    arguments: tuple[str, ...],
    profiles: tuple[str, ...],
    allow_commands: bool,
) -> Stack:
    """Load the stack that a command line names, print its warnings, and get its secrets' values."""
    paths, name = files_and_name(files, arguments)
    source = read_files(
        paths, os.environ, sys.stdin.buffer.read(text_file.MAX_BYTES + 1) if "-" in paths else b""
    )
    loaded = load(source, name)
    if any(service.profiles for service in loaded.services):
        active = profiles or [
            each.strip() for each in source.variables.get("COMPOSE_PROFILES", "").split(",")
        ]
        existing = list_services(session.engine, loaded.namespace.filter)
        loaded = with_profiles(loaded, active, set(map(name_of, existing)))
    print_warnings(*loaded.warnings)
    return with_values(loaded, source.folder, allowed=allow_commands)


def show_preview(session: Session, loaded: Stack, prune: bool, form: str, resolve: str = NEVER) -> None:
    """Print what deploying the stack would do."""
    deployment = StackDeployment(
        session.engine, loaded, prune=prune, resolve=resolve, allow_empty_volumes=session.allow_empty_volumes
    )
    show_plan(session, deployment.plan(), form)


@stack.command()
@click.argument("arguments", metavar="[FILE…] NAME", nargs=-1, required=True)
@files_option
@profile_option
@flag("--prune", "Remove services that the files no longer have")
@resolve_option(default=ALWAYS)
@flag("--with-registry-auth", "Give the nodes your credentials for the registries")
@flag("--wait", "Wait until all services have converged")
@click.option("-d", "--detach/--no-detach", default=True, help="The opposite of --wait (the default).")
@wait_option("--timeout", "How long to wait for each dependency and, with --wait, for the rollout", "10m")
@empty_volumes_option
@commands_option
@flag("--no-backup", "Skip the backup that is taken before the image of a service with data changes")
@flag("--upgrade-database", "Move PostgreSQL's data to the major version of its new image")
@flag("--dry-run", "Only show what would happen, as `shoal plan stack` does")
@flag("-q --quiet", "Print only warnings and errors")
@pass_session
def deploy(
    session: Session,
    arguments: tuple[str, ...],
    files: tuple[str, ...],
    profiles: tuple[str, ...],
    prune: bool,
    resolve: str,
    with_registry_auth: bool,
    wait: bool,
    detach: bool,
    timeout: float,
    allow_commands: bool,
    dry_run: bool,
    quiet: bool,
    no_backup: bool,
    upgrade_database: bool,
) -> None:
    """Create or update stack NAME from Swarm stack files.

    For a Compose project, use `shoal deploy`. Services start in the order of depends_on, and unchanged
    services keep running. You can interrupt the command and run it again.
    """
    loaded = read_stack(session, files, arguments, profiles, allow_commands)
    if dry_run:
        show_preview(session, loaded, prune, "table")
        return
    deployment = StackDeployment(
        session.engine,
        loaded,
        prune=prune,
        resolve=resolve,
        allow_empty_volumes=session.allow_empty_volumes,
        with_login=with_registry_auth,
        timeout=timeout_of(timeout if is_given("timeout") else None),
        no_backup=no_backup,
        upgrade_database=upgrade_database,
    )
    try:
        release = deployment.write((lambda line: None) if quiet else print_line)
        if wait or not detach:
            try:
                deployment.wait(release, (lambda line: None) if quiet else eprint)
            except KeyboardInterrupt:
                eprint("the deployment continues in the cluster; `shoal service ps` shows its progress")
    except KeyboardInterrupt:
        eprint(
            "interrupted: changes made so far are kept, and any migration or update that has started "
            "continues. Run the same command to resume"
        )
        raise
    finally:
        print_warnings(*failover_warnings(session.engine, loaded))  # last, where it is read


stack.add_command(lists.list_stacks)
stack.add_command(lists.list_stack_services)
stack.add_command(lists.list_stack_tasks)


@stack.command()
@click.argument("name", metavar="STACK")
@click.argument("services", metavar="[SERVICE…]", nargs=-1)
@stack_log_options
@pass_session
def logs(session: Session, /, name: str, services: tuple[str, ...], **options: Any) -> None:
    """Show the logs of the services of STACK together, as `shoal compose logs` does."""
    show_logs(session, name, [Namespace(name).descope(each) for each in services], Wanted(**options))


@stack.command()
@click.argument("names", metavar="STACK…", nargs=-1, required=True)
@flag("--wait", "Wait until the last task has stopped")
@click.option("-d", "--detach/--no-detach", default=True, help="The opposite of --wait (the default).")
@flag("--volumes", "Also delete the stack's own volumes, once its tasks have ended")
@flag("--variables", "With --volumes: also delete the values that `shoal env` keeps for the stack")
@flag("--if-exists", "Warn instead of failing if a stack has nothing to remove")
@flag("-y --yes", "Don't ask before deleting volumes")
@pass_session
def rm(
    session: Session,
    names: tuple[str, ...],
    wait: bool,
    detach: bool,
    volumes: bool,
    yes: bool,
    variables: bool,
    if_exists: bool,
) -> None:
    """Remove stacks. Each service is removed before its dependencies.

    Volumes are kept and listed. --volumes deletes them on all nodes, with the stack's releases, built images
    and logs. It never deletes external volumes, volumes that another service or a container uses, or
    bind-mounted folders.
    """
    if variables and not volumes:
        raise InvalidArgument(
            "--variables needs --volumes: the variables may hold passwords for the data in the volumes"
        )
    remove = partial(
        remove_stacks, session, volumes=volumes, yes=yes, wait=wait or not detach, variables=variables
    )
    if not if_exists:
        remove(names)
        return
    for name in names:
        try:
            remove([name])
        except NotFound:
            print_warnings(f"stack {name} has nothing to remove")


@stack.command()
@click.argument("arguments", metavar="[FILE…]", nargs=-1)
@files_option
@flag("--skip-interpolation", "Leave variables as they are written")
@flag("-q --quiet", "Print nothing, only check the files")
def config(arguments: tuple[str, ...], files: tuple[str, ...], skip_interpolation: bool, quiet: bool) -> None:
    """Print the Compose files as one, with variables replaced and short forms written out.

    Problems that would prevent a deployment are reported as warnings, or as errors with --quiet.
    """
    paths, _ = files_and_name(files, (*arguments, "stack"))
    source = read_files(
        paths, os.environ, sys.stdin.buffer.read(text_file.MAX_BYTES + 1) if "-" in paths else b""
    )
    if skip_interpolation:
        remarks, readable = Remarks(), False
        with without_collector():
            merged = read(source, remarks, interpolated=False)
    else:
        examined = examine(source, Namespace("stack"))
        merged, remarks, readable = examined.files, examined.remarks, examined.readable
    if quiet or not readable:
        remarks.check()
    print_warnings(*remarks.warnings, *(str(mistake) for mistake in remarks.mistakes))
    if not quiet:
        print_data(yaml_text(merged.config))
