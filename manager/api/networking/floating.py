"""/shoal/ingress/addresses has the floating addresses. Only admins change them: a command runs as root."""

from ipaddress import ip_address, ip_network

import msgspec
from aiohttp import web
from msgspec.structs import asdict, replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.objects import FloatingAddress, Node
from cluster.objects.floating_address import COMMAND_TIMEOUT
from cluster.rbac import UserRole
from cluster.validation.floating_address import MAX_FLOATING_ADDRESSES, check_floating_address, floating_ip
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read
from manager.constraint.expression import parse
from manager.floating.decide import floating_addresses
from manager.floating.overlap import network_around
from manager.floating.standing import Standing, standings
from manager.store import Transaction, View


class Wanted(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request gives a whole definition. `timeout` is in nanoseconds."""

    address: str
    interface: str = ""
    command: str = ""
    timeout: int = COMMAND_TIMEOUT
    constraints: tuple[str, ...] = ()


def shown(request: web.Request, view: View) -> list[Standing]:
    """Return the addresses as the caller may see them; only on the leader."""
    access, admin = request.app[ACCESS], caller(request).may(UserRole.ADMIN)
    return standings(view, access.board.floating, access.clock.monotonic(), admin=admin)


@documented(returns=list[Standing])
async def list_addresses(request: web.Request) -> web.Response:
    """List the floating addresses, with their holders and problems."""
    return answer(shown(request, (await read(request)).view))


@documented(body=Wanted, returns=Json)
async def add_address(request: web.Request) -> web.Response:
    """Add a floating address, or replace its options.

    Its holder stays.
    """
    caller(request).require(UserRole.ADMIN)
    asked = await body(request, Wanted)
    wanted = replace(FloatingAddress(**asdict(asked)), address=floating_ip(asked.address))
    check_floating_address(wanted)
    parse(wanted.constraints)

    def write(tx: Transaction) -> None:
        _check_free(tx, wanted.address)
        known = {each.address: each for each in floating_addresses(tx)}
        known[wanted.address] = replace(wanted, holder=known.get(wanted.address, wanted).holder)
        if len(known) > MAX_FLOATING_ADDRESSES:
            raise InvalidArgument(f"a cluster has {MAX_FLOATING_ADDRESSES} floating addresses at most")
        tx.update(replace(cluster_of(tx), floating_addresses=tuple(known.values())))

    await writes(request).update_retrying(write)
    return answer({"Address": wanted.address})


@documented(status=204)
async def remove_address(request: web.Request) -> web.Response:
    """Remove a floating address, which its holder then gives up."""
    caller(request).require(UserRole.ADMIN)
    address = floating_ip(request.match_info["address"])

    def write(tx: Transaction) -> None:
        others = tuple(each for each in floating_addresses(tx) if each.address != address)
        if others == floating_addresses(tx):
            raise NotFound(f"{address} is no floating address: `shoal ingress address ls` lists them")
        tx.update(replace(cluster_of(tx), floating_addresses=others))

    await writes(request).update_retrying(write)
    return web.Response(status=204)


def _check_free(view: View, address: str) -> None:
    if network := network_around(view, address):
        raise Conflict(f"{address} is in {network}: choose one outside it")
    for node in view.all(Node):
        name = node.display_name
        if address in node.addresses:
            raise Conflict(f"{address} is the own address of node {name}: choose an unused one")
        for subnet in (ip_network(each.subnet) for each in node.subnets if each.link):
            ends = subnet.network_address, subnet.broadcast_address
            if subnet.num_addresses > 2 and ip_address(address) in ends:
                raise InvalidArgument(f"{address} is the first or last address of {subnet}: choose another")
