"""Renders a standalone container's requested settings for inspect, with all dockerd's keys."""

from typing import Any

import msgspec

from worker.containers.record import Record
from worker.containers.settings import with_protocol

_LEFT_OUT = ("Mounts", "Tmpfs", "Sysctls", "StorageOpt", "Init", "Annotations")
"""What dockerd leaves out of HostConfig when it is not set. False and 0 are settings."""
_LEFT_OUT_SETTINGS = (
    "ExposedPorts",
    "Healthcheck",
    "NetworkDisabled",
    "MacAddress",
    "StopSignal",
    "StopTimeout",
    "Shell",
)


def asked_host_config(record: Record, runtime: str) -> dict[str, Any]:
    """Return the HostConfig of a standalone container for inspect."""
    shown: dict[str, Any] = msgspec.to_builtins(record.host)
    for name in _LEFT_OUT:
        if _unset(shown[name]):
            del shown[name]
    if shown["MemorySwappiness"] == -1:  # the docker command sends these for "not set"
        shown["MemorySwappiness"] = None
    if (shown["PidsLimit"] or 0) <= 0:
        shown["PidsLimit"] = 0 if record.pids_updated else None
    shown["Runtime"] = record.host.runtime or runtime
    shown["PortBindings"] = {with_protocol(port): each for port, each in shown["PortBindings"].items()}
    return shown


def asked_settings(record: Record) -> dict[str, Any]:
    """Return the Config of a standalone container for inspect."""
    shown: dict[str, Any] = msgspec.to_builtins(record.settings)
    for name in _LEFT_OUT_SETTINGS:
        if _unset(shown[name]) or (name == "NetworkDisabled" and not shown[name]):
            del shown[name]
    return shown


def _unset(value: object) -> bool:
    return value is None or value in ("", [], {})
