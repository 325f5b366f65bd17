"""/shoal/ingress has the cluster's settings of the HTTP ingress, and the state of each node."""

import msgspec
from aiohttp import web
from msgspec.structs import asdict, replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.objects import Node
from cluster.objects.ingress import Edge, Ingress
from cluster.rbac import UserRole
from cluster.validation.acme import ca_certificates, check_acme, dns_domains
from cluster.validation.ingress import check_ingress, trusted_proxies
from manager.acme.records import retried
from manager.allocator.ports import check_ingress_ports
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read
from manager.constraint.expression import parse
from manager.constraint.ingress import node_state
from manager.store import Transaction, View


class Wanted(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request names the settings that change. Each field has the name of one of `Ingress` or `Edge`."""

    enabled: bool | None = None
    http_port: int | None = None
    https_port: int | None = None
    constraints: tuple[str, ...] | None = None
    trusted_proxies: tuple[str, ...] | None = None
    proxy_protocol: bool | None = None
    access_log: bool | None = None
    acme_directory: str | None = None
    acme_email: str | None = None
    acme_ca: str | None = None
    acme_profile: str | None = None
    acme_eab_id: str | None = None
    acme_eab_key: str | None = None
    acme_dns_server: str | None = None
    acme_dns_key: str | None = None
    acme_dns_command: str | None = None
    acme_dns_wait: str | None = None
    acme_dns_domains: tuple[str, ...] | None = None


@documented(returns=Json)
async def inspect_ingress(request: web.Request) -> web.Response:
    """Show the HTTP ingress's settings, and for each node whether it serves, or why not."""
    return answer(_shown((await read(request)).view))


@documented(body=Wanted, returns=Json)
async def update_ingress(request: web.Request) -> web.Response:
    """Change settings of the HTTP ingress.

    Settings that the body leaves out stay. The response is that of `GET /shoal/ingress`.
    """
    caller(request).require(UserRole.ADMIN)
    wanted = await body(request, Wanted)

    def write(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        ingress = _changed(cluster.ingress, wanted)
        check_ingress_ports(tx, ingress.ports - cluster.ingress.ports)
        if ingress != cluster.ingress:
            state = cluster.acme_state
            if _of_acme(ingress) != _of_acme(cluster.ingress):  # the cause of failures may be gone
                state = retried(state, {each.host for each in state.names}, request.app[ACCESS].clock.now())
            tx.update(replace(cluster, ingress=ingress, acme_state=state))

    await writes(request).update_retrying(write)
    return answer(_shown((await read(request)).view))


def _of_acme(ingress: Ingress) -> list[object]:
    return [value for name, value in asdict(ingress).items() if name.startswith("acme_")]


def _changed(ingress: Ingress, wanted: Wanted) -> Ingress:
    given = {
        name: value.strip() if isinstance(value, str) else value
        for name, value in asdict(wanted).items()
        if value is not None
    }
    if wanted.constraints is not None:
        given["constraints"] = tuple(dict.fromkeys(map(str, parse(wanted.constraints))))
    if wanted.trusted_proxies is not None:
        given["trusted_proxies"] = trusted_proxies(wanted.trusted_proxies)
    if wanted.acme_dns_domains is not None:
        given["acme_dns_domains"] = dns_domains(wanted.acme_dns_domains)
    if wanted.acme_dns_command:
        given["acme_dns_command"] = wanted.acme_dns_command.strip().replace("\r\n", "\n")
    if wanted.acme_ca:
        given["acme_ca"] = ca_certificates(wanted.acme_ca)
    edge = {name: given.pop(name) for name in Edge.__struct_fields__ if name in given}
    ingress = replace(ingress, edge=replace(ingress.edge, **edge), **given)
    check_ingress(ingress)
    check_acme(ingress)
    return ingress


def _shown(view: View) -> Json:
    ingress = cluster_of(view).ingress
    nodes = sorted(view.all(Node), key=lambda node: (node.description.hostname, node.id))
    return {
        "Enabled": ingress.enabled,
        "HttpPort": ingress.http_port,
        "HttpsPort": ingress.https_port,
        "Constraints": list(ingress.constraints),
        "TrustedProxies": list(ingress.edge.trusted_proxies),
        "ProxyProtocol": ingress.edge.proxy_protocol,
        "AccessLog": ingress.edge.access_log,
        "AcmeDirectory": ingress.acme_directory,
        "AcmeEmail": ingress.acme_email,
        "AcmeCaSet": bool(ingress.acme_ca),
        "AcmeProfile": ingress.acme_profile,
        "AcmeEabId": ingress.acme_eab_id,
        "AcmeDnsServer": ingress.acme_dns_server,
        "AcmeDnsKeySet": bool(ingress.acme_dns_key),
        "AcmeDnsCommandSet": bool(ingress.acme_dns_command),
        "AcmeDnsDomains": list(ingress.acme_dns_domains),
        "AcmeDnsWait": ingress.acme_dns_wait,
        "Nodes": [_node(ingress, node) for node in nodes],
    }


def _node(ingress: Ingress, node: Node) -> Json:
    state, message = node_state(ingress, node)
    return {
        "ID": node.id,
        "Hostname": node.description.hostname,
        "HttpPort": node.description.http_port,
        "HttpsPort": node.description.https_port,
        "State": state,
        "Message": message,
    }
