"""Drops legacy response fields for clients of newer API versions, as dockerd does.

Who names no version gets them still (`cluster.api.versions.dropped`).
"""

from collections.abc import Mapping
from typing import Any

SINCE = (1, 52)
"""This API version removed most of the legacy fields."""

_NETWORK_SETTINGS = (
    "Bridge", "EndpointID", "Gateway", "GlobalIPv6Address", "GlobalIPv6PrefixLen", "HairpinMode", "IPAddress",
    "IPPrefixLen", "IPv6Gateway", "LinkLocalIPv6Address", "LinkLocalIPv6PrefixLen", "MacAddress",
    "SecondaryIPAddresses", "SecondaryIPv6Addresses",
)  # fmt: skip
"""One network's settings, or nobody's: each network has its own."""
_INFO = ("BridgeNfIp6tables", "BridgeNfIptables", "KernelMemoryTCP")
_IMAGE = ("Author", "Comment", "DockerVersion", "Parent")
_NEVER_OF_AN_IMAGE = (
    "AttachStderr", "AttachStdin", "AttachStdout", "Domainname", "Hostname", "Image", "OpenStdin",
    "StdinOnce", "Tty",
)  # fmt: skip


def container_without(shown: Mapping[str, Any]) -> dict[str, Any]:
    """Return the body of GET /containers/{id}/json without its legacy fields."""
    config = {name: value for name, value in shown["Config"].items() if name != "MacAddress"}
    if not config.get("OnBuild"):
        config.pop("OnBuild", None)
    return {
        **shown,
        "Config": config,
        "NetworkSettings": _without(shown["NetworkSettings"], _NETWORK_SETTINGS),
    }


def image_without(image: Mapping[str, Any]) -> dict[str, Any]:
    """Return the body of GET /images/{name}/json without legacy and unset fields, as in an OCI config."""
    config = {name: value for name, value in image["Config"].items() if value}
    shown = {name: value for name, value in image.items() if name not in _IMAGE or value}
    return {**_without(shown, ("VirtualSize",)), "Config": _without(config, _NEVER_OF_AN_IMAGE)}


def info_without(shown: Mapping[str, Any]) -> dict[str, Any]:
    """Return the body of GET /info without its legacy fields."""
    return {
        **_without(shown, _INFO),
        "RuncCommit": _without(shown["RuncCommit"], ("Expected",)),
    }


def _without(shown: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    return {name: value for name, value in shown.items() if name not in names}
