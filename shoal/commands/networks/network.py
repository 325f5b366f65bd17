"""`shoal network` manages networks, rotates their encryption keys and traces packets."""

import sys
import textwrap
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network
from itertools import chain
from typing import Any

import click

from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from cluster.spec import IPAM, IPAMConfig, NetworkReference, NetworkSpec
from cluster.values.addresses import address
from cluster.values.pairs import labels, pairs
from shoal.cli.filters import filter_option, filters_of
from shoal.cli.formats import inspect_option
from shoal.cli.forms import Group, flag, many, one, options, switch, value
from shoal.cli.inspecting import show_objects
from shoal.cli.output import eprint, print_json, print_line, print_marked
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session
from shoal.cli.session import format_option as table_or_json
from shoal.client.engine.requests import Json
from shoal.client.typed import changed
from shoal.commands.listing import lists


@click.group(cls=Group)
def network() -> None:
    """Manage networks."""


def _several(text: str) -> list[str]:
    """Docker takes these flags several times, or once with commas."""
    if not text:
        raise InvalidArgument("the value is empty")
    return [part.strip() for part in text.split(",")]


_create_options = options(
    one("-d --driver", "bridge, overlay, macvlan, ipvlan (default bridge)"),
    many("--subnet", "A subnet, such as 10.7.0.0/24", value("subnets", _several)),
    many("--gateway", "The gateway of a subnet", value("addresses", _several)),
    many("--ip-range", "Allocate addresses only from this part of a subnet", value("ranges", _several)),
    many("--aux-address", "An address that is in use elsewhere: NAME=ADDRESS"),
    one("--ipam-driver", "The IP address management (IPAM) driver: default"),
    many("--ipam-opt", "An IPAM driver option: NAME=VALUE"),
    flag("--attachable", "Let standalone containers attach, too"),
    flag("--internal", "Restrict external access to the network"),
    flag("--ingress", "Create the ingress network of the routing mesh"),
    switch("--ipv4", "Enable IPv4 (the default)"),
    switch("--ipv6", "Enable IPv6"),
    one("--scope", "swarm: create it for the whole cluster, with any driver"),
    flag("--config-only", "Create only settings, for other networks of this node"),
    one("--config-from", "The network with the settings to use on each node"),
    many("-l --label", "A label: NAME=VALUE"),
    many("-o --opt", "A driver option: NAME=VALUE"),
)


@network.command()
@click.argument("name")
@_create_options
@pass_session
def create(session: Session, /, name: str, **flags: Any) -> None:
    """Create a network."""
    subnets, gateways, ranges = (list(chain(*flags[key])) for key in ("subnet", "gateway", "ip_range"))
    plan = address_plan(subnets, gateways, ranges, pairs(flags["aux_address"], "--aux-address"))
    spec = NetworkSpec(
        name=name,
        driver=flags["driver"] or "bridge",
        attachable=flags["attachable"],
        internal=flags["internal"],
        ingress=flags["ingress"],
        enable_ipv4=flags["ipv4"],
        enable_ipv6=bool(flags["ipv6"]),
        scope=flags["scope"] or "",
        config_only=flags["config_only"],
        config_from=NetworkReference(network=flags["config_from"]) if flags["config_from"] else None,
        labels=labels(flags["label"], "--label"),
        options=pairs(flags["opt"], "--opt"),
        ipam=IPAM(
            driver=flags["ipam_driver"] or "default",
            config=plan,
            options=pairs(flags["ipam_opt"], "--ipam-opt"),
        ),
    )
    made = session.engine.post("/networks/create", spec_json(spec))
    print_line(made["Id"])
    if made.get("Warning"):
        eprint(f"warning: {made['Warning']}")


network.add_command(lists.list_networks)


@network.command()
@click.argument("names", metavar="NETWORK…", nargs=-1, required=True)
@inspect_option
@flag("-v --verbose", "Include services and tasks")
@pass_session
def inspect(session: Session, names: tuple[str, ...], form: str, verbose: bool) -> None:
    """Show details of networks, as JSON."""
    show_objects(form, [session.engine.get(f"/networks/{name}", verbose=verbose) for name in names])


_connect_options = options(
    one("--ip", "The container's IPv4 address", value("address", lambda text: str(address(text)))),
    one("--ip6", "The container's IPv6 address", value("address", lambda text: str(address(text)))),
    many("--link-local-ip", "A link-local address", value("addresses", _several)),
    many("--alias", "Another name in the network", value("names", _several)),
    many("--link", "Another container, by an alias: NAME:ALIAS"),
    many("--driver-opt", "A driver option: NAME=VALUE"),
    one("--gw-priority", "The network with the highest priority gives the default gateway", click.INT),
)


@network.command()
@click.argument("network_name", metavar="NETWORK")
@click.argument("container")
@_connect_options
@pass_session
def connect(session: Session, /, network_name: str, container: str, **flags: Any) -> None:
    """Connect a container to a network."""
    addresses = {
        "IPv4Address": flags["ip"],
        "IPv6Address": flags["ip6"],
        "LinkLocalIPs": list(chain(*flags["link_local_ip"])),
    }
    settings = {
        "Links": flags["link"],
        "Aliases": list(chain(*flags["alias"])),
        "DriverOpts": pairs(flags["driver_opt"], "--driver-opt"),
        "GwPriority": flags["gw_priority"],
    }
    endpoint = {name: value for name, value in settings.items() if value}
    endpoint["IPAMConfig"] = {name: value for name, value in addresses.items() if value}
    body = {"Container": container, "EndpointConfig": endpoint}
    session.engine.post(f"/networks/{network_name}/connect", body)


@network.command()
@click.argument("network_name", metavar="NETWORK")
@click.argument("container")
@flag("-f --force", "Disconnect it even if the container is gone")
@pass_session
def disconnect(session: Session, network_name: str, container: str, force: bool) -> None:
    """Disconnect a container from a network."""
    session.engine.post(f"/networks/{network_name}/disconnect", {"Container": container, "Force": force})


@network.command()
@flag("-f --force", "Don't ask first")
@filter_option("label=, until=24h", short=False)
@pass_session
def prune(session: Session, force: bool, filters: tuple[str, ...]) -> None:
    """Remove all networks that no container uses."""
    wanted = filters_of(filters)
    if not force:
        session.engine.get("/info")  # ask nobody about an engine that isn't there
        if not sys.stdin.isatty():
            raise InvalidArgument("can't ask for confirmation without a terminal: add --force")
        click.confirm("Remove all networks that no container uses?", abort=True, err=True)
    done = session.engine.request("POST", "/networks/prune", query={"filters": wanted} if wanted else None)
    if removed := done.get("NetworksDeleted"):
        print_line("Deleted Networks:", *removed)


@network.command(name="rotate-keys", options_metavar="")
@click.argument("names", nargs=-1, metavar="")
@pass_session
def rotate_keys(session: Session, names: tuple[str, ...]) -> None:
    """Rotate the keys of all encrypted networks, without packet loss; `inspect` shows the progress."""
    if names:
        raise click.UsageError(
            f"keys are the cluster's, not a network's: leave {' '.join(names)} out, "
            "and all encrypted networks get new ones"
        )
    epoch = session.engine.post("/shoal/networks/rotate-keys", {})["Epoch"]
    print_line(f"keys of epoch {epoch + 1} are being made")


@network.command()
@click.argument("names", metavar="NETWORK…", nargs=-1, required=True)
@flag("-f --force", "Ignore networks that don't exist")
@pass_session
def rm(session: Session, names: tuple[str, ...], force: bool) -> None:
    """Remove networks."""
    remove_each(names, lambda name: session.engine.delete(f"/networks/{name}"), may_lack=force)


@network.command()
@click.argument("source", metavar="SRC")
@click.argument("destination", metavar="DST[:PORT]")
@one(
    "--protocol",
    "The packet's protocol",
    click.Choice(("tcp", "udp", "sctp")),
    default="tcp",
    show_default=True,
)
@flag("--probe", "Then also open a TCP connection from SRC")
@table_or_json
@click.pass_context
def trace(
    context: click.Context, source: str, destination: str, protocol: str, probe: bool, form: str
) -> None:
    """Trace a packet from SRC to DST; if it is dropped on the way, say where, and how to fix it.

    SRC is a task or service, a container of this node, `host` (this node itself), or `outside` (a client of
    its published ports). DST is a name or address as SRC would use it; for `host` and `outside` it may be a
    service and its port.
    Nothing is changed. Exits with 1 if the packet does not reach DST.
    """
    session = context.find_object(Session) or Session()
    query = {"from": source, "to": destination, "protocol": protocol, "probe": probe}
    told = session.engine.get("/shoal/network/trace", **query)
    if form == "json":
        print_json(told)
    else:
        show_trace(told)
    context.exit(0 if told["Arrives"] else 1)


def show_trace(told: Json) -> None:
    """Print a packet trace, one line for each stage, and then the verdict."""
    for step in told["Steps"]:
        sign, colour = ("✔", "green") if step["Good"] else ("✘", "red")
        if not step["Checked"]:
            sign, colour = "?", "yellow"
        head = f"{step['Stage']:<9}"
        first, *rest = textwrap.wrap(step["Text"], 100, initial_indent=head, subsequent_indent=" " * 13) or [
            ""
        ]
        print_marked("  ", sign, f" {first}", colour=colour)
        print_line(*rest)
        if step["Advice"]:
            advice = f"to do: {step['Advice']}"
            print_line(*textwrap.wrap(advice, 100, initial_indent=" " * 13, subsequent_indent=" " * 20))
    if told["Arrives"]:
        print_line(told["Summary"])


def _network(text: str, flag: str) -> IPv4Network | IPv6Network:
    try:
        return ip_network(text.strip(), strict=False)
    except ValueError as error:
        raise InvalidArgument(f"{flag} {text}: {error}") from error


def address_plan(
    subnets: Iterable[str], gateways: Iterable[str], ranges: Iterable[str], others: Mapping[str, str]
) -> list[IPAMConfig]:
    """Return IPAM configs, with each gateway, range and auxiliary address in the subnet that contains it.

    Args:
        others: addresses that something else has, by name.

    Raises:
        InvalidArgument: one lies in none, two are for the same, or subnets overlap.
    """
    plan: dict[IPv4Network | IPv6Network, IPAMConfig] = {}
    for text in subnets:
        subnet = _network(text, "--subnet")
        if any(subnet.version == other.version and subnet.overlaps(other) for other in plan):
            raise InvalidArgument(f"--subnet {text} overlaps another one")
        plan[subnet] = IPAMConfig(subnet=text)

    def home(text: str, flag: str) -> IPv4Network | IPv6Network:
        part = _network(text, flag)
        for subnet in plan:
            if subnet.version == part.version and part.network_address in subnet:
                return subnet
        raise InvalidArgument(f"{flag} {text} lies in no --subnet: name the subnet, too")

    for text in ranges:
        subnet = home(text, "--ip-range")
        if plan[subnet].ip_range:
            raise InvalidArgument(f"--ip-range {text}: subnet {subnet} has one already")
        plan[subnet] = changed(plan[subnet], ip_range=text)
    for text in gateways:
        subnet = home(text, "--gateway")
        if plan[subnet].gateway:
            raise InvalidArgument(f"--gateway {text}: subnet {subnet} has one already")
        plan[subnet] = changed(plan[subnet], gateway=text)
    for name, text in others.items():
        subnet = home(text, "--aux-address")
        there = plan[subnet].auxiliary_addresses or {}
        plan[subnet] = changed(plan[subnet], auxiliary_addresses={**there, name: text})
    return list(plan.values())
