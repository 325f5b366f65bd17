"""`shoal image` lists, pulls and loads the images of a node, and lists the cluster images."""

from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

import click
from rich.console import Console
from rich.progress import BarColumn, DownloadColumn, Progress, TaskID, TextColumn

from cluster.errors import ShoalError
from cluster.values.cluster_images import short
from shoal.cli.formats import no_trunc_option, quiet_option
from shoal.cli.forms import flag, one
from shoal.cli.output import ago, print_json, print_line, size, table
from shoal.cli.session import ID_WIDTH, Session, format_option, pass_session
from shoal.cli.text import plain
from shoal.client.engine.requests import Json, json_lines


@click.group()
def image() -> None:
    """Manage images on this node."""


@image.command(name="ls")
@format_option
@quiet_option
@flag("--cluster", "List the cluster images, which `shoal deploy` has built")
@no_trunc_option
@pass_session
def list_images(session: Session, form: str, quiet: bool, cluster: bool, no_trunc: bool) -> None:
    """List images."""
    images = session.engine.get("/shoal/images" if cluster else "/images/json")
    if quiet:
        print_line(*(entry["Reference" if cluster else "Id"] for entry in images))
    elif form == "json":
        print_json(images)
    elif cluster:
        header = ["IMAGE", "PLATFORM", "PUBLISHED", "SIZE", "HOLDERS", "SERVICES"]
        table(header, [_cluster_row(entry, no_trunc) for entry in images])
    else:
        rows = [row for entry in images for row in _rows(entry, no_trunc)]
        table(["REPOSITORY", "TAG", "IMAGE ID", "CREATED", "SIZE"], sorted(rows))


def _cluster_row(image: Json, whole: bool) -> list[str]:
    return [
        image["Reference"] if whole else short(image["Reference"]),
        f"{image['Platform']['OS']}/{image['Platform']['Architecture'] or 'arm'}",
        ago(datetime.fromisoformat(image["PublishedAt"])),
        size(image["Size"]),
        holders(image),
        ", ".join(image["Services"]),
    ]


def holders(image: Json) -> str:
    """Return a cluster image's holders that are up, or else the nodes that still have a copy."""
    copies = ", ".join(image.get("Nodes", ()))
    return ", ".join(image["Holders"]) or (f"none (a copy is on {copies})" if copies else "none")


def _rows(image: Json, whole: bool) -> list[list[str]]:
    created = ago(datetime.fromtimestamp(image["Created"], UTC)) if image.get("Created", 0) > 0 else ""
    rest = [
        image["Id"] if whole else image["Id"].removeprefix("sha256:")[:ID_WIDTH],
        created,
        size(image.get("Size", 0)),
    ]
    names = [tag.rpartition(":") for tag in image.get("RepoTags") or ()]
    return [[repository, tag, *rest] for repository, _, tag in names] or [["<none>", "<none>", *rest]]


def split_reference(reference: str) -> tuple[str, str]:
    """Return an image's name and its tag or digest; the tag is `latest` unless it is named.

    A colon before a slash belongs to a registry's port.
    """
    name, at, digest = reference.partition("@")
    if at:
        return name, digest
    front, colon, tag = reference.rpartition(":")
    if colon and "/" not in tag:
        return front, tag
    return reference, "latest"


@image.command()
@click.argument("reference", metavar="IMAGE")
@flag("-q --quiet", "Don't show progress")
@pass_session
def pull(session: Session, reference: str, quiet: bool) -> None:
    """Pull IMAGE from its registry."""
    name, tag = split_reference(reference)
    query = {"fromImage": name, "tag": tag}
    with (
        session.engine.stream("POST", "/images/create", query=query) as response,
        Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            DownloadColumn(),
            console=Console(stderr=True, quiet=quiet),
        ) as progress,
    ):
        show_progress(progress, json_lines(response))
    print_line(reference)


def show_progress(progress: Progress, messages: Iterable[Json]) -> None:
    """Show the messages of a pull, a bar for each layer.

    Raises:
        ShoalError: the engine reports that the pull failed.
    """
    bars: dict[str, TaskID] = {}
    for message in messages:
        if "error" in message:
            raise ShoalError(f"the pull failed: {message['error']}")
        text = plain(f"{message.get('id', '')}: {message.get('status', '')}")
        detail = message.get("progressDetail") or {}
        layer = message.get("id", "")
        if layer and detail.get("total") and layer not in bars:
            bars[layer] = progress.add_task(text, total=detail["total"])
        if layer in bars:
            progress.update(bars[layer], description=text, completed=detail.get("current"))
        elif not layer:
            progress.console.print(plain(message.get("status", "")), markup=False)


@image.command()
@one(
    "-i --input source",
    "The tar archive to read",
    click.Path(exists=True, dir_okay=False, path_type=Path),
    required=True,
)
@pass_session
def load(session: Session, source: Path) -> None:
    """Load images from a file that `docker save` made."""
    headers = {"Content-Type": "application/x-tar", "Content-Length": str(source.stat().st_size)}
    with (
        source.open("rb") as file,
        session.engine.stream("POST", "/images/load", body=file, headers=headers) as response,
    ):
        for message in json_lines(response):
            if "error" in message:
                raise ShoalError(f"{source} can't be loaded: {message['error']}")
            if "stream" in message:
                print_line(message["stream"].removesuffix("\n"))
