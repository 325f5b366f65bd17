"""`shoal compose config` prints the project's files as one."""

import json
from pathlib import Path

import click

from cluster.errors import InvalidArgument
from shoal.cli.forms import Command, flag, one, options
from shoal.cli.output import print_data, print_line, print_warnings
from shoal.cli.session import Session, environment_option, pass_session
from shoal.commands import here
from shoal.commands.project.unsupported import no_dry_run, refused
from shoal.compose.project.merged import images_of, merged_file, networks_of, profiles_of, with_dependencies
from shoal.compose.syntax.yaml_text import yaml_text

_LISTS = ("services", "volumes", "networks", "profiles", "images")
_STEPS = ("consistency", "env-resolution", "normalize", "path-resolution")


@click.command(cls=Command)
@click.argument("names", metavar="[SERVICE…]", nargs=-1)
@environment_option
@one("--format form", "Output format", click.Choice(("yaml", "json")), default="yaml", show_default=True)
@one("-o --output", "Write to this file", click.Path(dir_okay=False, path_type=Path))
@flag("-q --quiet", "Print nothing, only check the files")
@options(*(flag(f"--{name}", f"Print only the names of the {name}") for name in _LISTS))
@refused("--variables", "`shoal env ls` lists the variables that the cluster keeps")
@refused("--hash", "`shoal compose up --dry-run` shows which services would change")
@options(*(refused(f"--{how}-image-digests", "deployments pin their images") for how in ("resolve", "lock")))
@refused("--no-interpolate", "`shoal stack config --skip-interpolation FILE` leaves variables as they are")
@options(*(refused(f"--no-{step}", "this command prints what a deployment reads") for step in _STEPS))
@refused("--models", "run a model's server as a service")
@no_dry_run
@pass_session
def config(
    session: Session, /, names: tuple[str, ...], form: str, output: Path | None, quiet: bool, **lists: bool
) -> None:
    """Check the project's files, and print them as one: merged, and with the values of their variables.

    With SERVICE, only these services and their dependencies are printed.
    """
    project = here.load(session)
    written, chosen = project.written, with_dependencies(project, names)
    assert written is not None
    print_warnings(*written.warnings, *project.warnings, *project.inputs.absent_files())
    if quiet:
        return
    if part := next((name for name in _LISTS if lists[name]), ""):
        images, tree = images_of(project), written.tree
        listed = {
            "services": chosen,
            "images": [images[name] or f"{project.name}-{name}" for name in chosen],
            "profiles": profiles_of(written),
            "volumes": list(tree.items.get("volumes", tree.of(None)).items),
            "networks": networks_of(written, chosen),
        }
        print_line(*listed[part])
        return
    whole = merged_file(project, written, chosen)
    text = yaml_text(whole) if form == "yaml" else f"{json.dumps(whole, indent=2, sort_keys=True)}\n"
    if output is None:
        print_data(text)
        return
    try:
        output.touch(0o600)  # variables may hold passwords
        output.write_text(text, encoding="utf-8")
    except OSError as error:
        raise InvalidArgument(f"{output} can't be written: {error.strerror}") from error
