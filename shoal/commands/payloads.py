"""`shoal secret` and `shoal config` manage secrets and configs."""

import base64
import sys
from pathlib import Path

import click

from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from cluster.spec import ConfigSpec, DriverConfig, SecretSpec
from cluster.values import text_file
from cluster.values.pairs import labels as labelled
from shoal.cli.formats import inspect_option, pretty_option
from shoal.cli.forms import Group, flag, many, one, options
from shoal.cli.inspecting import show_objects
from shoal.cli.output import eprint, print_data, print_line
from shoal.cli.progress import wait_for_services
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session
from shoal.cli.text import plain
from shoal.client.engine.requests import Json
from shoal.client.typed import changed
from shoal.commands.listing import lists
from shoal.stack.secret_command import output_of


def _content(file: str | None, command: str | None) -> str:
    """The file's bytes, or the command's output, in base64; `-` is standard input. Raises InvalidArgument."""
    if command is not None and file is None:
        return base64.b64encode(output_of(command, Path.cwd())).decode()
    if command is not None or file is None:
        raise InvalidArgument("name a FILE (- is standard input), or --command, which prints the content")
    limit = text_file.MAX_BYTES  # the engine has its own, lower limits
    try:
        data = sys.stdin.buffer.read(limit + 1) if file == "-" else text_file.head(file, limit + 1)
    except OSError as error:
        raise InvalidArgument(f"{file}: can't be read: {error.strerror}") from error
    if len(data) > limit:
        raise InvalidArgument(f"{file}: the file is larger than {limit} bytes")
    return base64.b64encode(data).decode()


def _pretty(payload: Json) -> str:
    spec = payload["Spec"]
    lines = [f"ID:          {payload['ID']}", f"Name:        {spec['Name']}"]
    labels = [f" - {key}={value}" for key, value in sorted((spec.get("Labels") or {}).items())]
    lines += ["Labels:", *labels] if labels else ["Labels:"]
    lines += [f"Created at:  {payload['CreatedAt']}", f"Updated at:  {payload['UpdatedAt']}"]
    lines = [plain(line) for line in lines]
    if "Data" in spec:
        lines += ["Data:", base64.b64decode(spec["Data"]).decode(errors="replace")]
    return "\n".join(lines)


def _group(kind: str, summary: str) -> click.Group:
    """The commands for one kind; both work the same way."""
    path = f"/{kind}s"
    group = Group(kind, [lists.LISTS[kind][0]], help=summary)
    names = click.argument("names", metavar=f"{kind.upper()}…", nargs=-1, required=True)
    metadata = options(
        many("-l --label labels", "A label: NAME=VALUE"),
        one("--template-driver", "The template driver: golang fills in templates for each task"),
    )
    printed = driven = options()
    if kind == "secret":
        printed = one("--command", "A shell command that prints the content, instead of FILE")
        driven = one("-d --driver", "The secret driver that has the content, instead of FILE")

    @group.command(help=f"Create {kind} NAME from FILE; - is standard input.")
    @click.argument("name")
    @click.argument("file", required=False)
    @options(metadata, printed, driven, pass_session)
    def create(
        session: Session,
        name: str,
        file: str | None,
        labels: tuple[str, ...],
        template_driver: str | None,
        driver: str | None = None,
        command: str | None = None,
    ) -> None:
        if (file is None and command is None) is not bool(driver):
            raise InvalidArgument("name a FILE (- is standard input), or a driver, which has the content")
        cls = SecretSpec if kind == "secret" else ConfigSpec
        spec = cls(
            name=name,
            labels=labelled(labels, "--label"),
            data="" if driver else _content(file, command),
            templating=DriverConfig(name=template_driver) if template_driver else None,
        )
        if driver:
            spec = changed(spec, driver=DriverConfig(name=driver))
        print_line(session.engine.post(f"{path}/create", spec_json(spec))["ID"])

    @group.command(help=f"Show details of {kind}s.")
    @options(names, inspect_option, pretty_option, pass_session)
    def inspect(session: Session, names: tuple[str, ...], form: str, pretty: bool) -> None:
        payloads = [session.engine.get(f"{path}/{name}") for name in names]
        if pretty:
            print_data("\n\n".join(_pretty(each) for each in payloads) + "\n")
        else:
            show_objects(form, payloads, SecretSpec if kind == "secret" else ConfigSpec)

    @group.command(help=f"Remove {kind}s that no service uses.")
    @options(names, pass_session)
    def rm(session: Session, names: tuple[str, ...]) -> None:
        remove_each(names, lambda name: session.engine.delete(f"{path}/{name}"))

    @group.command(help=f"Replace the content of {kind} NAME with FILE, and update the services that use it.")
    @click.argument("name")
    @click.argument("file", required=kind != "secret")
    @options(printed, metadata)
    @flag("-d --detach", "Don't wait until the services are updated")
    @flag("-q --quiet", "Wait without showing progress")
    @pass_session
    def update(
        session: Session,
        name: str,
        file: str | None,
        labels: tuple[str, ...],
        template_driver: str | None,
        detach: bool,
        quiet: bool,
        command: str | None = None,
    ) -> None:
        spec: Json = {"Data": _content(file, command)}
        if labels:
            spec["Labels"] = labelled(labels, "--label")
        if template_driver:
            spec["Templating"] = {"Name": template_driver}
        made = session.engine.post(f"/shoal/{kind}s/{name}/versions", spec, catch_up="true")
        print_line(made["ID"])
        rolled = made["Services"]
        eprint(
            f"{name} has version {made['Version']}"
            + (f"; rolled to it: {', '.join(rolled)}" if rolled else "")
        )
        if rolled and not detach:
            services = {service: str(session.service(service)["ID"]) for service in rolled}
            wait_for_services(session.engine, services, quiet=quiet)

    return group


secret = _group("secret", "Manage secrets: passwords, keys and the like for services.")
config = _group("config", "Manage configs: files for services.")
