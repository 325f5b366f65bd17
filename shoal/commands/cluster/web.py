"""`shoal web` switches a node's web page on, and prints a link that logs in."""

import hashlib
import re
import socket
import ssl
import time
from collections.abc import Sequence
from urllib.parse import urlsplit

import click
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.errors import Forbidden, NotFound
from cluster.pki import root_ca, tls_files
from cluster.values.age import in_words
from shoal.cli.forms import Count, Group, many, one
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, pass_session
from shoal.client.engine.errors import Denied
from shoal.client.engine.requests import Json

_WEB = "/shoal/web"
_CONNECT_SECONDS = 3.0
_ISSUE_SECONDS = 45


@click.group(cls=Group, invoke_without_command=True)
@one("--port", "Serve at this port (default 2376)", Count(1, 0xFFFF))
@many("--name names", "A host name or address by which browsers and CI reach the node", metavar="HOST")
@click.pass_context
def web(context: click.Context, port: int | None, names: tuple[str, ...]) -> None:
    """Switch the web page on, and print a link that logs in.

    The node serves the web page and the API over TLS, and both require authentication. The login link works
    once and gives the browser your permissions. Run the command again for a new link.
    """
    if context.invoked_subcommand is not None:
        if port or names:
            raise click.UsageError(f"--port and --name don't go with `{context.invoked_subcommand}`")
        return
    session = context.ensure_object(Session)
    state = before = session.engine.get(_WEB)
    dialled = _host_of(session.engine.host)
    if port or names or not state["Port"]:
        state = _switch_on(session, port or 0, [*names, *(() if before["Port"] else dialled)])
        if before["Certificate"] not in ("", state["Certificate"]):
            eprint("The port has a new certificate: clients that trusted the old one need it.")
    hosts = [*names] or [*dict.fromkeys((*dialled, *state["Names"][:1], state["Address"]))]
    issued = None if names else _issued(session, state)
    host, chain = issued or (
        next((each for each in hosts if _leads_to(each, state)), ""),
        state["Certificate"],
    )
    link = session.engine.post(f"{_WEB}/links")
    print_line(f"https://{_authority(host or hosts[0], state['Port'])}/ui/#/login/{link['Secret']}")
    eprint(
        f"The link works once, within {in_words(link['Lifetime'])}. "
        f"It logs in {link['Name'] or 'an admin'} for {in_words(link['SessionLifetime'])}."
    )
    if not host:
        eprint(
            f"This machine does not reach the node at {' or '.join(hosts)}, port {state['Port']}: open the "
            "port in the firewall, or give the node's public address with --name."
        )
    if state["Names"] and not issued:
        warning = "The node has signed its own certificate, so the browser will warn"
    elif host and _shown(tls_files.client_context(), host, state["Port"], host):
        return
    else:
        warning = "This machine could not verify the certificate, so the browser may warn"
    eprint(f"{warning} that the connection is not private.")
    eprint("Go on only if the certificate has this SHA-256 fingerprint:")
    eprint(f"  {hashlib.sha256(_der(chain)).digest().hex(':').upper()}")


@web.command()
@pass_session
def off(session: Session) -> None:
    """Close the port, delete its certificate, and end all logins."""
    before, state = session.engine.get(_WEB), session.engine.delete(_WEB)
    if state["BySetting"]:
        eprint('All logins have ended. The page stays on, as the node\'s settings have "web-page".')
    elif before["Names"]:
        eprint(f"Port {before['Port']} is closed, also for CI. All logins have ended.")
    else:
        eprint("The web page is off.")


@web.command()
@pass_session
def certificate(session: Session) -> None:
    """Print the web page's TLS certificate, for CI jobs to use as ca.pem."""
    if not (pem := session.engine.get(_WEB)["Certificate"]):
        raise NotFound("the web port is off: `shoal web` switches it on")
    print_line(*pem.splitlines())


def _switch_on(session: Session, port: int, names: Sequence[str]) -> Json:
    try:
        state: Json = session.engine.post(_WEB, {"Port": port, "Names": names})
    except Denied as error:
        raise Forbidden(f"only an admin can switch the web page on, or change it: {error}") from error
    return state


def _host_of(engine: str) -> tuple[str, ...]:
    """Return the name in an engine's address, if it has one that a certificate can list."""
    name = "" if engine.startswith(("unix:", "npipe:")) else urlsplit(engine).hostname or ""
    return (name,) if re.fullmatch(r"[\w.:-]+", name, re.ASCII) else ()


def _authority(host: str, port: int) -> str:
    host = host.strip().strip("[]")
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _der(chain: str) -> bytes:
    """Return the first certificate of a chain in PEM."""
    return root_ca.load(chain.encode()).public_bytes(Encoding.DER)


def _issued(session: Session, state: Json) -> tuple[str, str] | None:
    """Return the node's name below the base domain and its chain, if the authority gives one in time."""
    issued = state["Issued"]
    if not (host := issued["Host"]) or host in state["Names"]:
        return None
    if not _leads_to(host, state):
        eprint(f"{host} does not lead to this node's port. A trusted certificate needs that, and ACME.")
        return None
    for _ in range(_ISSUE_SECONDS):
        if issued["Certificate"] or issued["Reason"]:
            break
        time.sleep(1)  # the authority takes some seconds
        issued = session.engine.get(_WEB)["Issued"]
    if issued["Certificate"]:
        return host, issued["Certificate"]
    eprint(f"{host} has no certificate yet: {issued['Reason'] or 'run the command again in a minute'}.")
    return None


def _leads_to(host: str, state: Json) -> bool:
    """Return whether a name leads from here to the node's port. An ssh alias leads nowhere."""
    own, context = _der(state["Certificate"]), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # only this very certificate counts
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=own)
    return _shown(context, host, state["Port"]) == own


def _shown(context: ssl.SSLContext, host: str, port: int, name: str | None = None) -> bytes | None:
    """Return the certificate that a port shows for a name, or None. Nothing is sent but the handshake."""
    try:
        with (
            socket.create_connection((host.strip().strip("[]"), port), _CONNECT_SECONDS) as plain,
            context.wrap_socket(plain, server_hostname=name) as connection,
        ):
            return connection.getpeercert(binary_form=True)
    except (OSError, UnicodeError):
        return None
