"""The demo finds a folder for its cluster, runs the steps, and explains a step that fails."""

import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click
from rich.console import Console
from rich.markup import escape

from cluster.errors import Conflict, NotFound, ShoalError
from shoal.cli.forms import one
from shoal.tools.demo.steps import MADE_BY, Demo
from shoal.tools.playground.layout import Layout, default_directory
from shoal.tools.playground.playground import Playground

DEFAULT_CACHE = Path("/var/cache/shoal/packages")
FALLBACK_DIRECTORY = Path("/var/lib/shoal-demo")
"""The demo runs here when the default folder has a playground of the user's own."""

LOCKS = Path("/run")


def free_place(wanted: Path | None, console: Console) -> Path:
    """Return a folder for the demo's cluster. An earlier demo is taken down, a user's cluster left alone.

    Raises:
        Conflict: the folder that was asked for has a playground that is not the demo's.
        ShoalError: an earlier cluster can't be taken down.
    """
    places = [wanted] if wanted else [default_directory(), FALLBACK_DIRECTORY]
    taken = []
    for place in places:
        playground = Playground(place)
        try:
            mine = playground.settings().made_by == MADE_BY
        except NotFound:
            continue
        if mine:
            with console.status("Taking down the last demo's cluster"):
                playground.down()
            console.print(f"Took down the last demo's cluster in {place}")
        else:
            taken.append(place)
    free = next((place for place in places if place not in taken), None)
    if free is None:
        raise Conflict(
            f"{taken[0]} has a playground that the demo did not make: take it down with "
            f"`shoal playground down --dir {taken[0]}`, or choose another folder"
        )
    if taken:
        console.print(f"{taken[0]} has a playground of yours, so the demo runs beside it, in {free}")
    return free


@contextmanager
def alone(place: Path) -> Iterator[None]:
    """Hold a lock so that only one demo runs in a folder. Raises Conflict."""
    with (LOCKS / f"{Layout(place).cgroup}.demo").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Conflict("another demo is at work: wait for its end, or stop it with Ctrl-C") from None
        yield


def run(wanted: Path | None, cache: Path, console: Console) -> int:
    """Run the demo and return its exit status."""
    if os.geteuid() != 0:
        console.print(
            "The demo makes namespaces, as a cluster's hosts need them: run it with [bold]sudo[/bold]"
        )
        return 2
    place = None
    try:
        with alone(wanted or default_directory()):
            place = free_place(wanted, console)
            demo = Demo(place, cache, console)
            try:
                demo.run()
            except (ShoalError, subprocess.SubprocessError, OSError) as error:
                console.print(f"[red]failed:[/red] {escape(str(error))}", soft_wrap=True)
                _help(demo, place, console)
                return 1
            except KeyboardInterrupt:
                for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                    signal.signal(number, signal.SIG_IGN)
                console.print("\nStopped. Taking down what was started")
                Playground(place).down()
                return 130
    except ShoalError as error:
        console.print(f"[red]{escape(str(error))}[/red]", soft_wrap=True)
        return 2
    return 0


def _help(demo: Demo, place: Path, console: Console) -> None:
    """What is known of the reason, and what to do next."""
    if reason := demo.reason():
        console.print(escape(reason), soft_wrap=True)
    program = Path(sys.executable).with_name("shoal")
    console.print(
        f"\nLogs are in {place}/host*/shoald.log; `{program} doctor` says what this machine lacks.\n"
        f"The same command starts anew; `{program} playground down --dir {place}` takes down what is there.",
        soft_wrap=True,
    )


@click.command()
@one(
    "--dir directory",
    "The cluster's folder; not one of a playground that you use",
    click.Path(path_type=Path, file_okay=False),
)
@one(
    "--cache",
    "The folder for downloaded packages",
    click.Path(path_type=Path, file_okay=False),
    default=DEFAULT_CACHE,
    show_default=True,
)
@click.pass_context
def demo(context: click.Context, directory: Path | None, cache: Path) -> None:
    """Start a cluster of three hosts on this machine, and show what it can do."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        status = run(directory, cache, Console(highlight=False))
    except KeyboardInterrupt:
        status = 130
    context.exit(status)


if __name__ == "__main__":
    demo()
