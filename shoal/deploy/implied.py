"""The cluster completes the Compose file that a Dockerfile implies: it knows base images and its domain."""

from contextlib import suppress
from functools import partial
from pathlib import Path

from shoal.client.answers import AddressesJson, ImageConfigJson, LocalImageJson
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services
from shoal.client.stacks.namespace import Namespace
from shoal.client.typed import spec_of
from shoal.compose.project.dockerfile import compose_file, port_of
from worker.images.oci.config import ImageConfig


def implied_file(engine: Engine, dockerfile: Path, stack: str, port: int = 0) -> str:
    """Return the Compose file for a stack; `port` overrules the Dockerfile's. Raises ShoalError."""
    port = port or port_of(dockerfile, partial(_base_image, engine))
    addresses: AddressesJson = engine.get(f"/shoal/stacks/{stack}/addresses")
    return compose_file(
        port, routed=bool(addresses.get("Domain")), published=_is_published(engine, stack, port)
    )


def base_domain(engine: Engine, stack: str) -> str:
    """Return the domain below which the stack's routes get their names, or "". Raises ShoalError."""
    addresses: AddressesJson = engine.get(f"/shoal/stacks/{stack}/addresses")
    return addresses.get("BaseDomain", "")


def _is_published(engine: Engine, stack: str, port: int) -> bool:
    """Return whether the service has the outer port that the cluster chose. A name may not work yet, or not
    for everyone, so it never takes that port's place."""
    namespace = Namespace(stack)
    for spec in map(spec_of, list_services(engine, namespace.filter)):
        if spec.name == namespace.scope("web") and spec.endpoint_spec:
            return any(e.target_port == port and not e.published_port for e in spec.endpoint_spec.ports or ())
    return False


def _base_image(engine: Engine, image: str) -> ImageConfig | None:
    """As in a build, the manager's own copy goes before the registry's."""
    with suppress(EngineError):  # it lacks the image, or the user may not see a node's images
        local: LocalImageJson = engine.get(f"/images/{image}/json")
        return _config(local.get("Config") or {})
    for login in dict.fromkeys((Credentials.usual().header(image), "")):
        with suppress(EngineError):
            headers = {"X-Registry-Auth": login} if login else {}
            path = "/shoal/distribution/config"
            return _config(engine.request("GET", path, query={"image": image}, headers=headers))
    return None


def _config(answer: ImageConfigJson) -> ImageConfig:
    return ImageConfig(
        env=tuple(answer.get("Env") or ()), exposed_ports=tuple(answer.get("ExposedPorts") or ())
    )
