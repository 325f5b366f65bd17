"""Parses the options of a user's bridge network, by Docker's names (`com.docker.network.…`)."""

import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass

from cluster.errors import InvalidArgument
from cluster.values.booleans import truth
from cluster.values.quantities import whole
from netplane.errors import InvalidNetwork
from netplane.networks import gateway_modes

BRIDGE = "com.docker.network.bridge."
NAME = f"{BRIDGE}name"
MTU = "com.docker.network.driver.mtu"
PREFIX = "com.docker.network.container_iface_prefix"
_MODES = ("gateway_mode_ipv4", "gateway_mode_ipv6")
_DEVICE = re.compile(r"[a-zA-Z0-9._-]{1,15}")


@dataclass(frozen=True)
class BridgeOptions:
    """These are a bridge network's parsed options. `device` is "" if the name is generated."""

    device: str = ""
    mtu: int = 1500
    masquerade: bool = True
    containers_talk: bool = True
    address_on_bridge: bool = True
    address6_on_bridge: bool = True
    host_address: str = ""
    interface_prefix: str = "eth"
    gateway_mode: str = gateway_modes.NAT
    gateway_mode6: str = gateway_modes.NAT
    trusted: tuple[str, ...] = ()


def read_options(options: Mapping[str, str], *, internal: bool) -> BridgeOptions:
    """Parse a bridge network's options. Raises InvalidNetwork for invalid values. The options' names
    are checked when a network is created (`cluster.validation.network_options`)."""
    modes = [options.get(BRIDGE + name, "") or gateway_modes.NAT for name in _MODES]
    for mode in modes:
        if mode not in gateway_modes.MODES:
            raise InvalidNetwork(f"unknown gateway mode {mode}: one of {', '.join(gateway_modes.MODES)}")
        if mode == gateway_modes.ISOLATED and not internal:
            raise InvalidNetwork("gateway mode 'isolated' can only be used for an internal network")
    device = options.get(NAME, "")
    if device and (not _DEVICE.fullmatch(device) or device in (".", "..")):
        # Others the kernel may take, but the firewall's rules could not name them.
        raise InvalidNetwork(
            f"invalid bridge name {device!r}: at most 15 letters, digits, dots, dashes and underscores"
        )
    prefix = options.get(PREFIX, "eth") or "eth"
    if len(prefix) > 12 or not prefix.isascii() or not prefix.isalnum():
        raise InvalidNetwork(f"invalid interface prefix {prefix!r}: at most 12 letters and digits")
    inhibited = _boolean(options, "inhibit_ipv4", default=False)
    return BridgeOptions(
        device=device,
        mtu=read_mtu(options) or 1500,
        masquerade=_boolean(options, "enable_ip_masquerade", default=True),
        containers_talk=_boolean(options, "enable_icc", default=True),
        gateway_mode=modes[0],
        gateway_mode6=modes[1],
        address_on_bridge=modes[0] != gateway_modes.ISOLATED and not inhibited,
        address6_on_bridge=modes[1] != gateway_modes.ISOLATED,
        host_address=_host_address(options.get(f"{BRIDGE}host_binding_ipv4", "")),
        interface_prefix=prefix,
        trusted=_links(options.get(f"{BRIDGE}trusted_host_interfaces", "")),
    )


def _links(text: str) -> tuple[str, ...]:
    names = tuple(name for name in text.split(":") if name)
    for name in names:
        if not _DEVICE.fullmatch(name):
            raise InvalidNetwork(
                f"invalid value for {BRIDGE}trusted_host_interfaces: {name!r} is no link's name"
            )
    return names


def _boolean(options: Mapping[str, str], name: str, *, default: bool) -> bool:
    text = options.get(BRIDGE + name, "")
    try:
        return truth(text.lower()) if text else default
    except InvalidArgument as error:
        raise InvalidNetwork(f"invalid value for {BRIDGE}{name}: {error}") from error


def read_mtu(options: Mapping[str, str]) -> int:
    """Return the requested MTU, or 0 if there is none. Raises InvalidNetwork."""
    text = options.get(MTU, "")
    if text in ("", "0"):
        return 0
    mtu = whole(text, 65535)
    if mtu is None or mtu < 68:
        raise InvalidNetwork(f"{MTU} must be a number of bytes from 68 to 65535, not {text!r}")
    return mtu


def _host_address(text: str) -> str:
    if not text:
        return ""
    try:
        if "%" in text:  # a zone
            raise ValueError(text)
        address = ipaddress.ip_address(text)  # in spite of the option's name, as with dockerd
    except ValueError as error:
        raise InvalidNetwork(f"invalid value for {BRIDGE}host_binding_ipv4: {text!r}") from error
    return "" if text == "0.0.0.0" else str(address)
