"""`shoal user` manages users, their RBAC roles and their tokens."""

import time

import click

from cluster.errors import InvalidArgument
from cluster.objects import EVERYBODY
from cluster.rbac import RIGHTS, ROLES, WILDCARD, UserRole, rights_named
from cluster.template import Record
from cluster.values.age import in_words
from cluster.values.quantities import duration
from cluster.values.timestamps import parse_timestamp
from shoal.cli.formats import Columns, format_option, show_list
from shoal.cli.forms import Group, flag, many, one
from shoal.cli.output import eprint
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json

_COLUMNS = Columns.of("Name Role Stacks Token Expires LastUsed Allow", CreatedAt="CREATED")
_role = one("--role", "The user's RBAC role", click.Choice(ROLES, case_sensitive=False))
_stacks = many("--stack stacks", "Limit the user to this stack, or to those of a pattern such as 'shop-pr-*'")
_allow = click.option(
    "--allow",
    metavar="RIGHTS",
    multiple=True,
    help="The user's rights in the tasks of its stacks: exec, cp, forward and run, with commas; or none.",
)
_expires = one(
    "--expires", "Let the token expire after this time, such as 720h; 0: never", metavar="DURATION"
)


def _row(user: Json) -> Record:
    names = {*user["Stacks"]} - {*user.get("Patterns", ())}
    granted = (
        f"{each} (no pattern)" if WILDCARD in each and each in names else each for each in user["Stacks"]
    )
    stacks, token = ", ".join(granted) or "all", "yes" if user["Token"] else "no"
    now, used = time.time_ns(), user.get("LastUsedAt")
    expires = _expiry(user.get("ExpiresAt"), now) if user["Token"] else ""
    last_used = f"{in_words(now - parse_timestamp(used))} ago" if used else ""
    allow = ",".join(RIGHTS if user["Role"] == UserRole.ADMIN.word else user.get("Allow", ()))
    shown = {"Stacks": stacks, "Allow": allow, "Token": token, "Expires": expires, "LastUsed": last_used}
    return Record({**user, **shown})


def _expiry(at: str | None, now: int) -> str:
    if not at:
        return "never"
    left = parse_timestamp(at) - now
    return f"in {in_words(left).lower()}" if left > 0 else "expired"


def _lifetime(expires: str | None) -> Json:
    """Return the field for `--expires`. Raises InvalidArgument."""
    return {} if expires is None else {"ExpiresIn": duration(expires)}


def _rights(allow: tuple[str, ...]) -> Json:
    """Return the field for `--allow`. Raises InvalidArgument."""
    if not allow:
        return {}
    names = [word for each in allow for word in each.replace(",", " ").split()]
    rights = () if [word.lower() for word in names] == ["none"] else rights_named(names)
    return {"Allow": rights}


def _warn(answer: Json) -> None:
    for warning in answer.get("Warnings", ()):
        eprint(f"warning: {warning}")


@click.group(cls=Group)
def user() -> None:
    """Manage users, roles and tokens (RBAC)."""


def _print_token(answer: Json) -> None:
    if answer["Token"]:
        click.echo(answer["Token"])
        eprint("this is shown only once: SHOAL_TOKEN=… shoal, or the header `Authorization: Bearer …`")
    if answer.get("ExpiresAt"):
        eprint(f"it expires at {answer['ExpiresAt']}")


@user.command()
@click.argument("name")
@_role
@_stacks
@_allow
@flag("--no-token", "Create no token: the user has a client certificate for NAME")
@_expires
@pass_session
def create(
    session: Session,
    name: str,
    role: str | None,
    stacks: tuple[str, ...],
    allow: tuple[str, ...],
    no_token: bool,
    expires: str | None,
) -> None:
    """Add a user, who is a viewer of all stacks unless you say otherwise, and print the user's token.

    The user named `*` applies to all client certificates that match no other user.
    """
    wanted: Json = {
        "Name": name,
        "Role": role or "viewer",
        "Stacks": stacks,
        "Token": not no_token and name != "*",
    }
    wanted |= _lifetime(expires) | _rights(allow)
    _print_token(answer := session.engine.post("/shoal/users/create", wanted))
    _warn(answer)


@user.command(name="ls")
@format_option
@pass_session
def list_users(session: Session, form: str) -> None:
    """List users."""
    users = session.engine.get("/shoal/users")
    show_list(form, _COLUMNS, [_row(each) for each in users], users)


@user.command()
@click.argument("name")
@_role
@_stacks
@_allow
@flag("--all-stacks", "Give the user access to every stack")
@pass_session
def update(
    session: Session,
    name: str,
    role: str | None,
    stacks: tuple[str, ...],
    allow: tuple[str, ...],
    all_stacks: bool,
) -> None:
    """Give a user another role, other stacks or other rights; what you leave out stays.

    Operators and admins always have all stacks.
    """
    if stacks and all_stacks:
        raise InvalidArgument("--stack and --all-stacks contradict each other: give one of them")
    known = next((each for each in session.engine.get("/shoal/users") if each["Name"] == name), None)
    wanted: Json = {"Role": role or (known["Role"] if known else "viewer"), **_rights(allow)}
    if stacks or all_stacks:
        wanted |= {"Stacks": stacks, "Patterns": True}
    _warn(session.engine.post(f"/shoal/users/{name}/update", wanted))
    click.echo(name)


@user.command()
@click.argument("name")
@_expires
@pass_session
def token(session: Session, name: str, expires: str | None) -> None:
    """Print a new token for a user, and revoke the old one.

    Without --expires it lasts as long as the old one did.
    """
    _print_token(session.engine.post(f"/shoal/users/{name}/token", _lifetime(expires)))


@user.command(name="rm")
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@pass_session
def remove(session: Session, names: tuple[str, ...]) -> None:
    """Remove users. Their tokens and certificates are refused, and their open streams end."""
    remove_each(names, lambda name: session.engine.delete(f"/shoal/users/{name}"))
    if EVERYBODY in names:
        eprint(
            "client certificates that name no user may do everything now: `shoal user create '*' --role none`"
        )
