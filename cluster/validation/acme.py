"""These functions check the cluster's settings for ACME, and bring them into one form."""

import re
from collections.abc import Iterable

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.errors import InvalidArgument
from cluster.objects.ingress import Ingress
from cluster.seams import SECOND
from cluster.values.acme import key_bytes, tsig_key
from cluster.values.ports import host_and_port
from cluster.values.quantities import duration

MAX_DNS_DOMAINS = 100
MAX_DNS_COMMAND_BYTES = 4096
MAX_DNS_WAIT = 3600 * SECOND
_MAX_TEXT, _MAX_CA = 512, 32 << 10
_DOMAIN = re.compile(r"(?=.{1,253}\Z)[a-z0-9-]{1,63}(\.[a-z0-9-]{1,63})*")
_ADDRESS = re.compile(r"[0-9a-f:.]+")


def dns_domains(texts: Iterable[str]) -> tuple[str, ...]:
    """Parse domains; a text may list several, by commas or blanks. Raises InvalidArgument."""
    names = (word for text in texts for word in text.replace(",", " ").split())
    domains = tuple(dict.fromkeys(word.lower().removeprefix("*.").removesuffix(".") for word in names))
    for each in domains:
        if _DOMAIN.fullmatch(each) is None:
            raise InvalidArgument(f"{each[:80]!r} is no domain, as example.org")
    if len(domains) > MAX_DNS_DOMAINS:
        raise InvalidArgument(f"there may be {MAX_DNS_DOMAINS} domains for DNS-01 at most")
    return domains


def ca_certificates(text: str) -> str:
    """Return the certificates in a text as PEM, without anything else. Raises InvalidArgument."""
    try:
        certificates = x509.load_pem_x509_certificates(text.encode())
    except (ValueError, x509.InvalidVersion):
        raise InvalidArgument("the CA of the ACME server is no certificate in PEM") from None
    if len(pem := b"".join(each.public_bytes(Encoding.PEM) for each in certificates)) > _MAX_CA:
        raise InvalidArgument(f"the CA certificates of the ACME server may have {_MAX_CA >> 10} KiB at most")
    return pem.decode()


def check_acme(ingress: Ingress) -> None:
    """Raise InvalidArgument if a setting is wrong. No message repeats a key."""
    texts = {
        "ACME profile": ingress.acme_profile,
        "EAB id": ingress.acme_eab_id,
        "EAB key": ingress.acme_eab_key,
        "DNS server": ingress.acme_dns_server,
        "TSIG key": ingress.acme_dns_key,
        "wait for DNS": ingress.acme_dns_wait,
    }
    for name, text in texts.items():
        if len(text) > _MAX_TEXT or not text.isprintable():
            raise InvalidArgument(f"the {name} is not one line of at most {_MAX_TEXT} characters")
    if len(ingress.acme_dns_command.encode()) > MAX_DNS_COMMAND_BYTES or "\0" in ingress.acme_dns_command:
        raise InvalidArgument(f"the DNS command may have {MAX_DNS_COMMAND_BYTES} bytes at most, and no NUL")
    if ingress.acme_dns_command and ingress.acme_dns_server:
        raise InvalidArgument("DNS-01 takes a server or a command, not both: take one back with ''")
    if bool(ingress.acme_eab_id) != bool(ingress.acme_eab_key):
        raise InvalidArgument("external account binding needs both its id and its key, or neither")
    if ingress.acme_eab_key:
        key_bytes(ingress.acme_eab_key)
    if ingress.acme_dns_key:
        tsig_key(ingress.acme_dns_key)
    if server := ingress.acme_dns_server:
        host = host_and_port(server)[0].lower().removesuffix(".")
        if not (_DOMAIN.fullmatch(host) or _ADDRESS.fullmatch(host)):
            raise InvalidArgument(f"write the DNS server as ns1.example.org or 192.0.2.1:53, not {server!r}")
    if not 0 <= duration(ingress.acme_dns_wait) <= MAX_DNS_WAIT:
        raise InvalidArgument("the wait for DNS is from 0s to 1h")
