"""`shoal ingress …` switches the HTTP ingress on and off for the cluster, and shows each node's state."""

import json
import time
from collections.abc import Iterator
from typing import Any

import click

from cluster.values import text_file
from cluster.values.acme import DIRECTORIES
from shoal.cli.forms import Count, Group, flag, many, one, options, switch
from shoal.cli.output import eprint, print_json, print_line, table
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json
from shoal.commands.networks.ingress_address import address

_PATH = "/shoal/ingress"
_LISTS = {"constraint": "Constraints", "trusted_proxy": "TrustedProxies", "acme_dns_domain": "AcmeDnsDomains"}
_WAIT_SECONDS, _POLL_SECONDS = 20.0, 0.2

_detach = flag("-d --detach", "Don't wait for the nodes")
# A flag sets the API's field of the same name: --http-port is HttpPort.
_settings = options(
    one("--http-port", "Port for HTTP, at first 80; 0 for none", Count(0, 65535)),
    one("--https-port", "Port for HTTPS, at first 443; 0 for none", Count(0, 65535)),
    one("--domain", "Base domain, below which routes without a host name get one; '' for none"),
    many("--constraint", "Only on nodes that meet this, in place of earlier ones; '' for all nodes"),
    many("--trusted-proxy", "Address or subnet of a proxy in front, in place of earlier ones; '' for none"),
    switch("--proxy-protocol", "Trusted proxies begin each connection with a PROXY header"),
    switch("--access-log", "Keep an access log on each node"),
    one(
        "--acme-directory --acme",
        "Who issues certificates: letsencrypt, letsencrypt-staging or an ACME directory's URL; you agree to "
        "its terms",
    ),
    one("--acme-email", "Contact email address for the ACME account"),
    one("--acme-ca-file", "File with the CA certificates of a private ACME server; '' for none"),
    one("--acme-profile", "Profile of new certificates, such as shortlived; '' for the authority's default"),
    one("--acme-eab-id", "Key id for external account binding; '' for none"),
    one("--acme-eab-key-file", "File with the HMAC key for external account binding; - for standard input"),
    one("--acme-dns-server", "HOST[:PORT] that takes dynamic updates (RFC 2136) for DNS-01; '' for none"),
    one("--acme-dns-key-file", "File with their TSIG key as [ALGORITHM:]NAME:SECRET; - for standard input"),
    one("--acme-dns-command", "Shell command that sets the records of DNS-01; it runs as root; '' for none"),
    many(
        "--acme-dns-domain", "Use DNS-01 for all names in this domain, in place of earlier ones; '' for none"
    ),
    one("--acme-dns-wait", "Time for a DNS record to reach all name servers, at first 60s"),
    _detach,
)


@click.group(cls=Group)
def ingress() -> None:
    """Manage the HTTP ingress: the reverse proxy that routes host names to services."""


ingress.add_command(address)


@ingress.command()
@_settings
@pass_session
def enable(session: Session, /, detach: bool, **flags: Any) -> None:
    """Switch the ingress on. Settings that you leave out stay as they were."""
    state = _change(session, {"Enabled": True, **_fields(flags)}, detach=detach)
    if not detach and not any(node["State"] in ("serving", "blocked") for node in state["Nodes"]):
        raise click.ClickException("the ingress is enabled, but no node serves yet")


@ingress.command()
@_settings
@pass_session
def update(session: Session, /, detach: bool, **flags: Any) -> None:
    """Change settings of the ingress. Those that you leave out stay as they are."""
    if not (fields := _fields(flags)):
        raise click.UsageError("say what to change, for example --access-log")
    if not _change(session, fields, detach=detach)["Enabled"]:
        eprint(
            "the ingress is disabled: only nodes with ports of their own serve until `shoal ingress enable`"
        )


@ingress.command()
@_detach
@pass_session
def disable(session: Session, detach: bool) -> None:
    """Close the ports of the ingress, and keep its settings.

    Nodes that set http-port or https-port in daemon.json keep serving on those ports.
    """
    _change(session, {"Enabled": False}, detach=detach)


@ingress.command()
@one("--format", "Print JSON", click.Choice(["json"]))
@pass_session
def status(session: Session, format: str | None) -> None:
    """Show the settings, and for each node whether it serves, or why not."""
    state = session.engine.get(_PATH)
    if format:
        print_json(state)
        return
    proxies = ", ".join(state["TrustedProxies"]) + (" (PROXY protocol)" if state["ProxyProtocol"] else "")
    lines = {
        "Ingress": "enabled" if state["Enabled"] else "disabled",
        "Ports": f"HTTP {state['HttpPort'] or 'none'}, HTTPS {state['HttpsPort'] or 'none'}",
        "Base domain": state.get("Domain", ""),
        "Constraints": ", ".join(state["Constraints"]),
        "Trusted proxies": proxies,
        "Access log": "on" if state["AccessLog"] else "off",
        "ACME directory": state["AcmeDirectory"],
        "ACME email": state["AcmeEmail"],
        "ACME CA": "set" if state["AcmeCaSet"] else "",
        "ACME profile": state["AcmeProfile"],
        "ACME EAB id": state["AcmeEabId"],
        "DNS-01 server": state["AcmeDnsServer"],
        "DNS-01 TSIG key": "set" if state["AcmeDnsKeySet"] else "",
        "DNS-01 command": "set" if state["AcmeDnsCommandSet"] else "",
        "DNS-01 domains": ", ".join(state["AcmeDnsDomains"]),
        "DNS-01 wait": state["AcmeDnsWait"] if state["AcmeDnsServer"] or state["AcmeDnsCommandSet"] else "",
    }
    print_line(*(f"{name + ':':<17}{text}" for name, text in lines.items() if text), "")
    _print_nodes(state)


@ingress.command()
@one("-n --tail", "Number of requests (default 100)", Count(1, 1000), default=100)
@one("--node", "Only the requests that this node took")
@pass_session
def logs(session: Session, tail: int, node: str | None) -> None:
    """Print the latest requests of the nodes' access logs, each as a line of JSON."""
    answer = session.engine.get(f"{_PATH}/logs", tail=tail, node=node or "")
    for entry in answer["Entries"]:
        print_line(json.dumps(entry, separators=(",", ":")))  # an escape stands for a byte, not for a letter
    for host, why in answer["Unread"].items():
        eprint(f"the requests of node {host} are missing: {why}")
    if not session.engine.get(_PATH)["AccessLog"]:
        eprint("the access log is off: `shoal ingress update --access-log` switches it on")


def _fields(flags: dict[str, Any]) -> Json:
    given = {name: value for name, value in flags.items() if value not in (None, ())}
    for name in [name for name in given if name.endswith("_file")]:
        given[name.removesuffix("_file")] = _content(given.pop(name))
    if given.get("acme_eab_id") == "":
        given.setdefault("acme_eab_key", "")
    lists = {key: [each for each in given.pop(name) if each] for name, key in _LISTS.items() if name in given}
    return lists | {name.title().replace("_", ""): value for name, value in given.items()}


def _content(path: str) -> str:
    """Keys come in files, as every user of a machine sees a command's arguments."""
    if not path:
        return ""
    text = text_file.read_input() if path == "-" else text_file.read(path)
    if not text.strip():
        raise click.ClickException(f"{'standard input' if path == '-' else path} is empty")
    return text


def _change(session: Session, fields: Json, *, detach: bool) -> Json:
    state: Json = session.engine.post(f"{_PATH}/update", fields)
    for note in _notes(fields, state):
        eprint(note)
    if detach:
        return state
    deadline = time.monotonic() + _WAIT_SECONDS
    while any(node["State"] in ("starting", "stopping") for node in state["Nodes"]):
        if time.monotonic() > deadline:
            eprint("not all nodes have followed yet: `shoal ingress status` shows when they have")
            break
        time.sleep(_POLL_SECONDS)
        state = session.engine.get(_PATH)
    _print_nodes(state)
    return state


def _notes(fields: Json, state: Json) -> Iterator[str]:
    """Yield what the admin has agreed to, and has yet to do."""
    if fields.get("AcmeDirectory") and state["AcmeDirectory"] in DIRECTORIES.values():
        yield "With this you agree to the terms of Let's Encrypt: https://letsencrypt.org/repository/"
    if fields.get("Domain") and state["Domain"]:
        yield f"Point the DNS record *.{state['Domain']} at the nodes that serve."
        if not state["AcmeDirectory"]:
            yield "Its names get plain HTTP. For HTTPS, run `shoal ingress update --acme letsencrypt`."


def _print_nodes(state: Json) -> None:
    rows = [
        (
            node["Hostname"] or node["ID"],
            str(node["HttpPort"] or "-"),
            str(node["HttpsPort"] or "-"),
            node["State"],
            node["Message"],
        )
        for node in state["Nodes"]
    ]
    table(("NODE", "HTTP", "HTTPS", "STATE", "MESSAGE"), rows)
    for each in state.get("PublishedPorts", ()):
        eprint(
            f"Port {each['Port']} stays with {each['Service'] or 'a service'}, which publishes it. To hand "
            "it to the ingress, deploy that service with a route, and then once more without the port."
        )
