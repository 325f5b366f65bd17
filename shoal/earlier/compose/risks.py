"""Find what a deployment would do to running services only because their files are read otherwise now."""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import cast

from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from cluster.extensions.container import label
from cluster.networks.encryption import OPTION as ENCRYPTED
from shoal.client.engine.requests import Json
from shoal.client.stacks.namespace import Namespace
from shoal.compose.compose_file import ComposeFiles
from shoal.compose.sections import container_options, mounts, networks
from shoal.compose.syntax.long_form import LongFile, LongService
from shoal.earlier.compose.differences import IGNORED_BY_FIRST, applied

FLAG = "--allow-new-reading"
_PRIVILEGES = {
    "privileged": "would become privileged",
    "pid": "would see the host's processes",
    "ipc": "would share the host's IPC namespace",
    "cgroupns_mode": "would see the host's cgroups",
    "devices": "would get devices of the host",
}


@dataclass(frozen=True)
class Readings:
    """Readings are a stack's files as this release reads them, and as the first one did."""

    now: ComposeFiles
    earlier: LongFile
    namespace: Namespace

    def risks(self, services: Sequence[Json], all_networks: Sequence[Json]) -> list[str]:
        """Return a sentence for each swapped volume, lost encryption and new privilege of these services."""
        running = {each["Spec"]["Name"]: each["Spec"] for each in services}
        sentences: list[str] = []
        for name in self.now.config["services"]:
            spec = running.get(self.namespace.scope(name))
            if spec is not None:
                sentences += self._privileges(name, spec)
                sentences += self._volumes(name, spec)
                sentences += self._networks(name, spec, all_networks)
        return list(dict.fromkeys(sentences))

    def _privileges(self, name: str, spec: Json) -> Iterator[str]:
        service = self.now.config["services"][name]
        for key in applied(service):
            ((option, value),) = container_options.labels(
                cast("LongService", {key: service.get(key)})
            ).items()
            harmless = key not in _PRIVILEGES or (value not in ("true", "host") and option != label("device"))
            there = (spec.get("Labels") or {}).get(option)
            if not harmless and (there is None or (key != "devices" and there != value)):
                place = self.now.at("services", name, key).place
                yield f"{place}service {spec['Name']} {_PRIVILEGES[key]}; {IGNORED_BY_FIRST}"

    def _volumes(self, name: str, spec: Json) -> Iterator[str]:
        now, earlier = self._mounts(self.now.config, name), self._mounts(self.earlier, name)
        for mount in spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or ():
            target, there = mount["Target"], _data(mount)
            new = now.get(target, "nothing")
            if target in earlier and new not in (earlier[target], there):
                given = self.now.config["services"][name].get("volumes", ())
                source = next((each.get("source", "") for each in given if each.get("target") == target), "")
                named = source in self.now.config.get("volumes", {})
                node = self.now.at("volumes", source) if named else self.now.at("services", name, "volumes")
                shown, was = new.partition("\n")[0], there.partition("\n")[0]
                other = " with other options" if shown == was else f" in place of {was}"
                yield f"{node.place}service {spec['Name']} would mount {shown} at {target}{other}"

    def _mounts(self, config: LongFile, name: str) -> Mapping[str, str]:
        try:
            given = config["services"].get(name, {}).get("volumes", ())
            made = [mounts.spec(each, config.get("volumes", {}), self.namespace) for each in given]
        except InvalidArgument:
            return {}
        return {mount.target: _data(spec_json(mount)) for mount in made}

    def _networks(self, name: str, spec: Json, all_networks: Sequence[Json]) -> Iterator[str]:
        attached = {each["Target"] for each in spec["TaskTemplate"].get("Networks") or ()}
        encrypted = {each["Name"]: each["Id"] for each in all_networks if _encrypts(each.get("Options"))}
        for key in networks.used([self.now.config["services"][name]]):
            now, earlier = (each.get("networks", {}).get(key, {}) for each in (self.now.config, self.earlier))
            new, old = (each.get("name") or self.namespace.scope(key) for each in (now, earlier))
            if old not in encrypted or not attached & {old, encrypted[old]}:
                continue
            if _encrypts(now.get("driver_opts")):
                continue
            place = self.now.at("networks", key).place
            if new not in encrypted:
                yield f"{place}service {spec['Name']} would leave network {old} for {new}, without encryption"
            elif new == old and not now.get("external") and _encrypts(earlier.get("driver_opts")):
                yield f"{place}network {old} would lose its encryption when it is next created"


def _encrypts(options: Mapping[str, str] | None) -> bool:
    return ENCRYPTED in (options or {})


def _data(mount: Json) -> str:
    """Return which data a mount shows: a line for people, then the options, which may hold passwords."""
    if mount.get("Type") == "bind":
        return f"the folder {os.path.normpath(mount['Source'])}"
    options = mount.get("VolumeOptions") or {}
    driver = options.get("DriverConfig") or {}
    name = f"the {mount.get('Type')} {mount.get('Source', '')}".rstrip()
    details = driver.get("Name") or "local", sorted((driver.get("Options") or {}).items())
    return f"{name}\n{details} {options.get('Subpath', '')}"
