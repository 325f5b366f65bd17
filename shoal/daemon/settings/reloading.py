"""Reloads the configuration on SIGHUP, and applies the settings that can change at run time.

dockerd does so, too ("Configuration reload behavior" in its reference). A setting that needs a restart is
told on each reload until then. A configuration that can't be used changes nothing.
"""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from cluster.errors import ShoalError
from cluster.spec import generic_resources
from cluster.telemetry import logs
from shoal.daemon.settings.config import DaemonConfig
from shoal.daemon.settings.defaults import container_defaults, network_defaults
from shoal.daemon.settings.loading import tell_idle
from shoal.daemon.settings.options import HONOURED
from worker.engine import Engine, EngineSettings
from worker.runtime.defaults import Seccomp

log = logging.getLogger("shoal.daemon.reload")

LIVE = {option.field for option in HONOURED if option.live}
"""These settings can change at run time. Those for containers apply to new containers only."""


def changes(old: DaemonConfig, new: DaemonConfig) -> tuple[dict[str, Any], list[str]]:
    """Return the settings to use from now on, and the names of those that need a restart."""
    changed = {
        name: getattr(new, name)
        for name in DaemonConfig.__struct_fields__
        if name != "idle" and getattr(old, name) != getattr(new, name)
    }
    return {name: changed[name] for name in changed if name in LIVE}, [n for n in changed if n not in LIVE]


class Reloading:
    """The reloader holds the current configuration."""

    def __init__(self, config: DaemonConfig, read: Callable[[], DaemonConfig]) -> None:
        """`read` reads the flags and the file again, as at the start. It raises ShoalError."""
        self.config = config
        self._read = read
        self.asked = asyncio.Event()
        """Setting this event reloads the configuration."""

    def settings(self) -> EngineSettings:
        """Return the engine's part of the current configuration."""
        config = self.config
        return EngineSettings(
            labels=config.engine_labels,
            generic_resources=generic_resources.parse(config.node_generic_resources),
            registry_config=_registry_config(config),
            debug=config.level == "debug",
            build_cache=config.builder,
            address_pools=[{"Base": each.base, "Size": each.size} for each in config.default_address_pools],
            cdi_folders=[folder for folder in config.cdi_spec_dirs if folder],
        )

    async def run(self, engine: Engine, tell_others: Callable[[DaemonConfig], Awaitable[None]]) -> None:
        """Reload on each request, and pass the new configuration to `tell_others`. Never returns."""
        while True:
            await self.asked.wait()
            self.asked.clear()
            try:
                now, restart = self._use(await asyncio.to_thread(self._read), engine)
            except ShoalError as error:
                for line in str(error).splitlines():
                    log.error("the configuration is not reloaded, and nothing changes: %s", line)
                continue
            await tell_others(self.config)
            for name in now:
                log.info("setting changed", extra={"key": _key(name)})
            for name in restart:
                log.warning("setting changes when shoald is restarted", extra={"key": _key(name)})
            log.info("configuration reloaded")
            engine.events.tell("daemon", "reload", engine.id, self._attributes(engine))

    def _use(self, new: DaemonConfig, engine: Engine) -> tuple[dict[str, Any], list[str]]:
        now, restart = changes(self.config, new)
        config = msgspec.structs.replace(self.config, **now, idle=new.idle)
        engine.images.use_registries(config.insecure_registries, config.registry_mirrors)  # may refuse
        told, self.config = self.config.idle, config
        engine.images.helpers.configure(config.credential_helpers, config.credential_helper_stacks)
        engine.images.bound_downloads(config.max_concurrent_downloads, config.max_download_attempts)
        engine.runtime.defaults = container_defaults(config, engine.runtime.defaults.ids)
        engine.network.defaults = network_defaults(config)
        logs.configure(config.level, config.log_format)
        tell_idle(config, told)
        return now, restart

    def _attributes(self, engine: Engine) -> dict[str, str]:
        """As dockerd's event has them: all that can change, lists as JSON."""
        told = {_key(name): _told(getattr(self.config, name)) for name in sorted(LIVE)}
        debug = json.dumps(self.config.level == "debug")
        return {**told, "debug": debug, "name": engine.machine.hostname}


def _told(value: Any) -> str:
    if isinstance(value, Seccomp):
        return value.name
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _key(name: str) -> str:
    """As in the file."""
    return name.replace("_", "-")


def _registry_config(config: DaemonConfig) -> dict[str, object]:
    return {
        "AllowNondistributableArtifactsCIDRs": None,
        "AllowNondistributableArtifactsHostnames": None,
        "InsecureRegistryCIDRs": [
            *(name for name in config.insecure_registries if "/" in name),
            "127.0.0.0/8",  # which always are
        ],
        "IndexConfigs": {
            "docker.io": {
                "Name": "docker.io",
                "Mirrors": list(config.registry_mirrors),
                "Secure": True,
                "Official": True,
            },
            **{
                name: {"Name": name, "Mirrors": [], "Secure": False, "Official": False}
                for name in config.insecure_registries
                if "/" not in name
            },
        },
        "Mirrors": list(config.registry_mirrors),
    }
