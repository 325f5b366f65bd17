"""`docker run --link` on the default bridge passes on another container's address and variables.

Networks that users make have names of their own; there a link is an alias (worker.endpoints).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.values.ports import container_port
from netplane.model import LinkedPort, Sandbox
from worker.containers.lookup import ConfigAndState
from worker.containers.record import record_of
from worker.model.container import ContainerConfig

_PRIVATE = ("HOME", "PATH")


@dataclass(frozen=True)
class Link:
    """A link names another container and its alias."""

    target: str
    alias: str


def parse(text: str) -> Link:
    """Parse `NAME`, `NAME:ALIAS`, or the stored form `/NAME:/SELF/ALIAS`."""
    target, _, alias = text.partition(":")
    target = target.removeprefix("/")
    alias = alias.rpartition("/")[2] or target
    if not target:
        raise InvalidArgument(f"bad format for links: {text}")
    return Link(target, alias)


def kept(texts: Sequence[str], name: str, find: Callable[[str], ConfigAndState]) -> list[str]:
    """Return links in their stored form, as inspect shows them. Raises InvalidArgument for a bad target."""
    links = []
    for text in texts:
        link = parse(text)
        try:
            other, _ = find(link.target)
        except NotFound as error:
            raise InvalidArgument(f"could not get container for {link.target}: {error}") from error
        links.append(f"/{other.name}:/{name}/{link.alias}")
    return links


def resolve(
    texts: Sequence[str],
    name: str,
    find: Callable[[str], ConfigAndState],
    sandboxes: Callable[[str], Sandbox | None],
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the links' hosts entries (`name:address`) and variables. Raises Conflict if a target is down."""
    hosts: list[str] = []
    variables: list[str] = []
    for text in texts:
        link = parse(text)
        other, state = find(link.target)
        sandbox = sandboxes(other.id)
        if not state.running or sandbox is None or not sandbox.addresses:
            raise Conflict(f"Cannot link to a non running container: /{other.name} AS /{name}/{link.alias}")
        address = next(iter(sandbox.addresses.values())).partition("/")[0]
        hosts += [f"{each}:{address}" for each in dict.fromkeys((link.alias, other.name, other.id[:12]))]
        variables += _variables(other, name, link.alias)
    return tuple(hosts), tuple(variables)


def moved(
    texts: Sequence[str], entries: Sequence[str], other: ContainerConfig, address: str
) -> tuple[str, ...]:
    """Return hosts entries updated with the new address of a linked container that has restarted."""
    aliases = [link.alias for link in map(parse, texts) if link.target == other.name]
    names = {*aliases, other.name, other.id[:12]} if aliases else set()
    return tuple(
        f"{name}:{address}" if (name := entry.partition(":")[0]) in names else entry for entry in entries
    )


def ports(texts: Sequence[str], find: Callable[[str], ConfigAndState]) -> tuple[LinkedPort, ...]:
    """Return the ports that the links' targets expose or publish."""
    linked = []
    for link in map(parse, texts):
        with suppress(NotFound):
            other, _ = find(link.target)
            if (record := record_of(other)) is not None:
                for text in (*(record.settings.exposed_ports or ()), *record.host.port_bindings):
                    with suppress(InvalidArgument):  # an image may expose any text
                        numbers, protocol = container_port(text)
                        linked += [LinkedPort(other.id, protocol, number) for number in numbers]
    return tuple(dict.fromkeys(linked))


def host_names(texts: Sequence[str], find: Callable[[str], ConfigAndState]) -> set[str]:
    """Return the names that links put into a hosts file."""
    names = set()
    for link in map(parse, texts):
        names |= {link.alias, link.target}
        with suppress(NotFound):
            names.add(find(link.target)[0].id[:12])
    return names


def names(containers: Iterable[ConfigAndState]) -> dict[str, list[str]]:
    """Return the names that links give to containers (/OWNER/ALIAS), by the containers' own names."""
    by_network: dict[str, list[str]] = {}
    for config, _ in containers:
        record = record_of(config)
        if record is not None and record.host.links and record.host.network_mode == "bridge":
            for link in map(parse, record.host.links):
                by_network.setdefault(link.target, []).append(f"/{config.name}/{link.alias}")
    return by_network


def renamed(texts: Sequence[str], owner: str, old: str, new: str) -> list[str]:
    """Return the stored links of the container `owner`, after any container's name went from `old` to
    `new`."""
    return [
        f"/{new if link.target == old else link.target}:/{owner}/{link.alias}" for link in map(parse, texts)
    ]


def _variables(other: ContainerConfig, name: str, alias: str) -> Iterator[str]:
    prefix = alias.replace("-", "_").upper()
    yield f"{prefix}_NAME=/{name}/{alias}"
    for text in other.env:
        variable, _, value = text.partition("=")
        if variable not in _PRIVATE:
            yield f"{prefix}_ENV_{variable}={value}"
