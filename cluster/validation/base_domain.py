"""A route without a host name gets one below the cluster's base domain. Pure.

The name is written into the spec before that is checked and stored, so all else sees an ordinary route.
"""

import re
from hashlib import sha256

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.http import ACME, HOST, HTTP, PREFIX, TLS, acme_secret, http_route
from cluster.objects.ingress import Ingress
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK

VARIABLE = "SHOAL_HTTP_HOST"
"""The containers of a service that was given its host name have it in this variable."""
_MAX_LABEL, _MAX_NAME, _DIGITS = 63, 253, 12
_PLAIN_SERVICE = re.compile(r"[a-z0-9]+")
_PLAIN_LABEL = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*")
_DOMAIN = re.compile(r"([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?")


def base_domain(text: str) -> str:
    """Return a base domain in its stored form; "" for none. Raises InvalidArgument."""
    domain = text.strip().lower().removeprefix("*.").removesuffix(".")
    if len(domain) > (most := _MAX_NAME - _MAX_LABEL - 1):
        raise InvalidArgument(f"the base domain may have {most} characters, so that names fit below it")
    if text.strip() and _DOMAIN.fullmatch(domain) is None:
        raise InvalidArgument(
            f"{text[:80]!r} is no domain: write apps.example.org, with letters beyond a to z as xn--…"
        )
    return domain


def host_label(stack: str, service: str) -> str:
    """Return the DNS label of a service, by its whole name: `web-shop` for `shop_web`.

    No two services have the same. In the plain form the first hyphen ends the service's own name. Names that
    don't fit that form end in two hyphens and a digest.
    """
    short = service.removeprefix(f"{stack}_") if stack else service
    label = f"{short}-{stack}" if stack else short
    plain = _PLAIN_SERVICE.fullmatch(short) and _PLAIN_LABEL.fullmatch(label) and len(label) <= _MAX_LABEL
    if plain and (short != service or not stack):
        return label
    stem = "-".join(re.findall("[a-z0-9]+", label.lower()))[: _MAX_LABEL - _DIGITS - 2].rstrip("-")
    digest = sha256(ascii((stack, service)).encode()).hexdigest()[:_DIGITS]
    return f"{stem:0<3}--{digest}"  # hyphens in the third and fourth place are reserved (RFC 5891)


def own_host(spec: ServiceSpec, domain: str) -> str:
    """Return the host name that a service gets below a base domain."""
    return f"{host_label((spec.labels or {}).get(STACK, ''), spec.name)}.{domain}"


def is_of_stack(host: str, spec: ServiceSpec, domain: str) -> bool:
    """Return whether a host name is kept for this service, or is a plain one of its stack."""
    label, _, parent = host.partition(".")
    of_stack = _PLAIN_LABEL.fullmatch(label) and label.partition("-")[2] == (spec.labels or {}).get(STACK)
    return bool(domain) and parent == domain and (bool(of_stack) or host == own_host(spec, domain))


def is_reserved(host: str, domain: str) -> bool:
    """Return whether a host name is, covers or lies below one that a stack's service may get."""
    if not domain or not host.endswith(f".{domain}"):
        return False
    label = host.removesuffix(f".{domain}").rpartition(".")[2]
    return label == "*" or "-" in label


def web_host(ingress: Ingress) -> str:
    """Return the web ports' host name; "" without a base domain."""
    return f"shoal.{ingress.domain}" if ingress.domain else ""


def shared_certificate(domain: str) -> str:
    """Return the name of the secret with the wildcard certificate of a base domain; "" without a domain."""
    return domain and acme_secret(f"*.{domain}")


def lacks_host(spec: ServiceSpec) -> bool:
    """Return whether a service has options of a route, and no host name in any."""
    options = [HTTP.find(label) for label in spec.labels or () if label.startswith(PREFIX)]
    return any(options) and not any(each and each.label == HOST for each in options)


def with_host(spec: ServiceSpec, ingress: Ingress) -> ServiceSpec:
    """Return a spec that `lacks_host` with its host name, and with HTTPS where the cluster can have that."""
    host = own_host(spec, ingress.domain)
    labels = {**(spec.labels or {}), HOST: host}
    if ingress.acme_directory and ingress.https_port:
        # Authorities limit the certificates of a domain, so one is for all names where DNS-01 allows it.
        shared = ingress.checks_by_dns(ingress.domain)
        labels.setdefault(TLS, shared_certificate(ingress.domain) if shared else ACME)
    env = _env(spec)
    if not any(each.partition("=")[0] == VARIABLE for each in env):
        env.append(f"{VARIABLE}={host}")
    return _with_env(replace(spec, labels=labels), env)


def as_if_named(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec as a client checks it, which does not know the base domain."""
    return with_host(spec, Ingress(domain="base-domain")) if lacks_host(spec) else spec


def with_present_variable(spec: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    """Return a spec whose variable follows a change of the host name that it has held."""
    before, after = _first_host(stored), _first_host(spec)
    if before in ("", after) or (stale := f"{VARIABLE}={before}") not in _env(spec):
        return spec
    return _with_env(spec, [f"{VARIABLE}={after}" if each == stale else each for each in _env(spec)])


def _first_host(spec: ServiceSpec) -> str:
    return route.hosts[0] if (route := http_route(spec)) else ""


def _env(spec: ServiceSpec) -> list[str]:
    container = spec.task_template.container_spec
    return list((container.env if container else None) or ())


def _with_env(spec: ServiceSpec, env: list[str]) -> ServiceSpec:
    if (container := spec.task_template.container_spec) is None:
        return spec
    return replace(
        spec, task_template=replace(spec.task_template, container_spec=replace(container, env=env))
    )
