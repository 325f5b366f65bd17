"""Serves `/networks`, which lists this node's own networks together with the cluster's."""

import json
import logging
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web

from cluster.api.address_use import STATUS_SINCE
from cluster.api.consistency import CONSISTENCY, READ, STALE
from cluster.api.filters import Filters
from cluster.api.request import api_version, body, flag, parse_filters
from cluster.api.rules import DEPLOYER, OPERATOR, VIEWER
from cluster.cancellation import whole
from cluster.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError
from cluster.networks.drivers import BRIDGE, OVERLAY, PREDEFINED
from cluster.objects import Task
from cluster.protocol.dataplane import NetworkRecord
from cluster.rbac import UserRole
from cluster.seams import Clock
from cluster.spec import NetworkSpec
from cluster.system.turns import Pace
from cluster.validation.network_options import (
    ENABLE_IPV6,
    check_endpoint_options,
    check_network_options,
    with_families,
)
from cluster.values.timestamps import parse_timestamp
from netplane.errors import NetworkNotFound
from netplane.model import LocalNetwork
from netplane.networks.config_only import completed
from shoal.daemon.api.network_filters import FILTERS, PRUNE_FILTERS, check_filters, kept, listed
from shoal.daemon.api.network_visibility import own_tasks, sees_network
from shoal.daemon.api.networks_json import (
    balancer_json,
    containers_json,
    details_json,
    local_status,
    network_json,
    record_json,
)
from shoal.daemon.manager.proxy import ManagerProxy, RemoteError
from worker.api.caller import ASKS
from worker.api.http import add_route, answer, long_answer
from worker.api.shielded import while_client_waits
from worker.endpoints import EndpointSettings, NetworkMembers, check_endpoint
from worker.engine import Engine

log = logging.getLogger("shoal.api")

_SLASH = re.compile(r"/networks/?")
_ALONE = {
    "host": "cannot connect container to host network - container must be created in host network mode",
    "none": (
        "container cannot be connected to multiple networks with one of the networks in private (none) mode"
    ),
}


class ConnectRequest(msgspec.Struct, frozen=True, rename="pascal"):
    """This is the body of POST /networks/{id}/connect."""

    container: str = ""
    endpoint_config: EndpointSettings | None = None


class DisconnectRequest(msgspec.Struct, frozen=True, rename="pascal"):
    """This is the body of POST /networks/{id}/disconnect."""

    container: str = ""
    force: bool = False


class NetworksAPI:
    """This API serves local networks itself, and forwards swarm-scoped ones to the manager."""

    def __init__(
        self,
        engine: Engine,
        proxy: ManagerProxy,
        members: NetworkMembers,
        clock: Clock,
        tasks: Callable[[], Iterable[Task]] = tuple,
    ) -> None:
        """`tasks` returns this node's tasks."""
        self._tasks = tasks
        self._engine = engine
        self._proxy = proxy
        self._members = members
        self._clock = clock

    def routes(self, app: web.Application) -> None:
        """Register the network routes."""
        add_route(app, "GET", "/networks", self.index, VIEWER)
        add_route(app, "GET", "/networks/", self.index, VIEWER)
        add_route(app, "POST", "/networks/create", self.create, DEPLOYER)
        add_route(app, "POST", "/networks/prune", self.prune, OPERATOR)
        add_route(app, "GET", "/networks/{id:.+}", self.inspect, VIEWER)
        add_route(app, "DELETE", "/networks/{id:.+}", self.remove, DEPLOYER)
        add_route(app, "POST", "/networks/{id:.+}/connect", self.connect, OPERATOR)
        add_route(app, "POST", "/networks/{id:.+}/disconnect", self.disconnect, OPERATOR)

    async def index(self, request: web.Request) -> web.Response:
        """Serve GET /networks."""
        wanted = parse_filters(request, FILTERS)
        check_filters(wanted)
        networks = [
            network_json(network)
            async for network in Pace().each(list(self._engine.network.networks().values()))
            if _seen(network)
            and listed(
                network, wanted, in_use="dangling" in wanted and self._in_use(network.id, network.name)
            )
        ]
        if not self._proxy.attached:
            async for record in Pace().each(list(self._records())):
                shown = record_json(record)
                if kept(shown, wanted, in_use=True):
                    networks.append(shown)
            return await long_answer(networks)
        clusters, headers = await self._ask(request, _SLASH.sub("/networks", request.raw_path, 1))
        response = await long_answer(networks + clusters)
        if READ in headers:
            response.headers[READ] = headers[READ]
        return response

    async def create(self, request: web.Request) -> web.StreamResponse:
        """Serve POST /networks/create."""
        spec = await body(request, NetworkSpec)
        asked = msgspec.json.decode(await request.read() or b"{}") or {}
        ipv6_given = any(key.lower() == "enableipv6" and asked[key] is not None for key in asked)
        in_swarm = spec.driver == OVERLAY or spec.scope == "swarm" or spec.ingress
        if in_swarm and not spec.config_only:  # settings alone belong to a node, whatever the driver
            local = self._local(spec.name)
            if local is not None and local.name == spec.name and spec.name not in PREDEFINED:
                raise Conflict(f"network with name {spec.name} already exists")
            if spec.driver == OVERLAY and spec.scope not in ("", "swarm"):
                raise InvalidArgument(
                    f"networks of driver {spec.driver} are of scope swarm, not {spec.scope}"
                )
            options = {**self._engine.network.defaults.options.get(spec.driver, {}), **(spec.options or {})}
            if ipv6_given and not spec.enable_ipv6:  # the manager can't tell this from a missing field
                options.pop(ENABLE_IPV6, None)
            if options == (spec.options or {}):
                return await self._proxy.forward(request)
            asked = {key: value for key, value in asked.items() if key.lower() != "options"}
            return await self._proxy.forward(request, msgspec.json.encode({**asked, "Options": options}))
        ASKS.get().require(UserRole.OPERATOR, everywhere=True)
        if spec.scope not in ("", "local"):
            raise InvalidArgument(f"invalid network scope {spec.scope!r}: local or swarm")
        if self._proxy.attached and spec.name and await self._named_in_cluster(spec.name):
            raise Conflict(f"network with name {spec.name} already exists")
        defaults = self._engine.network.defaults
        effective = completed(spec, self._local)
        effective = effective if spec.config_only else defaults.network(effective)
        warnings = check_network_options(effective, spec.driver or BRIDGE)
        if not (spec.config_from and spec.config_from.network):
            spec = with_families(spec, effective.options or {}, ipv6_given=ipv6_given)
        network = await self._engine.network.create_network(spec)
        for warning in warnings:  # the docker command does not show them
            log.warning(warning, extra={"network": network.name})
        return answer({"Id": network.id, "Warning": "; ".join(warnings)}, status=201)

    async def _named_in_cluster(self, name: str) -> bool:
        """As far as this node's manager knows: a node goes on by itself while the cluster has no leader."""
        try:
            networks, _ = await self._proxy.ask("GET", "/networks", headers={CONSISTENCY: STALE})
        except ShoalError:
            return False
        return any(network["Name"] == name for network in networks)

    async def inspect(self, request: web.Request) -> web.StreamResponse:
        """Serve GET /networks/{id}. A local network comes first, unless the scope says otherwise."""
        name, scope = request.match_info["id"], request.query.get("scope", "")
        verbose = flag(request, "verbose")
        local = self._local(name) if scope in ("", "local") else None
        if local is None and scope in ("", "swarm"):
            shown, headers = await self._cluster_network(request, name)
            if shown is not None:
                tasks, services = self._own(shown["Id"])
                shown["Containers"] = {
                    **containers_json(self._engine, shown["Id"], tasks),
                    **balancer_json(self._engine, shown["Id"], shown["Name"]),
                }
                own = await details_json(self._engine, shown["Id"], verbose=verbose, services=services)
                shown = {**own, **shown}  # a manager knows more
                response = answer(shown)
                if READ in headers:
                    response.headers[READ] = headers[READ]
                return response
        if local is None and scope in ("", "local"):
            local = self._local(name, prefix=True)
        if local is None:
            raise self._no_such(name)
        own = await details_json(self._engine, local.id, verbose=verbose)
        if api_version(request) >= STATUS_SINCE:
            own["Status"] = local_status(self._engine, local)
        containers = {} if ASKS.get().stacks else containers_json(self._engine, local.id)
        return answer({**network_json(local), "Containers": containers, **own})

    def _records(self) -> list[NetworkRecord]:
        """The cluster's networks that this node knows and the caller may know of."""
        stacks = ASKS.get().stacks
        return [each for each in self._engine.cluster_networks().values() if sees_network(each, stacks)]

    def _own(self, network_id: str) -> tuple[set[str] | None, set[str] | None]:
        """The ids of the caller's tasks on this node, and of the caller's services; None: all are."""
        if not (stacks := ASKS.get().stacks):
            return None, None
        tasks, known = own_tasks(self._tasks(), stacks), self._engine.network.known(network_id)
        services = {each.service_id for each in known.services if each.stack in stacks} if known else set()
        return {task.id for task in tasks}, services

    def _no_such(self, name: str) -> NotFound:
        """For a network of this node where one of the swarm is asked for, as docker does for a service's,
        with dockerd's words for it."""
        if (own := self._local(name)) is None:
            return NetworkNotFound(name)
        return NotFound(
            f"network {own.name} not found in the swarm: it is this node's own. The network {own.name} "
            "cannot be used with services. Only networks scoped to the swarm can be used, such as those "
            "created with the overlay driver."
        )

    async def remove(self, request: web.Request) -> web.StreamResponse:
        """Serve DELETE /networks/{id}."""
        name = request.match_info["id"]
        local = self._local(name)
        if local is None and self._proxy.attached:
            try:
                await self._proxy.call("DELETE", f"/networks/{quote(name, safe='')}")
                return web.Response(status=204)
            except RemoteError as error:
                if error.status != 404:
                    raise
        local = local or self._local(name, prefix=True)
        if local is None:
            raise NetworkNotFound(name)
        ASKS.get().require(UserRole.OPERATOR, everywhere=True)
        await self._engine.network.remove_network(local.id)
        return web.Response(status=204)

    @while_client_waits
    async def prune(self, request: web.Request) -> web.Response:
        """Serve POST /networks/prune, which removes the networks that nothing uses."""
        wanted = parse_filters(request, PRUNE_FILTERS)
        before = wanted.until(self._clock.now())
        removed: list[str] = []
        for network in list(self._engine.network.networks().values()):
            free = not network.predefined and not self._in_use(network.id, network.name)
            young = before is not None and network.created_at >= before
            if not free or young or not kept(network_json(network), wanted, in_use=False):
                continue
            try:
                await whole(self._engine.network.remove_network(network.id))
            except ShoalError:  # somebody uses it now, or takes settings from it
                continue
            removed.append(network.name)
        if self._proxy.attached:
            removed += await self._prune_cluster(wanted, before)
        if removed:
            self._engine.events.tell("network", "prune", "", {"reclaimed": "0"})
        return answer({"NetworksDeleted": removed or None})

    def _in_use(self, id: str, name: str) -> bool:
        """Whether this node needs a network. A container that restarts is not in it between two runs."""
        return bool(self._engine.network.residents(id) or {id, name} & self._members.needed_networks())

    async def _prune_cluster(self, wanted: Filters, before: int | None) -> list[str]:
        query = quote(json.dumps({"dangling": ["true"]}))
        removed: list[str] = []
        for entry in await self._proxy.call("GET", f"/networks?filters={query}"):
            young = before is not None and parse_timestamp(entry["Created"]) >= before
            free = not entry["Ingress"] and not self._in_use(entry["Id"], entry["Name"])
            if not free or young or not kept(entry, wanted, in_use=False):
                continue
            try:
                await self._proxy.call("DELETE", f"/networks/{entry['Id']}")
            except RemoteError:  # used meanwhile, or gone
                continue
            removed.append(entry["Name"])
        return removed

    async def connect(self, request: web.Request) -> web.Response:
        """Serve POST /networks/{id}/connect."""
        asked = await body(request, ConnectRequest)
        settings = asked.endpoint_config or EndpointSettings()
        network_id, local = await self._resolved(request)
        config, _ = self._members.find(asked.container)
        if local is not None:
            if local.name in _ALONE and local.predefined:
                raise Forbidden(_ALONE[local.name])
            if local.spec.config_only:
                raise Forbidden(
                    f"network {local.name} only holds settings for others: it takes no containers"
                )
            check_endpoint(local, settings)
        for warning in check_endpoint_options(settings.driver_opts or ()):  # the answer has no body
            log.warning(warning, extra={"container": config.id})
        await self._members.connect(config.id, network_id, settings)
        return web.Response()

    async def disconnect(self, request: web.Request) -> web.Response:
        """Serve POST /networks/{id}/disconnect."""
        asked = await body(request, DisconnectRequest)
        network_id, local = await self._resolved(request)
        try:
            config, _ = self._members.find(asked.container)
        except NotFound as error:
            if not asked.force:
                raise
            places = balancer_json(self._engine, network_id, self._engine.network_name(network_id))
            if asked.container not in {place["Name"] for place in places.values()}:
                raise NotFound(f"endpoint {asked.container} not found") from error
            return web.Response()  # clients clear a network before they remove it; this place goes with it
        if local is not None and local.predefined and local.name in _ALONE:
            raise Forbidden(f"container cannot be disconnected from {local.name} network")
        if config.id not in {*self._members.members(network_id), *self._engine.network.residents(network_id)}:
            name = self._engine.network_name(network_id)
            raise Forbidden(f"container {config.id} is not connected to network {name}")
        await self._members.disconnect(config.id, network_id, force=asked.force)
        return web.Response()

    async def _resolved(self, request: web.Request) -> tuple[str, LocalNetwork | None]:
        """The network that a request names: its id, and it itself if it is local."""
        name = request.match_info["id"]
        local = self._local(name)
        if local is None:
            shown, _ = await self._cluster_network(request, name, f"/networks/{quote(name, safe='')}")
            if shown is not None:
                return shown["Id"], None
            local = self._local(name, prefix=True)
        if local is None:
            raise NetworkNotFound(name)
        return local.id, local

    def _local(self, name: str, *, prefix: bool = False) -> LocalNetwork | None:
        if not prefix:
            try:
                network = self._engine.network.network(name)
            except NotFound:
                return None
            return network if _seen(network) else None
        matching = [
            each
            for each in self._engine.network.networks().values()
            if name and each.id.startswith(name) and _seen(each)
        ]
        if len(matching) > 1:
            raise InvalidArgument(
                f"network {name} is ambiguous ({len(matching)} matches found based on ID prefix)"
            )
        return matching[0] if matching else None

    async def _cluster_network(
        self, request: web.Request, name: str, path: str = ""
    ) -> tuple[dict[str, Any] | None, Mapping[str, str]]:
        """A network of the cluster's; as far as this node knows it if it has no manager."""
        if not self._proxy.attached:
            records = self._records()
            for matches in (
                [each for each in records if name in (each.id, each.name)],
                [each for each in records if name and each.id.startswith(name)],
            ):
                if len(matches) == 1:
                    return record_json(matches[0]), {}
            return None, {}
        try:
            return await self._ask(request, path or request.raw_path)
        except RemoteError as error:
            if error.status != 404:
                raise
            return None, {}

    async def _ask(self, request: web.Request, path: str) -> tuple[Any, Mapping[str, str]]:
        wanted_read = request.headers.get(CONSISTENCY)
        return await self._proxy.ask("GET", path, headers={CONSISTENCY: wanted_read} if wanted_read else None)


def _seen(network: LocalNetwork) -> bool:
    """Whether the caller may know of it: users of single stacks know the predefined ones only."""
    return not ASKS.get().stacks or network.predefined
