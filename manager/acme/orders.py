"""These functions take an account and an order through their steps (RFC 8555, 7), in a session.

An order is completed from whatever state the authority has it in, so another leader may have begun it.
"""

import asyncio
import base64
import contextlib
import logging
from collections.abc import AsyncIterator
from typing import Any

import josepy
from acme import challenges, messages
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from cluster.errors import InvalidArgument
from cluster.objects.acme import AcmeOrder
from cluster.pki.http_certificates import certificate_of, covers
from cluster.seams import SECOND
from cluster.values.acme import key_bytes
from manager.acme.decide import RenewalInfo
from manager.acme.dns import Dns
from manager.acme.errors import NotPublished, OrderLost, Refused, Unanswered
from manager.acme.session import NewOrder, Session, problem

log = logging.getLogger("shoal.acme")

_TIMEOUT_SECONDS = 120
_MAX_POLL_SECONDS = 10


def new_key() -> bytes:
    """Make a private key (PEM)."""
    key = ec.generate_private_key(ec.SECP256R1())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def thumbprint(key: bytes) -> str:
    """Return an account key's part of the answers to challenges."""
    return _base64(josepy.JWK.load(key).thumbprint())


async def log_in(session: Session, email: str, eab_id: str, eab_key: str) -> None:
    """Sign the session's further requests as its key's account, which is made if need be. Raises Refused."""

    async def post(registration: messages.NewRegistration) -> None:
        url = await session.post(_url(session, "newAccount"), registration, _location)
        session.network.account = messages.RegistrationResource(body=messages.Registration(), uri=url)

    try:  # first without the binding, which some authorities take only once
        await post(messages.NewRegistration(only_return_existing=True))
        return
    except Refused as error:
        if error.retry_after or isinstance(error, Unanswered):
            raise
    binding, key = None, session.network.key
    if eab_id and key is not None:
        secret, directory = _base64(key_bytes(eab_key)), session.client.directory
        binding = messages.ExternalAccountBinding.from_data(key.public_key(), eab_id, secret, directory)
    elif session.client.external_account_required():
        raise Refused("it demands external account binding: see `shoal ingress update --acme-eab-id`")
    await post(
        messages.NewRegistration.from_data(
            email=email or None, terms_of_service_agreed=True, external_account_binding=binding
        )
    )


async def place(session: Session, host: str, profile: str, replaces: bytes) -> AcmeOrder:
    """Place an order. `replaces` is the name's present certificate (PEM), or empty. Raises Refused."""
    offered = getattr(session.client.directory.meta, "profiles", None) or {}
    if profile and profile not in offered:
        raise Refused(f"it has no profile {profile}: it offers {', '.join(sorted(offered)) or 'none'}")
    names = [messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=host)]

    async def post(old: str) -> AcmeOrder:
        order = NewOrder(identifiers=names, profile=profile or None, replaces=old or None)
        url = await session.post(_url(session, "newOrder"), order, _location)
        return AcmeOrder(url=url, key=new_key())

    if _url(session, "renewalInfo") and (old := certificate_id(replaces)):
        try:
            return await post(old)
        except Refused as error:  # it was replaced by an order that failed, or is another account's
            if error.retry_after or isinstance(error, Unanswered):
                raise
    return await post("")


async def complete(session: Session, host: str, order: AcmeOrder, dns: Dns | None, wait: int) -> str:
    """Return an order's certificate with its chain and key. Without `dns`, nodes answer by HTTP-01.

    `wait`: ns between setting a DNS record and asking for its check. Raises Refused.
    """
    try:
        current = await _fetch(session, order.url, messages.Order)
    except Refused as error:
        if error.retry_after or isinstance(error, Unanswered):
            raise
        raise OrderLost(f"it does not know its order: {error}") from error
    if current.status == messages.STATUS_PENDING:
        for url in current.authorizations:
            await _authorize(session, url, host, dns, wait)
        current = await _settled(session, order.url, messages.Order)
    if current.status == messages.STATUS_READY:
        await session.post(current.finalize, _request(order.key, host), lambda _: None)
    current = await _settled(session, order.url, messages.Order)
    if current.status != messages.STATUS_VALID:
        checks = [await _fetch(session, url, messages.Authorization) for url in current.authorizations]
        causes = [*(each.error for check in checks for each in check.challenges), current.error]
        raise Refused(next((problem(each) for each in causes if each), "it could not check the name"))
    chain = await session.post(current.certificate, None, lambda answer: answer.text)
    bundle = f"{chain.strip()}\n{order.key.decode()}"
    try:
        if not covers(certificate_of(bundle.encode()), host):
            raise InvalidArgument(f"it is not for {host}")
    except InvalidArgument as error:
        raise Refused(f"what it sent can't be used: {error}") from error
    return bundle


async def renewal_info(session: Session, certificate: bytes) -> RenewalInfo | None:
    """Return when the authority wants a certificate renewed (RFC 9773); None if it does not say."""
    if not (base := _url(session, "renewalInfo")) or not (id := certificate_id(certificate)):
        return None

    def window() -> tuple[int, int]:
        answer = session.network.get(f"{base.rstrip('/')}/{id}")
        suggested: Any = messages.RenewalInfo.from_json(answer.json()).suggested_window
        if suggested.start is None or suggested.end is None or suggested.end < suggested.start:
            raise ValueError("its window has no beginning before its end")
        return int(suggested.start.timestamp()) * SECOND, int(suggested.end.timestamp()) * SECOND

    return RenewalInfo(*await session.call(window), session.retry_after)


def certificate_id(pem: bytes) -> str:
    """Return the name of a certificate in ARI (RFC 9773, 4.1); "" if it has none."""
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        issuer = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    except (ValueError, x509.ExtensionNotFound):
        return ""
    number = certificate.serial_number
    serial = number.to_bytes(number.bit_length() // 8 + 1, "big", signed=True)
    return f"{_base64(issuer.key_identifier)}.{_base64(serial)}" if issuer.key_identifier else ""


async def _authorize(session: Session, url: str, host: str, dns: Dns | None, wait: int) -> None:
    authorization = await _fetch(session, url, messages.Authorization)
    if authorization.status != messages.STATUS_PENDING:
        return
    kind = challenges.HTTP01 if dns is None else challenges.DNS01
    challenge = next((each for each in authorization.challenges if isinstance(each.chall, kind)), None)
    if challenge is None:
        raise Refused(f"it offers no {kind.typ} challenge for this name")
    response, value = challenge.chall.response_and_validation(session.network.key)
    async with _published(dns, f"_acme-challenge.{host.removeprefix('*.')}.", value, wait):
        if challenge.status == messages.STATUS_PENDING:
            await session.post(challenge.uri, response, lambda _: None)
        await _settled(session, url, messages.Authorization)


@contextlib.asynccontextmanager
async def _published(dns: Dns | None, name: str, value: str, wait: int) -> AsyncIterator[None]:
    """The record stays if leadership is lost: the next leader needs the same one. See `cleanup.py`."""
    if dns is None:
        yield
        return
    await dns.change(name, value, present=True)
    try:
        await asyncio.sleep(wait / SECOND)
        yield
    except Refused:
        await _withdraw(dns, name, value)
        raise
    await _withdraw(dns, name, value)


async def _withdraw(dns: Dns, name: str, value: str) -> None:
    try:
        await dns.change(name, value, present=False)
    except NotPublished as error:
        log.warning("a challenge's DNS record stays for now", extra={"record": name, "reason": str(error)})


async def _fetch(session: Session, url: str, kind: Any) -> Any:
    return await session.post(url, None, lambda answer: kind.from_json(answer.json()))


async def _settled(session: Session, url: str, kind: Any) -> Any:
    """Poll an order or authorization until the authority has decided on it."""
    waited = 0.0
    while waited < _TIMEOUT_SECONDS:
        resource = await _fetch(session, url, kind)
        if resource.status not in (messages.STATUS_PENDING, messages.STATUS_PROCESSING):
            return resource
        pause = min(session.retry_after / SECOND or 1, _MAX_POLL_SECONDS)
        await asyncio.sleep(pause)
        waited += pause
    raise Unanswered(f"it has not decided within {_TIMEOUT_SECONDS} s")


def _location(answer: Any) -> str:
    return str(answer.headers["Location"])


def _url(session: Session, name: str) -> str:
    try:
        return str(session.client.directory[name])
    except KeyError:
        return ""


def _request(key: bytes, host: str) -> messages.CertificateRequest:
    private = load_pem_private_key(key, password=None)
    assert isinstance(private, ec.EllipticCurvePrivateKey), "it was made here"
    names = x509.SubjectAlternativeName([x509.DNSName(host)])
    request = x509.CertificateSigningRequestBuilder(x509.Name([])).add_extension(names, critical=False)
    return messages.CertificateRequest(csr=request.sign(private, hashes.SHA256()))


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
