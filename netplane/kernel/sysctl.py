"""Reads and sets the sysctls of the calling thread's network namespace."""

import logging
import os
from collections.abc import Callable, Mapping
from pathlib import Path

from cluster.files import closing_fd, text_or_empty
from netplane.errors import NetworkError

log = logging.getLogger("shoal.netplane")

_ROOT = Path("/proc/sys/net")
_BRIDGED = ("bridge-nf-call-iptables", "bridge-nf-call-ip6tables", "bridge-nf-call-arptables")


def read(name: str) -> str:
    """Return the value of `net.<name>`, for example `ipv4/ip_forward`; "" if the kernel lacks it."""
    return text_or_empty(_ROOT / name).strip()


def write(name: str, value: str, *, optional: bool = False) -> None:
    """Set `net.<name>` unless it is set already."""
    try:
        with closing_fd(os.open(path := f"{_ROOT}/{name}", os.O_RDONLY)) as file:
            if os.read(file, 4096).strip() == value.encode():
                return
        with closing_fd(os.open(path, os.O_WRONLY | os.O_TRUNC)) as file:
            os.write(file, value.encode())
    except OSError as error:
        if not optional:
            raise NetworkError(f"setting net/{name} to {value}: {error.strerror}") from error


def matching(pattern: str) -> dict[str, str]:
    """Return the sysctls that match a pattern such as `ipv4/conf/*/rp_filter`, except containers' ports'."""
    before, _, after = pattern.partition("/*/")
    links = os.listdir(_ROOT / before) if (_ROOT / before).exists() else ()
    names = (f"{before}/{link}/{after}" for link in sorted(links) if not link.startswith("shv"))
    return {name: value for name in names if (value := read(name))}


def has_ipv6() -> bool:
    """Return whether the kernel has IPv6, and it is not disabled as a whole."""
    return read("ipv6/conf/default/disable_ipv6") != ""


def bridged() -> list[str]:
    """Return the enabled sysctls that pass bridged frames to iptables.

    Loading br_netfilter enables them, and the kernel sends no event. A bridge's own options
    (nf_call_iptables) do not help, because the kernel honours either (br_nf_pre_routing in the kernel's
    net/bridge/br_netfilter_hooks.c).
    """
    return [name for name in _BRIDGED if read(f"bridge/{name}") == "1"]


def flaws(bridges: Mapping[str, bool]) -> list[str]:
    """Describe the sysctls that differ from what containers need.

    Args: bridges: by name, and whether they have IPv6.
    """
    wanted = {"ipv4/ip_forward": "1", "ipv4/conf/all/rp_filter": "0"}
    if any(bridges.values()):
        wanted["ipv6/conf/all/forwarding"] = "1"
    for name in bridges:
        wanted |= {f"ipv4/conf/{name}/route_localnet": "1", f"ipv4/conf/{name}/rp_filter": "0"}
    wrong = [(name, read(name)) for name, value in wanted.items() if read(name) not in ("", value)]
    return [f"net.{name.replace('/', '.')} is {value}" for name, value in wrong] + [
        f"net.bridge.{name} is 1" for name in bridged()
    ]


def prepare_host(change: Callable[[str, str], None] = write) -> None:
    """Let replies take another way than requests; keep bridged frames out of iptables.

    The kernel takes the stricter of `all` and the link's own reverse-path filter, so that `all` must go. What
    it meant for the links that exist is kept by writing it to each of them. Args: change: writes a sysctl.
    """
    strict = read("ipv4/conf/all/rp_filter")
    if strict not in ("", "0"):
        for name, value in matching("ipv4/conf/*/rp_filter").items():
            if int(value) < int(strict):
                change(name, strict)
        change("ipv4/conf/all/rp_filter", "0")
    for name in bridged():
        log.info("net.bridge.%s set to 0: frames inside a network are not the firewall's", name)
        change(f"bridge/{name}", "0")


def prepare_bridge(name: str, *, ipv6: bool = False) -> None:
    """Let loopback clients reach published ports through this bridge, and replies come from anywhere."""
    write(f"ipv4/conf/{name}/route_localnet", "1")
    write(f"ipv4/conf/{name}/rp_filter", "0")
    write(f"ipv6/conf/{name}/disable_ipv6", "0" if ipv6 else "1", optional=not ipv6)
    if ipv6:
        write(f"ipv6/conf/{name}/accept_ra", "0")


def route_within_bridge(name: str) -> None:
    """Answer ARP requests for the addresses on a bridge at once, so that its isolated ports use the host."""
    write(f"ipv4/neigh/{name}/proxy_delay", "0")
    write(f"ipv4/conf/{name}/proxy_arp_pvlan", "1")
