"""Phrases a task's error when its image can't be pulled."""

from worker.images.distribution.auth import RegistryAuth
from worker.images.errors import AccessDenied, RegistryUnauthorized


def told(error: Exception, image: str, auth: RegistryAuth | None, service: str) -> str:
    """Return the registry's error and, if access was denied, how to give the service a credential."""
    said = f"No such image: {image}: {error}"
    if not isinstance(error, RegistryUnauthorized | AccessDenied):
        return said
    give = f"`docker service update --with-registry-auth {service}` or `shoal service refresh-auth {service}`"
    if auth is not None:
        return f"{said}; the service's credential was refused, it may have expired: log in again, then {give}"
    return f"{said}; the service was given no credential for this registry: log in, then {give}"
