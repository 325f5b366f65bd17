"""Declares the log driver loki, which has the options of Grafana's plugin.

https://grafana.com/docs/loki/latest/send-data/docker-driver/configuration/
"""

import re
from base64 import b64encode
from collections.abc import Callable
from typing import NamedTuple
from urllib.parse import unquote_to_bytes, urlsplit

from cluster.api.support import no_effect, refused, warned
from cluster.errors import InvalidArgument
from cluster.log_drivers.driver import Driver, Options, Server, Target, option_value
from cluster.log_drivers.tag import tag
from cluster.seams import SECOND
from cluster.values.booleans import truth
from cluster.values.quantities import duration, whole

MAX_BATCH_SIZE = 4 << 20
"""A batch has at most so many bytes whatever its option allows, which bounds a container's share of
memory."""
_MIN_BACKOFF = SECOND // 10
_PORTS = {"http": 80, "https": 443}
_LABEL = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_VISIBLE = re.compile(r"[!-~]*")


class Endpoint(NamedTuple):
    """An endpoint is a URL without its credentials, which are in `authorization` as a header's value."""

    url: str
    target: Target
    authorization: str


class Delivery(NamedTuple):
    """These settings say how lines are sent: bytes, durations in ns, and `retries` (0: without end)."""

    batch_size: int
    batch_wait: int
    timeout: int
    min_backoff: int
    max_backoff: int
    retries: int


def endpoint(options: Options, name: str = "loki-url") -> Endpoint:
    """Parse the URL in an option. Raises InvalidArgument, which never repeats it: it may have a password."""
    if not (text := options.get(name, "")):
        raise InvalidArgument(f"loki: {name} is required in the config")
    invalid = InvalidArgument(
        f"invalid value for {name}: write http[s]://[USER:PASSWORD@]HOST[:PORT]/PATH, "
        "with special characters percent-encoded"
    )
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        raise invalid from None
    # With an unescaped `/`, `?` or `#` in the password, a part of the credentials would pass as the address.
    misread = "@" in parts.path + parts.query + parts.fragment or "\\" in parts.netloc
    if parts.scheme not in _PORTS or not parts.hostname or misread or not _VISIBLE.fullmatch(text):
        raise invalid
    login, _, address = parts.netloc.rpartition("@")
    pair = unquote_to_bytes(login if ":" in login else f"{login}:")
    return Endpoint(
        parts._replace(netloc=address).geturl(),
        Target(parts.scheme, parts.hostname, port or _PORTS[parts.scheme]),
        f"Basic {b64encode(pair).decode()}" if login else "",
    )


def delivery(options: Options) -> Delivery:
    """Return the settings for batches and retries. Raises InvalidArgument."""
    first = max(_MIN_BACKOFF, _number(options, "loki-min-backoff", duration, SECOND // 2))
    return Delivery(
        batch_size=min(MAX_BATCH_SIZE, _number(options, "loki-batch-size", whole, 1 << 20)),
        batch_wait=_number(options, "loki-batch-wait", duration, SECOND),
        timeout=_number(options, "loki-timeout", duration, 0) or 10 * SECOND,
        min_backoff=first,
        max_backoff=max(first, _number(options, "loki-max-backoff", duration, 300 * SECOND)),
        retries=_number(options, "loki-retries", whole, 0),
    )


def external_labels(options: Options) -> dict[str, str]:
    """Return the templates of `loki-external-labels` by the label's name. Raises InvalidArgument."""
    labels = {}
    for pair in filter(None, options.get("loki-external-labels", "container_name={{.Name}}").split(",")):
        name, separator, template = pair.partition("=")
        if not separator or not _LABEL.fullmatch(name.strip()):
            raise InvalidArgument(
                f"invalid value for loki-external-labels: {pair!r}: write NAME=VALUE, "
                "with letters, digits and underscores in the name"
            )
        labels[name.strip()] = template
    return labels


def _number(options: Options, name: str, read: Callable[[str], int | None], default: int) -> int:
    if not (text := options.get(name, "")):
        return default
    number = option_value(name, text, read)
    if number is None or number < 0:
        raise InvalidArgument(f"invalid value for {name}: {text!r}: it must be a number of at least 0")
    return number


def _check(options: Options) -> None:
    delivery(options)
    for template in external_labels(options).values():
        tag(template)
    if options.get("loki-proxy-url"):
        endpoint(options, "loki-proxy-url")
    if not _VISIBLE.fullmatch(options.get("loki-tenant-id", "")):
        raise InvalidArgument("invalid value for loki-tenant-id: use ASCII characters without spaces")
    if options.get("loki-tls-key-file") and not options.get("loki-tls-cert-file"):
        raise InvalidArgument("loki-tls-key-file needs loki-tls-cert-file")
    for name in ("no-file", "keep-file"):
        option_value(name, options.get(name) or "0", truth)


class _Loki(Driver):
    @property
    def address_option(self) -> str:
        return "loki-url"

    def target(self, options: Options) -> Target:
        return endpoint(options).target


_UNPROCESSED = refused("Shoal sends lines and labels as they are; process them in Alloy or in Loki's queries")
_NOT_HONOURED = {
    "loki-pipeline-stages": _UNPROCESSED,
    "loki-pipeline-stage-file": _UNPROCESSED,
    "loki-relabel-config": _UNPROCESSED,
    "loki-tls-insecure-skip-verify": refused(
        "Shoal sends logs to verified servers only; name the server's CA in loki-tls-ca-file"
    ),
    "no-file": warned("lines wait for Loki in files on the node; max-size and max-file limit them"),
    "keep-file": no_effect("the files are always kept until the container is removed"),
}
_HONOURED = (
    "loki-url", "loki-external-labels", "loki-tenant-id", "loki-proxy-url", "loki-batch-size",
    "loki-batch-wait", "loki-timeout", "loki-retries", "loki-min-backoff", "loki-max-backoff",
    "loki-tls-ca-file", "loki-tls-cert-file", "loki-tls-key-file", "loki-tls-server-name",
    "max-size", "max-file", "compress",
)  # fmt: skip

LOKI: Driver = _Loki(
    name="loki",
    options=frozenset({*_HONOURED, *_NOT_HONOURED}),
    check=_check,
    server=Server(networks=tuple(_PORTS)),
    not_honoured=_NOT_HONOURED,
)
