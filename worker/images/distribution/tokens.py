"""Gets a bearer token from a registry's token server (the distribution token specification)."""

from collections.abc import Sequence
from urllib.parse import urlencode, urljoin, urlsplit

import msgspec

from cluster.errors import ShoalError
from worker.images.distribution.auth import Challenge, RegistryAuth
from worker.images.distribution.endpoints import Endpoint
from worker.images.distribution.responses import (
    MAX_REDIRECTS,
    check_transient,
    checked_url,
    origin_of,
    reason,
    redirect,
)
from worker.images.distribution.transport import RegistryTransport, Response
from worker.images.errors import RegistryError, RegistryUnauthorized

_MAX_TOKEN_BYTES = 256 << 10


class _Token(msgspec.Struct):
    token: str | None = None
    access_token: str | None = None


async def fetch_token(
    transport: RegistryTransport,
    endpoint: Endpoint,
    domain: str,
    challenge: Challenge,
    scopes: Sequence[str],
    auth: RegistryAuth | None,
) -> str:
    """Return a token for these scopes; a login has none. Raises RegistryUnauthorized, RegistryError.

    Redirects are followed, but the credentials go only to the origin that the challenge names.
    """
    realm = checked_url(urljoin(endpoint.url, challenge.parameters.get("realm", "")), endpoint)
    url, headers, body = _request(realm, challenge, scopes, auth)
    for _ in range(MAX_REDIRECTS):
        async with transport.request(
            "POST" if body else "GET", url, headers=headers, verify=endpoint.verify, body=body
        ) as response:
            if not (target := redirect(response, url, endpoint)):
                await check_transient(response, domain)
                if response.status != 200:
                    raise await _refusal(response, url, domain, with_credentials=bool(headers))
                return _decoded(await response.read(_MAX_TOKEN_BYTES), url)
        url = target
        if headers and origin_of(url) != origin_of(realm):
            if body or not scopes:  # an anonymous token would pass for a successful login
                raise RegistryError(
                    f"{origin_of(realm)} redirects to {origin_of(url)}, which is not shown the credentials"
                )
            headers = {}
    raise RegistryError(f"{origin_of(realm)}: more than {MAX_REDIRECTS} redirects")


def _request(
    realm: str, challenge: Challenge, scopes: Sequence[str], auth: RegistryAuth | None
) -> tuple[str, dict[str, str], bytes | None]:
    """Return the URL, headers and body of a token request; it has headers only with credentials."""
    query = [("service", service)] if (service := challenge.parameters.get("service")) else []
    if auth and auth.identity_token:
        query += [("scope", " ".join(scopes))] if scopes else []
        query += [("grant_type", "refresh_token"), ("refresh_token", auth.identity_token)]
        query.append(("client_id", "shoal"))
        return realm, {"Content-Type": "application/x-www-form-urlencoded"}, urlencode(query).encode()
    query += [("scope", scope) for scope in scopes]
    headers = {}
    if auth and auth.username:
        headers["Authorization"] = auth.basic()
        query.append(("account", auth.username))
    return realm + ("&" if urlsplit(realm).query else "?") + urlencode(query), headers, None


async def _refusal(response: Response, url: str, domain: str, *, with_credentials: bool) -> ShoalError:
    detail = await reason(response)
    if response.status == 403:
        return RegistryUnauthorized(f"{domain}: {detail or 'denied: the token server refuses access'}")
    if response.status == 401:
        usual = "incorrect username or password" if with_credentials else "authentication required"
        return RegistryUnauthorized(
            f"{domain}: unauthorized: {detail.removeprefix('unauthorized: ') or usual}"
        )
    return RegistryError(
        f"{origin_of(url)}: no token: status {response.status}{': ' + detail if detail else ''}"
    )


def _decoded(content: bytes, url: str) -> str:
    try:
        answer = msgspec.json.decode(content, type=_Token)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise RegistryError(f"{origin_of(url)}: token answer can't be read: {error}") from error
    token = answer.token or answer.access_token or ""
    if not token.isascii() or not token.isprintable() or not token:
        raise RegistryError(f"{origin_of(url)}: answer has no usable token")
    return token
