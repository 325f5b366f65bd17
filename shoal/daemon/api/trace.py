"""Serves `GET /shoal/network/trace`, which traces a packet's path on its sender's node."""

from contextlib import suppress
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web

from cluster.api.documented import Query, documented
from cluster.api.request import flag
from cluster.api.rules import NODE_VIEWER
from cluster.errors import Forbidden, InvalidArgument, NotFound, ShoalError
from cluster.rbac import UserRole
from cluster.values.addresses import is_node_local
from netplane.plane import NetPlane
from netplane.trace.model import Trace, parse_target
from shoal.daemon.manager.proxy import ManagerProxy, RemoteError
from worker.api.caller import ASKS
from worker.api.http import add_route, answer

_TIMEOUT_SECONDS = 50.0
"""The leader has one question at a time for the nodes, and each may take half of that."""
PROTOCOLS = ("tcp", "udp", "sctp")


def routes(app: web.Application, network: NetPlane, proxy: ManagerProxy) -> None:
    """Register the route of network traces."""

    @documented(
        Query("from", "A task, service or container, `host` or `outside`", required=True),
        Query("to", "A name or address, optionally with :PORT", required=True),
        Query("protocol", "tcp (default), udp or sctp"),
        Query("probe", "Also open a TCP connection", bool),
        returns=Trace,
    )
    async def trace(request: web.Request) -> web.Response:
        """Trace a packet's path, as `shoal network trace` does."""
        source, destination = request.query.get("from", ""), request.query.get("to", "")
        protocol = request.query.get("protocol", "tcp")
        if not source or not destination:
            raise InvalidArgument("say from where and to where: ?from=SRC&to=DST[:PORT]")
        if protocol not in PROTOCOLS:
            raise InvalidArgument(f"protocol {protocol!r} is none of {', '.join(PROTOCOLS)}")
        if flag(request, "probe"):
            _check_probe(destination)
        try:
            traced = await network.trace(source, destination, protocol, probe=flag(request, "probe"))
        except NotFound as error:
            try:
                traced = await _by_its_node(proxy, request.query_string)
            except NotFound:  # the managers don't know it either
                raise NotFound(f"{error}{await _of_service(proxy, source)}") from error
        else:
            if not traced.steps[0].checked:  # it runs elsewhere
                with suppress(ShoalError):
                    traced = await _by_its_node(proxy, request.query_string)
        told: dict[str, Any] = msgspec.to_builtins(traced)
        return answer(await _named(proxy, await _completed(proxy, traced, destination, told)))

    add_route(app, "GET", "/shoal/network/trace", trace, NODE_VIEWER)


def _check_probe(destination: str) -> None:
    """Raise Forbidden unless the caller may have it connected to. Names lead to containers and published
    ports only."""
    if not ASKS.get().may(UserRole.ADMIN) and is_node_local(parse_target(destination).address):
        raise Forbidden(
            f"{ASKS.get().name} may not probe {destination}: loopback and link-local addresses take the role "
            "admin. Trace without --probe"
        )


async def _by_its_node(proxy: ManagerProxy, query: str) -> Trace:
    """What the node says that runs the sender. Raises NotFound when no manager here knows one."""
    if not proxy.attached:
        raise NotFound("no manager is here to ask")
    try:
        told = await proxy.call("GET", f"/shoal/network/trace?{query}", timeout=_TIMEOUT_SECONDS)
    except RemoteError as error:
        raise (NotFound(str(error)) if error.status == NotFound.status else error) from error
    return msgspec.convert(told, Trace)


async def _completed(
    proxy: ManagerProxy, traced: Trace, destination: str, told: dict[str, Any]
) -> dict[str, Any]:
    """A name that this node does not know may be a service in networks that are not here."""
    last = traced.steps[-1]
    if last.stage != "name" or last.good:
        return told
    remark = await _of_service(proxy, destination.partition(":")[0].removeprefix("tasks."))
    if remark:
        told["Steps"][-1]["Text"] += remark
        told["Summary"] += remark
        told["Advice"] = told["Steps"][-1]["Advice"] = (
            "put both into one network: `docker service update --network-add NETWORK SERVICE`, or `docker "
            "network connect NETWORK CONTAINER` for a container and a network made with --attachable"
        )
    return told


async def _of_service(proxy: ManagerProxy, name: str) -> str:
    """Where a service is, as a further clause; "" if there is none, or no manager here to ask."""
    try:
        service = await _ask(proxy, f"/services/{quote(name, safe='')}")
        if service is None:
            return ""
        wanted = service["Spec"]["TaskTemplate"].get("Networks") or service["Spec"].get("Networks") or ()
        networks = [await _ask(proxy, f"/networks/{each['Target']}") for each in wanted]
    except ShoalError:
        return ""
    names = ", ".join(network["Name"] for network in networks if network is not None)
    return f"; there is a service {name}, in {f'networks {names}' if names else 'no network that has names'}"


async def _named(proxy: ManagerProxy, told: dict[str, Any]) -> dict[str, Any]:
    """With nodes' host names in place of their ids, if a manager is here to ask."""
    try:
        nodes = await _ask(proxy, "/nodes") or ()
    except ShoalError:
        return told
    text = msgspec.json.encode(told).decode()
    for node in nodes:
        text = text.replace(f" {node['ID']}", f" {node['Description']['Hostname']}")  # not in tasks' names
    named: dict[str, Any] = msgspec.json.decode(text)
    return named


async def _ask(proxy: ManagerProxy, path: str) -> Any:
    return await proxy.call("GET", path, timeout=2) if proxy.attached else None
