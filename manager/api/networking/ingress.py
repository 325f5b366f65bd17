"""/shoal/ingress has the cluster's settings of the HTTP ingress, and each node's state and access log."""

from collections.abc import Iterable, Iterator

import msgspec
from aiohttp import web
from msgspec.structs import asdict, replace

from cluster.api.documented import Query, documented
from cluster.api.request import body, integer
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Node, Service
from cluster.objects.ingress import Edge, Ingress
from cluster.rbac import UserRole
from cluster.validation.acme import ca_certificates, check_acme, dns_domains
from cluster.validation.base_domain import base_domain
from cluster.validation.ingress import check_ingress, trusted_proxies
from cluster.values.acme import directory_url
from manager.acme.records import retried
from manager.allocator.shared_ports import with_shared_ports, withheld_ports
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read, seen
from manager.constraint.expression import parse
from manager.constraint.ingress import node_state
from manager.store import Transaction, View

MAX_TAIL = 1000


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
    domain: str | None = None


@documented(returns=Json)
async def inspect_ingress(request: web.Request) -> web.Response:
    """Show the HTTP ingress's settings, and for each node whether it serves, or why not."""
    return answer(_shown(request, (await read(request)).view))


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
        ingress = with_shared_ports(tx, cluster.ingress, ingress)
        if ingress != cluster.ingress:
            state = cluster.acme_state
            if _of_acme(ingress) != _of_acme(cluster.ingress):  # the cause of failures may be gone
                state = retried(state, {each.host for each in state.names}, request.app[ACCESS].clock.now())
            tx.update(replace(cluster, ingress=ingress, acme_state=state))

    await writes(request).update_retrying(write)
    return answer(_shown(request, (await read(request)).view))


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
    if wanted.domain:
        given["domain"] = base_domain(wanted.domain)
    if wanted.acme_directory:
        given["acme_directory"] = directory_url(wanted.acme_directory.strip())
    if wanted.acme_dns_command:
        given["acme_dns_command"] = wanted.acme_dns_command.strip().replace("\r\n", "\n")
    if wanted.acme_ca:
        given["acme_ca"] = ca_certificates(wanted.acme_ca)
    edge = {name: given.pop(name) for name in Edge.__struct_fields__ if name in given}
    ingress = replace(ingress, edge=replace(ingress.edge, **edge), **given)
    check_ingress(ingress)
    check_acme(ingress)
    return ingress


def _shown(request: web.Request, view: View) -> Json:
    visible = seen(request, view)
    ingress = cluster_of(view).ingress
    nodes = sorted(view.all(Node), key=lambda node: (node.description.hostname, node.id))
    return {
        "Enabled": ingress.enabled,
        "HttpPort": ingress.http_port,
        "HttpsPort": ingress.https_port,
        "PublishedPorts": [
            {"Port": port, "Service": service.spec.name if visible.get(Service, service.id) else ""}
            for port, service in withheld_ports(view).items()
        ],
        "Domain": ingress.domain,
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


@documented(
    Query("tail", "The number of requests (default 100)", int),
    Query("node", "Only the requests of this node"),
    returns=Json,
)
async def access_log(request: web.Request) -> web.Response:
    """Collect the latest lines of the nodes' access logs.

    The response has `Entries`, and in `Unread` the nodes that could not be read.
    """
    view, name = (await read(request)).view, request.query.get("node", "")
    tail = integer(request, "tail", 100)
    if not 1 <= tail <= MAX_TAIL:
        raise InvalidArgument(f"tail is {tail}: give 1 to {MAX_TAIL}; the nodes' files have the rest")
    nodes = [node for node in view.all(Node) if _is_meant(node, name)]
    if name and not nodes:
        raise NotFound(f"node {name} not found")
    reports = await request.app[ACCESS].agents.access_logs([node.id for node in nodes], tail)
    entries: list[Json] = []
    unread = {}
    for node in nodes:
        host, report = node.display_name, reports.get(node.id)
        if report is None:
            unread[host] = "it does not answer"
        elif report.refused:
            unread[host] = report.refused
        else:
            entries += _entries(report.access_log, host)
    entries.sort(key=lambda entry: str(entry["time"]))
    return answer({"Entries": entries[-tail:], "Unread": unread})


def _is_meant(node: Node, name: str) -> bool:
    own = node.description
    return name in (node.id, own.hostname) if name else bool(own.http_port or own.https_port)


def _entries(lines: Iterable[str], host: str) -> Iterator[Json]:
    """A line without a time takes that of the one before; one that a power loss tore counts as lost."""
    time = ""
    for line in lines:
        try:
            entry = msgspec.json.decode(line, type=Json)
        except msgspec.MsgspecError:
            entry = {"lost": 1}
        time = entry.get("time", time)
        yield {"time": time, **entry, "node": host}
