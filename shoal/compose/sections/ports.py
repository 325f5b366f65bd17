"""Read the published ports of a Compose file, and convert them for the API."""

from cluster.extensions.publish import LABEL
from cluster.spec import PortConfig
from cluster.values.addresses import address
from cluster.values.ports import published
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongPort
from shoal.compose.syntax.node import ComposeError, Node


def read(node: Node) -> list[LongPort]:
    """Read a service's ports, those of ranges one by one."""
    return [port for given in reading.items(node, _read) for port in given]


def _read(item: Node) -> list[LongPort]:
    if isinstance(item.value, dict):
        port = reading.record(item, LongPort)
        if "target" not in port:
            raise ComposeError(item, "target is missing: the port inside the container")
        return [port]
    if isinstance(item.value, bool):
        raise ComposeError(item, "this is no port: write '8080:80'")
    short = reading.located(item, published)
    made: list[LongPort] = []
    for outside, inside in short:
        made.append({"mode": "ingress", "target": inside, "protocol": short.protocol.value})
        made[-1] |= {"published": outside} if outside else {}
        made[-1] |= {"host_ip": short.address} if short.address else {}
    return made


def specs(ports: list[LongPort]) -> list[PortConfig]:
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


def address_labels(ports: list[LongPort]) -> dict[str, str]:
    """Return the labels for ports that are open at one address only."""
    return {
        f"{LABEL}.{port['published']}/{port.get('protocol', 'tcp').lower()}": where
        for port in ports
        if port.get("published") and (where := _place(port.get("host_ip", "")))
    }


def _place(text: str) -> str:
    """Where a port of this address is open: "" is everywhere, and `::` means all of IPv6."""
    if not text or not (parsed := address(text)).is_unspecified:
        return text
    return "" if parsed.version == 4 else "::/0"
