"""A router puts one host behind NAT: it takes the host's place on the underlay's bridge.

Each router is a network namespace that the underlay holds, and ends with it. Partitions see the router's
cable as the host's.
"""

import ipaddress
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import msgspec

from cluster.errors import InvalidArgument
from netplane.kernel.netlink import conntrack
from netplane.kernel.netlink.wire import NETFILTER, NetlinkSocket
from netplane.kernel.netns import enter_namespace
from shoal.tools.playground import underlay
from shoal.tools.playground.layout import CLUSTER_GATEWAY, CLUSTER_SUBNET_LENGTH, MAX_HOSTS, Host, Settings

_FIRST_SPARE, _LAST_SPARE = f"192.0.2.{11 + MAX_HOSTS}", "192.0.2.254"


class Router(msgspec.Struct, frozen=True):
    """A router has a public address. At a `home` it forwards no port to its host; otherwise all (1:1 NAT)."""

    address: str
    home: bool = False


def private_address(host: Host) -> str:
    """Return the address that a host has behind its router."""
    return f"{_lan(host)}.2"


def _lan(host: Host) -> str:
    return f"192.168.{host.name.removeprefix('host')}"


def first_routers(settings: Settings, hosts: list[Host]) -> dict[str, Router]:
    """Return the routers that `up` asks for, by host name."""
    behind = (host for host in hosts if host.name in (*settings.nat, *settings.homes))
    return {host.name: Router(host.address, host.name in settings.homes) for host in behind}


def load(path: Path) -> dict[str, Router]:
    """Return the routers recorded in `path`, by host name; none when there is no such file."""
    return msgspec.json.decode(path.read_bytes(), type=dict[str, Router]) if path.exists() else {}


def check_address(address: str, host: Host, routers: Mapping[str, Router]) -> None:
    """Raise InvalidArgument unless a host's router may have this public address."""
    first, last = ipaddress.IPv4Address(_FIRST_SPARE), ipaddress.IPv4Address(_LAST_SPARE)
    spare = {str(first + step) for step in range(int(last) - int(first) + 1)}
    if address not in spare and address != host.address:
        raise InvalidArgument(f"--address {address}: choose one from {first} to {last}, or {host.address}")
    for name, router in routers.items():
        if router.address == address and name != host.name:
            raise InvalidArgument(f"--address {address} is taken by the router of {name}")


def ruleset(host: Host, router: Router) -> str:
    """Return the nft(8) script of a router. Like many real ones, it does not loop its own address back."""
    arriving = f'iifname "wan" ip daddr {router.address} dnat to {private_address(host)}'
    forward = "" if router.home else arriving
    return f"""flush ruleset
table ip router {{
  chain arriving {{ type nat hook prerouting priority -100; {forward}
  }}
  chain leaving {{ type nat hook postrouting priority 100; oifname "wan" masquerade; }}
  chain astray {{ type filter hook forward priority 0; iifname "wan" oifname "wan" drop; }}
  chain own {{ type filter hook input priority 0; policy drop; }}
}}
"""


def plug(underlay_pid: int, host_pid: int, host: Host, router: Router) -> None:
    """Connect a host that has no cable to the underlay, through a new router. Raises ShoalError."""
    name, mac = host.name, underlay.mac_address(host.address)
    script = f"""
        ip netns delete {name} 2>/dev/null || true
        ip netns add {name}
        ip link add {name} type veth peer name wan address {mac} netns {name}
        ip link set {name} master {underlay.BRIDGE} up
        nsenter --net=/run/netns/{name} sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'
    """
    underlay.run(
        ["nsenter", f"--target={underlay_pid}", "--net", "--mount", "--pid", "sh", "-e"], script, _WHAT
    )
    lan = [f"link add lan type veth peer name eth0 netns {host_pid}", f"addr add {_lan(host)}.1/24 dev lan"]
    _in_router(underlay_pid, host, "ip -batch -", "\n".join([*lan, "link set lan up", "link set wan up\n"]))
    configure(underlay_pid, host, router)
    inside = [f"addr add {private_address(host)}/24 dev eth0", "link set eth0 up"]
    underlay.ip_batch(host_pid, [*inside, f"route add default via {_lan(host)}.1"])


def configure(underlay_pid: int, host: Host, router: Router) -> None:
    """Set a router's address and rules. It forgets its mappings, and its host is told nothing."""
    _in_router(underlay_pid, host, "nft -f -", ruleset(host, router))
    commands = [
        "addr flush dev wan",
        f"addr add {router.address}/{CLUSTER_SUBNET_LENGTH} dev wan",
        f"route replace default via {CLUSTER_GATEWAY}\n",
    ]
    _in_router(underlay_pid, host, "ip -batch -", "\n".join(commands))
    with ThreadPoolExecutor(1) as thread:
        thread.submit(_forget_mappings, _namespace(underlay_pid, host)).result()


def _forget_mappings(namespace: Path) -> None:
    """The calling thread stays in the router's namespace."""
    with namespace.open("rb") as opened:
        enter_namespace(opened.fileno())
    with closing(NetlinkSocket(NETFILTER)) as kernel:
        conntrack.flush(kernel)


def _namespace(underlay_pid: int, host: Host) -> Path:
    return Path(f"/proc/{underlay_pid}/root/run/netns/{host.name}")


_WHAT = "setting up a host's router"


def _in_router(underlay_pid: int, host: Host, program: str, script: str) -> None:
    namespace = f"--net={_namespace(underlay_pid, host)}"
    underlay.run(["nsenter", namespace, *program.split()], script, _WHAT)
