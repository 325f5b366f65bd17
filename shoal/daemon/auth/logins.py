"""Keeps the logins of browsers at this node. A link works once, and is exchanged for a session.

Both are tokens that stand for the credential of whoever asked, so they have its rights as these are now, and
end with it. Only digests are stored.
"""

import asyncio
import logging
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.errors import Forbidden, Unauthorized
from cluster.objects.user import Credential
from cluster.rbac import Caller, UserRole, digest, new_token
from cluster.seams import SECOND, Random
from cluster.system.state_files import json_of, read_or_report
from cluster.system.wall_clock import is_future
from shoal.daemon.auth.users import KnownUsers
from shoal.daemon.membership import write_file

log = logging.getLogger("shoal.daemon.auth.logins")

LINK_LIFETIME = 5 * 60 * SECOND
SESSION_LIFETIME = 12 * 3600 * SECOND
MAX_LOGINS = 20
"""A user has so many links, and so many sessions. The oldest makes room."""
LINK_ROUTE = "/shoal/web/session"
"""A POST to this path is all that a link is good for."""
LINK, SESSION = "shoal-link-", "shoal-session-"
LINK_GONE = "this link was used or has expired: `shoal web` prints a new one"
SESSION_GONE = "this login has ended: `shoal web` prints a link for a new one"


class _Login(msgspec.Struct, frozen=True):
    kind: str
    """`LINK` or `SESSION`."""
    expires_at: int
    caller: Caller
    """Who asked for the link. These rights count only if a socket gave them, and no credential."""
    token_digest: str = ""
    certificate_name: str | None = None


def is_login(token: str) -> bool:
    """Return whether a token is a link or a session, and not a user's own."""
    return token.startswith((LINK, SESSION))


class Logins:
    """The logins are in `file` too, so that they outlast a restart."""

    def __init__(self, users: KnownUsers, file: Path, rng: Random) -> None:
        self._users, self._file, self._rng = users, file, rng
        self._by_digest = self._read()
        self._writing = asyncio.Lock()

    def caller(self, credential: Credential, address: str = "") -> Caller | None:
        """Return the caller behind a credential of any kind, or None if it is not valid."""
        if not is_login(credential.token):
            return self._users.caller(credential, address)
        login, now = self._by_digest.get(digest(credential.token)), self._users.clock.now()
        if login is None or login.expires_at <= now:
            return None
        if is_future(login.expires_at - (LINK_LIFETIME if login.kind == LINK else SESSION_LIFETIME), now):
            return None  # it would last for as long as the clock was ahead
        caller: Caller | None
        if login.token_digest:
            user = next((each for each in self._users.latest if each.token == login.token_digest), None)
            caller = None if user is None or user.expired(now) else user.caller(address)
        elif login.certificate_name is not None:
            caller = self._users.caller(Credential(name=login.certificate_name), address)
        else:
            caller = replace(login.caller, address=address)
        return caller if caller is not None and caller.may(UserRole.VIEWER) else None

    async def new_link(self, caller: Caller, credential: Credential | None) -> tuple[str, int]:
        """Return a link's secret, and when it expires. Raises Forbidden, OSError."""
        login = _Login(LINK, self._users.clock.now() + LINK_LIFETIME, caller)
        if credential is None:
            return await self._add(replace(login, caller=replace(caller, name=caller.name or caller.address)))
        if is_login(credential.token):  # or a session would never have to end
            raise Forbidden("a login can't make another one: use `shoal web`, or your own token")
        if credential.token:
            return await self._add(replace(login, token_digest=digest(credential.token)))
        return await self._add(replace(login, certificate_name=credential.name))

    async def new_session(self, link: str) -> tuple[str, int]:
        """Use a link up; return the session's token, and when it expires. Raises Unauthorized, OSError."""
        login = self._by_digest.pop(digest(link), None) if link.startswith(LINK) else None
        if login is None:
            raise Unauthorized(LINK_GONE)
        return await self._add(
            replace(login, kind=SESSION, expires_at=self._users.clock.now() + SESSION_LIFETIME)
        )

    async def end(self, token: str) -> None:
        """End a session. Raises OSError."""
        if self._by_digest.pop(digest(token), None) is not None:
            await self._write()

    async def end_all(self) -> None:
        """End all sessions and links. Raises OSError."""
        if self._by_digest:
            self._by_digest = {}
            await self._write()

    async def _add(self, login: _Login) -> tuple[str, int]:
        token, now = login.kind + new_token(self._rng).removeprefix("shoal-"), self._users.clock.now()
        kept = {key: each for key, each in self._by_digest.items() if each.expires_at > now}
        kept[digest(token)] = login
        owner = login.kind, login.caller.name
        for key in [key for key, each in kept.items() if (each.kind, each.caller.name) == owner][
            :-MAX_LOGINS
        ]:
            del kept[key]
        self._by_digest = kept
        await self._write()
        return token, login.expires_at

    async def _write(self) -> None:
        async with self._writing:
            await asyncio.to_thread(write_file, self._file, msgspec.json.encode(self._by_digest))

    def _read(self) -> dict[str, _Login]:
        return (
            read_or_report(self._file, json_of(dict[str, _Login]), "the web page's logins have ended") or {}
        )
