"""Lists the addresses that `shoal node add` may choose from on this machine."""

from contextlib import suppress
from pathlib import Path

from shoal.daemon.settings.loading import load
from shoal.daemon.swarm.system_addresses import Address, system_addresses


def selectable() -> list[Address]:
    """Return this machine's addresses; none if the daemon's settings name the one to advertise."""
    config, flags = load({}, None), b""
    with suppress(OSError, ValueError):  # the daemon's PID file is elsewhere
        flags = Path(f"/proc/{int(Path(config.pidfile).read_text())}/cmdline").read_bytes()
    if config.swarm_default_advertise_addr or b"--swarm-default-advertise-addr" in flags:
        return []
    return [each for each in system_addresses() if not each.secondary]
