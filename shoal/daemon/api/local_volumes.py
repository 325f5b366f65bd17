"""A manager's shoald finds and removes the local volumes of all nodes, by asking the nodes themselves."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import Query, documented
from cluster.api.request import flag
from cluster.api.rules import OPERATOR, VIEWER
from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
from cluster.seams import SECOND
from cluster.volumes import calls
from cluster.volumes.backup import Host
from cluster.volumes.catalog import Catalog, Listing, Listings, LocalChange, Permit, Standing
from cluster.volumes.replicated import Located, Named
from shoal.daemon.manager.proxy import ManagerProxy, NoManagerHere
from worker.api.caller import ASKS
from worker.api.http import add_route, answer
from worker.replicated_volumes.copying.link import HELLO, Done, Link, LinkBroken, Order, linked
from worker.replicated_volumes.managers import Managers
from worker.volumes.store import check_name

_PATH = "/shoal/local-volumes"
_NODES_AT_ONCE = 32
_ANSWER_SECONDS = 10
_MEASURE_ALL, _MEASURE_ONE = 3 * SECOND, 20 * SECOND


@asynccontextmanager
async def ordered(managers: Managers, there: Located, name: str, order: Order) -> AsyncIterator[Link]:
    """Give a node an order about a volume. Raises ShoalError."""
    async with managers.copy(name, there.node_id, address=there.address) as stream:
        frames = aiter(stream)
        if await anext(frames, b"") != HELLO:
            raise Unavailable(f"{there.hostname}, which has volume {name}, does not answer")
        async with linked(stream, frames) as link:
            await link.send_message(replace(order, ticket=there.ticket, sync=there.sync, user=ASKS.get()))
            try:
                yield link
            except LinkBroken as error:
                raise Unavailable(
                    f"the connection to {there.hostname} broke off: `shoal volume inspect {name}` "
                    "shows how the volume is, and the same command tries again"
                ) from error


class LocalVolumesAPI:
    """Nodes say what they have, and the managers who uses it."""

    def __init__(self, managers: Managers, proxy: ManagerProxy) -> None:
        self._managers, self._proxy = managers, proxy

    def routes(self, app: web.Application) -> None:
        """Register the routes of local volumes. Their export and import are those of replicated ones."""
        add_route(app, "GET", _PATH, self.list_, VIEWER)
        add_route(app, "DELETE", f"{_PATH}/{{name}}", self.remove, OPERATOR)

    @documented(
        Query("name", "Only the volumes of this name, or the folders of this path"),
        Query("size", "Have the nodes measure the volumes", bool),
        returns=Catalog,
    )
    async def list_(self, request: web.Request) -> web.Response:
        """List the local volumes of all nodes, and the bound folders that services have claimed."""
        name = request.query.get("name", "")
        within = (_MEASURE_ONE if name else _MEASURE_ALL) if flag(request, "size") else 0
        return answer(msgspec.to_builtins(await self._catalog(name, within)))

    @documented(
        Query("node", "The volume's node, by name or id; required"),
        Query("force", "Remove it although a service without tasks would use it", bool),
        status=204,
    )
    async def remove(self, request: web.Request) -> web.Response:
        """Remove a node's local volume, with its data. No task is held to that node by it any more."""
        check_name(name := request.match_info["name"])
        if not request.query.get("node"):
            raise InvalidArgument(f"say from which node volume {name} is to be removed")
        there = await self._named(name, request.query["node"])
        listing = await self._listing(there, name, 0)
        known = await self._joined(Listings({there.node_id: listing}, {}, name))
        if all(each.node_id != there.node_id for each in known.volumes):
            raise NotFound(f"{there.hostname} has no local volume {name}")
        change = LocalChange(name=name, node_id=there.node_id, remove=True, force=flag(request, "force"))
        await self.permit(change)
        async with ordered(self._managers, there, name, Order("remove-local")) as link:
            await link.hear(Done)
            await link.ended()
        await self.follow(change)
        return web.Response(status=204)

    async def locate(self, name: str, node: str) -> Located | None:
        """Return the node whose local volume a user means; None if the name is no local volume's.

        Raises InvalidArgument if several have one and no `node` is named; Conflict if it is not reached.
        """
        check_name(name)
        if node:
            return await self._named(name, node)
        if not self._proxy.attached or await self._is_replicated(name):
            return None
        volumes = (await self._catalog(name, 0)).volumes
        # A volume on a blank disk exists, though its data is missing.
        existing = (each for each in volumes if each.status is not Standing.MISSING or each.created_at)
        volumes = tuple(existing) or volumes
        if len(volumes) > 1:
            hosts = [each.node for each in volumes]
            refusal = InvalidArgument(f"{', '.join(hosts)} each have a local volume {name}")
            raise refusal.choosing("--node", hosts)
        if volumes and (only := volumes[0]).unreached:
            raise Conflict(
                f"volume {name} is on {only.node} ({only.unreached}): wait for it, or import the volume on "
                f"another node, such as this one: `shoal volume import {name} FILE --node self`"
            )
        return await self._named(name, volumes[0].node_id) if volumes else None

    async def permit(self, change: LocalChange) -> Permit:
        """Ask the managers for a change. Raises ShoalError with their reason."""
        return msgspec.convert(await self._post("permit", change), Permit)

    async def follow(self, change: LocalChange) -> None:
        """Tell the managers of a change that the node has made. Raises ShoalError."""
        try:
            await self._post("follow", change)
        except ShoalError as error:
            done = "removed" if change.remove else "imported"
            raise Conflict(
                f"volume {change.name} was {done}, but its services may not follow: {error}"
            ) from error

    async def _is_replicated(self, name: str) -> bool:
        try:
            await self._proxy.call("GET", f"/shoal/volumes/{name}")
        except ShoalError as error:
            if error.status != 404:
                raise
            return False
        return True

    async def _hosts(self) -> tuple[Host, ...]:
        return (await calls.SURVEY(self._managers, Named(""))).hosts

    async def _named(self, name: str, node: str) -> Located:
        hosts = await self._hosts()
        named = [each for each in hosts if node in (each.hostname, each.node_id)]
        if not named and self._proxy.attached:  # the survey has only the ids of nodes that share a hostname
            listed = await self._proxy.call("GET", "/nodes")
            ids = {each["ID"] for each in listed if each["Description"].get("Hostname") == node}
            named = [each for each in hosts if each.node_id in ids]
        if not named:
            raise NotFound(f"node {node} not found")
        if len(named) > 1:
            refusal = InvalidArgument(f"several nodes are named {node}")
            raise refusal.choosing("--node", [each.node_id for each in named])
        if named[0].problem:
            raise Conflict(f"volume {name} on {named[0].hostname} can't be reached: {named[0].problem}")
        return Located(named[0].node_id, named[0].hostname)

    async def _catalog(self, name: str, within: int) -> Catalog:
        if not self._proxy.attached:
            raise NoManagerHere(self._proxy.refusal)
        listings, turns = Listings({}, {}, name), asyncio.Semaphore(_NODES_AT_ONCE)

        async def ask(host: Host) -> None:
            try:
                if host.problem:
                    raise Unavailable(host.problem)
                async with turns:
                    there = Located(host.node_id, host.hostname)
                    listings.answers[host.node_id] = await self._listing(there, name, within)
            except ShoalError as error:
                listings.problems[host.node_id] = str(error)

        await asyncio.gather(*map(ask, await self._hosts()))
        return await self._joined(listings)

    async def _listing(self, there: Located, name: str, within: int) -> Listing:
        order = Order("list-local", measure_for=within)
        try:
            async with (
                asyncio.timeout(_ANSWER_SECONDS + within / SECOND),
                ordered(self._managers, there, name, order) as link,
            ):
                return await link.hear(Listing)
        except OSError as error:  # a timeout too
            raise Unavailable(f"{there.hostname} does not answer") from error

    async def _joined(self, listings: Listings) -> Catalog:
        return msgspec.convert(await self._post("catalog", listings), Catalog)

    async def _post(self, action: str, request: msgspec.Struct) -> Any:
        return await self._proxy.call("POST", f"{_PATH}/{action}", msgspec.to_builtins(request))
