"""A service's stored login belongs to one registry, and goes to no other. Pure.

A login is an X-Registry-Auth header: base64url JSON. Its `serveraddress` names the registry. One that comes
without gets the registry of the image that it came with.

A stored login is a chain: it carries its fallbacks under a key of its own. So whatever copies or withholds a
login does the same to the fallbacks, even in earlier releases, which use only the first.
"""

import base64
import json
from collections.abc import Sequence

from cluster.errors import InvalidArgument
from cluster.values.reference import DEFAULT_DOMAIN, Reference, other_spelling

_SERVER = "serveraddress"
_FALLBACKS = "shoal.fallbacks"
_DOCKER_HUB = ("index.docker.io", "registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com")


def registry_at(server: str) -> str:
    """Return the registry's domain in a `serveraddress`: a host, host:port or a URL."""
    host = server.strip().lower().removeprefix("https://").removeprefix("http://").partition("/")[0]
    return DEFAULT_DOMAIN if host.removesuffix(":443") in (DEFAULT_DOMAIN, *_DOCKER_HUB) else host


def registry_of(login: str) -> str:
    """Return the registry that a login names; "" if it names none, or can't be read."""
    servers = (value for key, value in _fields(login).items() if key.lower() == _SERVER)
    return next((registry_at(each) for each in servers if each and isinstance(each, str)), "")


def bound(login: str, image: str) -> str:
    """Return a login that names its registry: the image's, unless it names one already."""
    if not (fields := _fields(login)) or registry_of(login) or not (registry := registry_in(image)):
        return login
    fields = {key: value for key, value in fields.items() if key.lower() != _SERVER}
    return _encoded(fields | {_SERVER: registry})


def login_for(login: str, image: str) -> str:
    """Return the login, or "" if it names another registry than the image's."""
    registry = registry_of(login)
    return login if not registry or registry_in(image) in (registry, other_spelling(registry)) else ""


def chained(logins: Sequence[str]) -> str:
    """Return the first login with the others as its fallbacks; "" if there is none."""
    if len(logins) < 2:
        return logins[0] if logins else ""
    return _encoded(_fields(logins[0]) | {_FALLBACKS: [_fields(login) for login in logins[1:]]})


def unchained(chain: str, image: str) -> tuple[str, ...]:
    """Return a chain's logins for an image's registry, in order. Equal logins have equal texts, whichever
    client has encoded them."""
    if not chain or not (first := _fields(login_for(chain, image))):
        return ()
    fallbacks = first.get(_FALLBACKS)
    logins = []
    for fields in (first, *(fallbacks if isinstance(fallbacks, list) else ())):
        if isinstance(fields, dict):
            texts = {key.lower(): value for key, value in fields.items() if value and isinstance(value, str)}
            if texts.keys() - {_SERVER} and login_for(_encoded({**texts}), image):
                logins.append(_encoded(dict(sorted((texts | {_SERVER: registry_in(image)}).items()))))
    return tuple(dict.fromkeys(logins))


def reinstated(earlier: str, present: str, image: str) -> str:
    """Return the chain for a rollback to an image: its `earlier` login, and then the `present` ones."""
    first, others = unchained(earlier, image)[:1], unchained(present, image)
    if not first or not others or earlier == present:
        return earlier or present
    return chained(list(dict.fromkeys((*first, *others))))


def account_of(login: str) -> str:
    """Return the user name in a result of `unchained`; "" for a bare token."""
    return str(_fields(login).get("username", ""))


def registry_in(image: str) -> str:
    """Return the registry of an image; "" for an invalid name."""
    try:
        return registry_at(Reference.parse_name(image).domain)
    except InvalidArgument:
        return ""


def _fields(login: str) -> dict[str, object]:
    if not login:
        return {}
    try:
        fields = json.loads(base64.urlsafe_b64decode(login + "=" * (-len(login) % 4)))
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}


def _encoded(fields: dict[str, object]) -> str:
    return base64.urlsafe_b64encode(json.dumps(fields).encode()).decode()
