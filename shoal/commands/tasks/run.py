"""`shoal run` runs a one-off command with a service's settings (cluster/protocol/one_offs.py)."""

import os
import time
from contextlib import suppress

import click

from cluster.errors import NotFound, ShoalError, Unavailable
from cluster.protocol.one_offs import RUN_TIMEOUT
from cluster.seams import SECOND
from shoal.cli.forms import flag, many, one
from shoal.cli.output import eprint, print_warnings
from shoal.cli.session import Session, pass_session
from shoal.cli.signals import exit_on_signals
from shoal.client.engine.requests import Engine, Json
from shoal.client.engine.tunnel import Lost, Tunnel
from shoal.commands.service_names import in_project, named_service
from shoal.commands.tasks.exec import check_no_environment, interactive_option, tty_option, variables
from shoal.commands.tasks.terminal import Input, converse, has_terminal, window_size

_POLL_SECONDS, _RETRY_SECONDS = 0.05, 1.0
_PLACEMENT_SECONDS = 10.0
"""So long a one-off may find no node: one may be about to have room."""
_UNPLACED = ("new", "pending")
_CHECK = "check what it did before you run it again"


@click.command(context_settings={"allow_interspersed_args": False})
@click.argument("service", metavar="SERVICE[.SLOT]")
@click.argument("command", metavar="[COMMAND…]", nargs=-1, type=click.UNPROCESSED)
@many("-e --env", "Set an environment variable: NAME=VALUE, or NAME to use your shell's value")
@one("-u --user", "Run as this user instead of the service's", default="")
@one("-w --workdir", "Run in this directory instead of the service's", default="")
@one("--entrypoint", "Run this program instead of the service's entrypoint", default="")
@tty_option
@interactive_option
@flag("--rm", "No effect: the container is always removed", expose_value=False)
@flag("--no-volumes", "Leave the service's named volumes out")
@pass_session
def run(
    session: Session,
    service: str,
    command: tuple[str, ...],
    env: tuple[str, ...],
    user: str,
    workdir: str,
    entrypoint: str,
    tty: bool | None,
    no_volumes: bool,
) -> int:
    """Run a one-off COMMAND in a new container with the image, settings, secrets and networks of SERVICE.

    The container runs once, receives none of the service's traffic, and is removed afterwards. `shoal run`
    exits with the exit code of COMMAND.
    """
    check_no_environment(env, lambda: in_project(session, service))
    name, dot, slot = service.rpartition(".")
    has_slot = bool(dot) and slot.isascii() and slot.isdigit()
    try:
        meant = named_service(session, name if has_slot else service)
    except NotFound:
        if not has_slot:
            raise
        meant, has_slot = named_service(session, service), False  # a name such as php8.3
    request = {
        "Command": command[1:] if command[:1] == ("--",) else command,
        "Entrypoint": [entrypoint] if entrypoint else [],
        "Env": variables(env),
        "User": user,
        "WorkingDir": workdir,
        "Slot": int(slot) if has_slot else 1,
        "NoVolumes": no_volumes,
    }
    full = meant["Spec"]["Name"]
    return run_one_off(session.engine, full, request, terminal=has_terminal() if tty is None else tty)


def run_one_off(engine: Engine, service: str, request: Json, *, terminal: bool, stdin: bool = True) -> int:
    """Run a one-off, attached to this process, and return its exit code. `request` is a `RunRequest` without
    the terminal. Raises ShoalError."""
    height, width = window_size() if terminal else (0, 0)
    made = create_one_off(engine, service, {**request, "Tty": terminal, "Height": height, "Width": width})
    try:
        print_warnings(*made["Warnings"])
        with exit_on_signals():
            wait_for_node(engine, made["ID"])
            return _attend(engine, made["ID"], terminal, stdin)
    finally:
        with suppress(ShoalError):  # the cluster removes it by itself
            if why := engine.request("DELETE", f"/shoal/runs/{made['ID']}")["Reason"]:
                eprint(f"the command was stopped: {why}")


def create_one_off(engine: Engine, service: str, body: Json) -> Json:
    """Post a `RunRequest`, and return the one-off's `ID` and `Warnings`. Raises ShoalError."""
    return dict(engine.post(f"/shoal/services/{service}/run", body))


def wait_for_node(engine: Engine, task_id: str) -> None:
    """Return when the task has a node. Raises ShoalError with the scheduler's reason if it finds none."""
    deadline = time.monotonic() + _PLACEMENT_SECONDS
    while (status := engine.get(f"/tasks/{task_id}")["Status"])["State"] in _UNPLACED:
        if time.monotonic() > deadline:
            raise ShoalError(f"the command was not run: {status.get('Err') or status['Message']}")
        time.sleep(_POLL_SECONDS)


def _attend(engine: Engine, task_id: str, terminal: bool, stdin: bool = True) -> int:
    """Stay attached until the command ends, also over a lost connection; return its exit code."""
    tunnel, was_lost = _attach(engine, task_id), False
    source = Input(tunnel.main, ended=not stdin)
    typed = stdin and terminal and source.is_terminal
    while True:
        try:
            with tunnel:
                code = converse(tunnel.main, terminal=terminal, stdin=stdin, source=source)
            if was_lost and not code and (what := _missing(source, terminal)):
                raise ShoalError(f"the command exited with 0, but {what} with the connection: {_CHECK}")
            return code
        except Lost as error:
            if source.begun and not source.delivered and not typed:
                raise ShoalError(
                    f"a part of the command's input was lost with the connection: {_CHECK}"
                ) from error
            was_lost = True
            eprint("the connection was lost: attaching again. Output of the meantime is missing")
        try:
            tunnel, stdin = _attach(engine, task_id), typed
        except ShoalError as error:
            why = "the cluster no longer has it" if error.status == NotFound.status else str(error)
            raise ShoalError(f"the command's exit code is unknown ({why}): {_CHECK}") from error


def _missing(source: Input, terminal: bool) -> str:
    """Return what a lost connection has cost that nobody saw on a terminal, or ""."""
    if source.dropped:
        return "a part of its input was lost"
    if not (source.ended or source.is_terminal):
        return "its input was cut off"
    if not (os.isatty(1) and (terminal or os.isatty(2))):
        return "a part of its output may have been lost"
    return ""


def _attach(engine: Engine, task_id: str) -> Tunnel:
    """Open the tunnel, for as long as the node waits for it."""
    request = {"Purpose": "attach", "Target": task_id}
    deadline = time.monotonic() + RUN_TIMEOUT / SECOND
    while True:
        try:
            return Tunnel.open(engine, request)
        except ShoalError as error:
            if error.status != Unavailable.status or time.monotonic() > deadline:
                raise
        time.sleep(_RETRY_SECONDS)
