"""/shoal/users lets admins manage the cluster's users, their roles and their tokens."""

from collections.abc import Callable

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Conflict, InvalidArgument, NotFound, Unavailable
from cluster.objects import User
from cluster.objects.user import with_removed
from cluster.protocol.messages import UsersChanged
from cluster.rbac import digest, new_token, rights_named, role_named
from cluster.validation.stack_pattern import is_pattern
from cluster.validation.user import MAX_USERS, WITH_STACKS, check_user, removed_names
from cluster.values.quantities import whole
from cluster.values.timestamps import rfc3339
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.reads import read
from manager.rbac.grants import overlaps
from manager.store import Transaction


class Wanted(msgspec.Struct, frozen=True, rename="pascal"):
    """A request describes a user. `token` asks for one; a client certificate with the name works without."""

    name: str = ""
    role: str = "viewer"
    stacks: tuple[str, ...] | None = None
    """No stacks means all. An update that leaves the field out keeps them."""
    allow: tuple[str, ...] | None = None
    """The user has these rights: exec, cp, forward, run. An update that leaves the field out keeps them."""
    token: bool = False
    expires_in: int | None = None
    """The token lasts so many ns, or for ever if 0. By default it lasts as long as the one before."""
    patterns: bool = False
    """An update makes a pattern also of an entry with `*` that an earlier release has stored as a name."""


@documented(returns=list[Json])
async def list_users(request: web.Request) -> web.Response:
    """List the users."""
    users, used = cluster_of((await read(request)).view).users, request.app[ACCESS].agents.last_used()
    return answer([_shown(user, used.get(user.name, 0)) for user in users])


async def known_users(request: web.Request) -> web.Response:
    """GET /internal/users gives shoald the users that this manager knows, with their tokens' digests.

    `since`: the version that the node knows already. Raises Unavailable if this manager is behind that.
    """
    access = request.app[ACCESS]
    cluster = access.store.view().cluster()
    version = cluster.version if cluster is not None else 0
    if version < (whole(request.query.get("since", "")) or 0):
        raise Unavailable("this manager knows older users than the node does: ask another one")
    users = with_removed(cluster.users, cluster.removed_users) if cluster is not None else ()
    return answer(UsersChanged(users=users, version=version))


@documented(body=Wanted, returns=Json, status=201)
async def create_user(request: web.Request) -> web.Response:
    """Create a user.

    The response is the only place where its `Token` is ever shown.
    """
    access = request.app[ACCESS]
    wanted = await body(request, Wanted)
    token = new_token(access.rng) if wanted.token else ""
    user = User(
        name=wanted.name,
        role=role_named(wanted.role),
        stacks=wanted.stacks or (),
        allow=rights_named(wanted.allow or ()),
        created_at=access.clock.now(),
        patterns=tuple(filter(is_pattern, wanted.stacks or ())),
    )
    user = _with_token(user, token, wanted.expires_in or 0, user.created_at)
    check_user(user)

    def create(users: tuple[User, ...]) -> tuple[User, ...]:
        if any(known.name == user.name for known in users):
            raise Conflict(f"user {user.name} already exists")
        if len(users) >= MAX_USERS:
            raise InvalidArgument(f"there are {MAX_USERS} users, and a cluster has no more")
        return (*users, user)

    warnings = await _change(request, create)
    created = {"Name": user.name, "Token": token, "ExpiresAt": _time(user.expires_at)}
    return answer(created | warnings, status=201)


@documented(body=Wanted, returns=Json)
async def update_user(request: web.Request) -> web.Response:
    """Change a user's role, stacks and rights."""
    wanted = await body(request, Wanted)

    def update(user: User) -> User:
        role = role_named(wanted.role)
        kept = user.stacks if role in WITH_STACKS else ()
        changed = replace(user, role=role, stacks=kept if wanted.stacks is None else wanted.stacks)
        names = () if wanted.patterns else {*user.stacks} - {*user.patterns}
        patterns = (each for each in changed.stacks if each not in names and is_pattern(each))
        changed = replace(changed, patterns=tuple(patterns))
        if wanted.allow is not None:
            changed = replace(changed, allow=rights_named(wanted.allow))
        check_user(changed)
        return changed

    return answer(await _change(request, _one(request, update)))


@documented(body=Wanted, returns=Json)
async def renew_token(request: web.Request) -> web.Response:
    """Create a new token for a user, and revoke the old one."""
    access = request.app[ACCESS]
    wanted = await body(request, Wanted) if await request.read() else Wanted()
    token, expires_at = new_token(access.rng), 0

    def renew(user: User) -> User:
        nonlocal expires_at
        lifetime = user.lifetime if wanted.expires_in is None else wanted.expires_in
        changed = _with_token(user, token, lifetime, access.clock.now())
        check_user(changed)
        expires_at = changed.expires_at
        return changed

    await _change(request, _one(request, renew))
    return answer({"Name": request.match_info["name"], "Token": token, "ExpiresAt": _time(expires_at)})


def _with_token(user: User, token: str, lifetime: int, now: int) -> User:
    expires_at = now + lifetime if lifetime else 0
    hashed = digest(token) if token else ""
    return replace(user, token=hashed, lifetime=lifetime, expires_at=expires_at, other_deadlines=())


@documented(status=204)
async def delete_user(request: web.Request) -> web.Response:
    """Remove a user."""
    await _change(request, _one(request, lambda _: None))
    return web.Response(status=204)


Users = Callable[[tuple[User, ...]], tuple[User, ...]]


def _one(request: web.Request, change: Callable[[User], User | None]) -> Users:
    """Change the user whom the path names; a result of None removes the user."""
    name = request.match_info["name"]

    def changed(users: tuple[User, ...]) -> tuple[User, ...]:
        if all(user.name != name for user in users):
            raise NotFound(f"user {name} not found")
        new = (change(user) if user.name == name else user for user in users)
        return tuple(user for user in new if user is not None)

    return changed


async def _change(request: web.Request, change: Users) -> Json:
    """Write the users, and return the response's `Warnings`, if there are any."""

    def write(tx: Transaction) -> list[str]:
        cluster = cluster_of(tx)
        users = change(cluster.users)
        removed = removed_names(cluster.removed_users, cluster.users, users)
        tx.update(replace(cluster, users=users, removed_users=removed))
        return list(overlaps(tx, cluster.users, users))

    warnings = await writes(request).update_retrying(write)
    return {"Warnings": warnings} if warnings else {}


def _time(nanoseconds: int) -> str | None:
    return rfc3339(nanoseconds) if nanoseconds else None


def _shown(user: User, used: int) -> Json:
    """Return a user's JSON. A use from before the user's creation was a namesake's, and is left out."""
    return {
        "Name": user.name,
        "Role": user.role,
        "Stacks": list(user.stacks),
        **({"Patterns": list(user.patterns)} if user.patterns else {}),
        "Allow": list(user.allow),
        "Token": bool(user.token),
        "CreatedAt": rfc3339(user.created_at),
        "ExpiresAt": _time(user.expires_at),
        "LastUsedAt": _time(used if used >= user.created_at else 0),
    }
