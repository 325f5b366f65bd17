"""A service's stored login belongs to one registry, and goes to no other. Pure.

A login is an X-Registry-Auth header: base64url JSON. Its `serveraddress` names the registry. One that comes
without gets the registry of the image that it came with.
"""

import base64
import json

from cluster.errors import InvalidArgument
from cluster.values.reference import DEFAULT_DOMAIN, Reference, other_spelling

_SERVER = "serveraddress"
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
    if not (fields := _fields(login)) or registry_of(login) or not (registry := _registry(image)):
        return login
    fields = {key: value for key, value in fields.items() if key.lower() != _SERVER}
    return base64.urlsafe_b64encode(json.dumps(fields | {_SERVER: registry}).encode()).decode()


def login_for(login: str, image: str) -> str:
    """Return the login, or "" if it names another registry than the image's."""
    registry = registry_of(login)
    return login if not registry or _registry(image) in (registry, other_spelling(registry)) else ""


def _registry(image: str) -> str:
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
