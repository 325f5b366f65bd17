"""Caches the cluster's users on this node, in memory and on disk."""

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

import aiohttp
import msgspec

from cluster.errors import ShoalError, Unavailable
from cluster.objects import User, by_certificate, by_token
from cluster.objects.user import Credential, caller_with
from cluster.protocol.codec import UNREADABLE
from cluster.protocol.membership import Membership
from cluster.protocol.messages import UsersChanged
from cluster.rbac import Caller
from cluster.seams import SECOND, Clock
from cluster.system.state_files import json_of, read_or_report, read_state
from manager.rpc.join import posting
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.membership import MembershipStore, write_file

log = logging.getLogger("shoal.daemon.auth.users")

FRESH = 2 * SECOND
"""The managers' answer is reused for this long, so a removed user may go on until then."""
_LATEST = SECOND // 10
_TIMEOUT_SECONDS = 3.0
_ASKING = aiohttp.ClientTimeout(total=_TIMEOUT_SECONDS, sock_connect=1.0)
LAG = 60 * SECOND
"""The file may lag this far behind, so that a request costs no write."""


class LastUses:
    """Remembers when each user last asked this node, also over a restart: Unix times in ns by name."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._written = self._read()
        self._times = dict(self._written)

    def note(self, name: str, now: int) -> None:
        """Note a request of this user's."""
        self._times[name] = now

    async def of(self, names: Collection[str]) -> dict[str, int]:
        """Return the times of these users, forget all others, and write the file if it is too far behind."""
        self._times = {name: time for name, time in self._times.items() if name in names}
        times = dict(self._times)
        if any(time - self._written.get(name, 0) > LAG for name, time in times.items()):
            self._written = times
            try:
                await asyncio.to_thread(write_file, self._file, msgspec.json.encode(times))
            except OSError as error:
                log.warning("can't write the times of users' last requests", extra={"reason": str(error)})
        return times

    def _read(self) -> dict[str, int]:
        return (
            read_or_report(self._file, json_of(dict[str, int]), "the times of users' last requests are lost")
            or {}
        )


class _Kept(msgspec.Struct, frozen=True):
    """The file `users.json`."""

    cluster_id: str = ""
    users: tuple[User, ...] = ()
    version: int = 0
    """Of the cluster object, when a session told of them last: no manager that is behind it is believed."""


class KnownUsers:
    """Takes the users from the agent's session, and asks for them when a request has a certificate or
    token."""

    def __init__(
        self,
        proxy: ManagerProxy,
        store: MembershipStore,
        membership: Callable[[], Membership | None],
        clock: Clock,
    ) -> None:
        self._proxy = proxy
        self._store = store
        self._membership = membership
        self.clock = clock
        self._file = store.root / "users.json"
        self._kept: _Kept | None = None
        self._asked: int | None = None
        self._answered = 0
        """A manager's answer gave the cached users as of this version; the session may lag behind it."""
        self._asking = asyncio.Lock()
        self._uses = LastUses(store.root / "users-seen.json")
        self.by_session = False
        """This says whether the present session has told of the users, and so pushes each change."""
        self.heard = asyncio.Event()
        """This event is set whenever a manager has told the users."""

    @property
    def latest(self) -> tuple[User, ...]:
        """Return the users as they were last known."""
        return tuple(user for user in self._known().users if not user.removed)

    def caller(self, credential: Credential, address: str = "") -> Caller | None:
        """Return the caller that a credential belongs to by the cached users, or None."""
        return caller_with(self._known().users, credential, self.clock.now(), address)

    def used(self, credential: Credential) -> None:
        """Note that a request has come with a valid credential."""
        users = self._known().users
        user = (
            by_token(users, credential.token) if credential.token else by_certificate(users, credential.name)
        )
        if user is not None and not user.removed:
            self._uses.note(user.name, self.clock.now())

    async def last_used(self) -> Mapping[str, int]:
        """Return when each user made the latest request here (Unix time, ns)."""
        return await self._uses.of({user.name for user in self.latest})

    def session_opened(self) -> None:
        """Note that this session has not told of the users yet."""
        self.by_session = False

    def told(self, message: UsersChanged) -> None:
        """Take the leader's users, unless a manager has answered with newer ones. A session's first are
        always taken: a restore goes back."""
        if (node := self._membership()) is None:
            return
        if not self.by_session or message.version >= self._answered:
            self._answered = 0
        self._keep(
            _Kept(node.cluster_id, self._known().users if self._answered else message.users, message.version)
        )
        self.by_session = True

    def _keep(self, kept: _Kept) -> None:
        before, self._kept = self._kept, kept
        self.heard.set()
        if kept == before or not (kept.users or self._file.exists()):
            return
        try:
            write_file(self._file, msgspec.json.encode(kept))
        except OSError as error:
            log.error(
                "can't write the users: after a restart this node knows older ones, until a manager answers",
                extra={"reason": str(error)},
            )

    def _known(self) -> _Kept:
        node = self._membership()
        if node is None:
            self._kept = None
            return _Kept()
        if self._kept is None:
            self._kept = self._read()
        return self._kept if self._kept.cluster_id == node.cluster_id else _Kept()

    async def with_token(self, token: str) -> User | None:
        """Return a token's owner. For an unknown token, which may be new, the managers are asked again."""
        return by_token(await self.all(), token) or by_token(await self.all(_LATEST), token)

    async def all(self, fresh: int = FRESH) -> tuple[User, ...]:
        """Return the users as a manager last reported them; an answer is reused for `fresh` ns."""
        if (node := self._membership()) is None:
            return ()
        async with self._asking:
            now = self.clock.monotonic()
            if self._asked is None or now - self._asked > fresh or not self._of(node):
                await self._ask(node)
                self._asked = self.clock.monotonic()
        return self.latest

    def _of(self, node: Membership) -> bool:
        return self._kept is not None and self._kept.cluster_id == node.cluster_id

    async def _ask(self, node: Membership) -> None:
        since, before = self._known().version, self._kept
        query = f"?since={since}&versioned"
        try:
            said = await (self._own_manager(query) if self._proxy.attached else self._others(node, query))
            answer = msgspec.convert(said, UsersChanged)
        except (ShoalError, OSError, TimeoutError, *UNREADABLE) as error:
            log.warning(
                "no manager says which users there are: going by what this node knew",
                extra={"reason": str(error) or type(error).__name__},
            )
            return
        # The session may have told meanwhile.
        if self._kept is before or answer.version > self._known().version:
            self._answered = answer.version
            self._keep(_Kept(node.cluster_id, answer.users, self._known().version))

    async def _own_manager(self, query: str) -> object:
        return await self._proxy.call("GET", f"/internal/users{query}", timeout=_TIMEOUT_SECONDS)

    async def _others(self, node: Membership, query: str) -> object:
        why = "this node knows none"
        async with posting(self._store.identity(), _ASKING) as post:
            for manager in node.managers:
                try:
                    said = await post(manager.address, f"/users/{node.node_id}{query}", b"")
                except (OSError, TimeoutError) as error:
                    why = f"{manager.address}: {str(error) or type(error).__name__}"
                    continue
                if said.status < 400:
                    return msgspec.json.decode(said.text)
                why = f"{manager.address}: {said.text[:200]}"
        raise Unavailable(why)

    def _read(self) -> _Kept:
        advice = "this node can't read the users until it connects to a manager, which sends them again"
        return read_state(self._file, json_of(_Kept), advice) or _Kept()
