"""Read the published ports of a Compose file, and convert them for the API."""

from cluster.extensions.publish import LABEL
from cluster.spec import PortConfig
from cluster.values.addresses import address
from cluster.values.ports import published
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node
from shoal.compose.syntax.reading import Config

_MAX_PORTS = 65535


def read(node: Node) -> list[Config]:
    """Read a service's ports, those of ranges one by one."""
    return [port for given in reading.items(node, _read) for port in given]


def _read(item: Node) -> list[Config]:
    if isinstance(item.value, dict):
        found = reading.section(item, _FIELDS)
        if "target" not in found:
            raise ComposeError(item, "target is missing: the port inside the container")
        return [found]
    if isinstance(item.value, bool):
        raise ComposeError(item, "this is no port: write '8080:80'")
    short = reading.located(item, published)
    made: list[Config] = []
    for outside, inside in short:
        made.append({"mode": "ingress", "target": inside, "protocol": short.protocol.value})
        made[-1] |= {"published": outside} if outside else {}
        made[-1] |= {"host_ip": short.address} if short.address else {}
    return made


def _number(node: Node) -> int:
    if (number := reading.count(node)) > _MAX_PORTS:
        raise ComposeError(node, f"{number} is no port: the last is {_MAX_PORTS}")
    return number


_FIELDS: dict[str, reading.Reader] = {
    "target": _number,
    "published": _number,
    "protocol": reading.text,
    "mode": reading.text,
    "name": reading.text,
    "app_protocol": reading.text,
    "host_ip": lambda node: str(reading.located(node, address)),
}


def specs(ports: list[Config]) -> list[PortConfig]:
    """Return the ports for the API, in docker's order; one that is written twice counts once."""
    made = {
        PortConfig(
            protocol=port.get("protocol", "tcp").lower(),
            target_port=port.get("target", 0),
            published_port=port.get("published", 0),
            publish_mode=port.get("mode", "ingress").lower(),
        ): None
        for port in ports
    }
    return sorted(made, key=_order)


def _order(port: PortConfig) -> tuple[int, int, str, str]:
    return port.published_port, port.target_port, port.protocol, port.publish_mode


def address_labels(ports: list[Config]) -> dict[str, str]:
    """Return the labels for ports that are open at one address only."""
    return {
        f"{LABEL}.{port['published']}/{port.get('protocol', 'tcp').lower()}": where
        for port in ports
        if port.get("published") and (where := _place(port.get("host_ip", "")))
    }


def _place(text: str) -> str:
    """Where a port of this address is open: "" is everywhere, and `::` means all of IPv6."""
    if not text or not (found := address(text)).is_unspecified:
        return text
    return "" if found.version == 4 else "::/0"
