"""`shoal env` keeps a stack's values in the cluster, so that no machine needs a `.env` to deploy it."""

import sys
from pathlib import Path

import click

from cluster.api.stacks.marks import OF_REPOSITORY, kind_of
from cluster.errors import InvalidArgument
from cluster.values import text_file
from shoal.cli.forms import Group, flag, many, one, options
from shoal.cli.output import eprint, print_json, print_line, table
from shoal.cli.session import Session, environment_option, pass_session
from shoal.client.stacks import variables
from shoal.commands import here
from shoal.deploy.identity import origin_of

_MAX_INPUT = 1 << 20
_place = options(environment_option, here.stack_option)


@click.group(cls=Group)
@_place
def env() -> None:
    """Keep the values of a project's variables in the cluster.

    Variables stored with `shoal env set` are substituted for ${…} in the Compose files, and passed to
    services that have `env_file: .env`. They override env files and shell variables, and take effect at the
    next deployment. Removing the stack does not delete them, except in a preview environment.
    """


@env.command("set")
@click.argument("pairs", metavar="[NAME=VALUE|NAME]…", nargs=-1)
@many("--from-file files", "Take all variables of this env file", metavar="FILE")
@_place
@pass_session
def set_values(session: Session, pairs: tuple[str, ...], files: tuple[str, ...]) -> None:
    """Set variables. A NAME alone asks for its value, or reads it from standard input.

    To keep a value out of your shell history, give only NAME and enter the value on standard input. The
    trailing newline is removed from a single-line value, but not from a multi-line value such as a key.
    """
    stack = here.stack_name(session, patterns=True)
    asked = [each for each in pairs if "=" not in each]
    if asked and len(pairs) > 1:  # `NAME VALUE`, or a value with a blank and without quotes
        raise InvalidArgument(
            "write NAME=VALUE, and quote values that contain spaces. To be prompted for a value, give a "
            "single NAME"
        )
    kept, _ = variables.read(session.engine, stack)
    given = _of_files(session, kept, files) | {name: _ask(name) for name in asked}
    given |= dict(each.split("=", 1) for each in pairs if "=" in each)
    if not given:
        raise InvalidArgument(
            "there is nothing to set: give NAME=VALUE, or --from-file with a file that contains variables"
        )
    marks = [each for each in origin_of(here.folder(session)).marks if kind_of(each) in OF_REPOSITORY]
    variables.update(session.engine, stack, given, marks=marks)
    _report(session, stack, f"Set {', '.join(given)}")


@env.command("rm")
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@_place
@pass_session
def remove(session: Session, names: tuple[str, ...]) -> None:
    """Remove variables."""
    stack = here.stack_name(session, patterns=True)
    variables.update(session.engine, stack, {}, names)
    _report(session, stack, f"Removed {', '.join(names)}")


@env.command("ls")
@flag("--values", "Show the values, too")
@flag("-q --quiet", "Only print the names")
@one("--format form", "Output format", click.Choice(("table", "json")), default="table")
@_place
@pass_session
def list_variables(session: Session, values: bool, quiet: bool, form: str) -> None:
    """List the variables, including those shared by all environments that match the same name pattern."""
    own, named = here.stack_name(session, patterns=True), here.environment(session)
    rows: dict[str, dict[str, str]] = {}
    for stack in [named.shared, own] if named and named.shared else [own]:
        kept = variables.read(session.engine, stack)[0] if values else {}
        for name in kept if values else variables.names(session.engine, stack):
            rows[name] = {"Name": name, "Stack": stack} | ({"Value": kept[name]} if values else {})
    listed = [rows[name] for name in sorted(rows)]
    if quiet:
        for name in sorted(rows):
            print_line(name)
    elif form == "json":
        print_json(listed)
    else:
        table(["NAME", "STACK", *["VALUE"] * values], [list(row.values()) for row in listed])


def _of_files(session: Session, kept: dict[str, str], files: tuple[str, ...]) -> dict[str, str]:
    """Read env files as a deployment would, but for the shell's variables. Raises InvalidArgument."""
    from shoal.compose.project.variables import read_env
    from shoal.compose.syntax.node import Remarks

    given: dict[str, str] = {}
    for file in files:
        _check_owner(session, Path(file))
        remarks = Remarks()
        given |= read_env(Path(file), {}, remarks, kept | given)
        for name, needed in remarks.incomplete.items():
            cause = (
                "has no value"
                if name == needed
                else f"refers to {needed}, which is not set. For a literal $, put the value in single quotes"
            )
            raise InvalidArgument(f"{file}: {name} {cause}")
    return given


def _check_owner(session: Session, file: Path) -> None:
    """Raise InvalidArgument if a file's name says that it has another environment's values."""
    from shoal.compose.project.environments import PRODUCTION

    named = here.environment(session)
    others = named.others if named else ("staging",)
    owner = "production" if file.name == ".env" else file.name.removeprefix(".env.")
    if (
        file.name.startswith(".env")
        and owner in others
        and (named is None or not named.is_production or owner not in PRODUCTION)
    ):
        raise InvalidArgument(
            f"the name of {file} suggests that it holds the variables of environment {owner}. To use it "
            "here anyway, rename the file"
        )


def _ask(name: str) -> str:
    if sys.stdin.isatty():
        return str(click.prompt(name, hide_input=True, err=True))
    data = sys.stdin.buffer.read(_MAX_INPUT + 1)
    text = text_file.decode(data, "standard input", _MAX_INPUT)
    first, _, rest = text.partition("\n")
    if rest.strip() and text != text_file.decode(data, "standard input", keep_cr=True):
        eprint(
            f"{name} is stored with Unix line ends. To keep a file's exact bytes, use `shoal secret create`."
        )
    if not (value := text if rest.strip() else first):
        raise InvalidArgument(f"standard input has no value for {name}: for an empty one, write {name}=")
    return value


def _report(session: Session, stack: str, done: str) -> None:
    name = session.project.environment
    print_line(f"{done} for {f'environment {name}' if name else f'stack {stack}'}.")
    eprint(
        "The change takes effect at the next deployment, wherever the Compose files use the variable or "
        "`env_file: .env`."
    )
