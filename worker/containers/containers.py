"""Creates, updates and removes this node's standalone containers."""

import dataclasses
from contextlib import suppress

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.ids import new_container_id
from cluster.log_drivers.options import log_warnings
from cluster.validation.network_options import check_endpoint_options
from cluster.values.name_generator import new_name
from worker.containers import links, mounts, networks, settings
from worker.containers.checkpoints import Checkpoints
from worker.containers.checks import check_cpus, check_user_namespace
from worker.containers.lifecycle import standalone
from worker.containers.names import check_name
from worker.containers.record import Record, record_of, with_record
from worker.containers.request import CreateRequest, HostConfig, Settings, UpdateRequest
from worker.containers.restart import check_policy
from worker.images.model import Image
from worker.images.oci.config import ImageConfig
from worker.images.oci.manifest import Platform, parse_platform, provides
from worker.model.container import ContainerConfig, ContainerState, ContainerStatus
from worker.runtime.resources import limits
from worker.runtime.stopping import KILL


class Containers(Checkpoints):
    """This class implements the operations of `docker container`."""

    async def create(
        self,
        name: str,
        request: CreateRequest,
        platform: str = "",
        *,
        volatile: bool = False,
        build_step: bool = False,
        secret_env: str = "",
    ) -> tuple[str, list[str]]:
        """Create a container; return its id and warnings. `platform` (os[/arch]) must match its image.

        `volatile`: after a loss of power nobody wants it any more. `build_step`: it runs a step of a build,
        and gets its image's files but none of the image's configuration. `secret_env`: see ContainerConfig.
        """
        if not request.image:
            raise InvalidArgument("no image is named")
        request = await self._networks.spelled_out(request)
        unified = self._engine.machine.cgroup_version == "2"
        host = settings.normalized(
            settings.with_runtime(request, self._runtime.defaults.runtimes),
            self._runtime.defaults,
            unified_cgroups=unified,
        )
        host = settings.with_log_limit(host, whole=build_step)  # a build reads its output from the log
        settings.check(request, host, self._engine.machine.cpus, self._runtime.defaults.runtimes)
        check_cpus(host, self._engine.machine.cpu_numbers)
        check_user_namespace(host, remapped=self._runtime.defaults.ids is not None)
        check_policy(host.restart_policy, auto_remove=host.auto_remove)
        image = self._engine.images.get(request.image)
        _check_platform(request.image, image, platform)
        if build_step:
            image = dataclasses.replace(image, config=ImageConfig())
        lacking = limits.warnings(settings.limits(host), self._runtime.controllers)
        lacking += settings.node_warnings(request, host, unified_cgroups=unified)
        host = self._of_others(self._kept(host))
        completed = settings.completed(_settings_of(request), image.config)
        endpoints = networks.asked_for(request)
        lacking += check_endpoint_options(
            key for each in endpoints.values() for key in each.driver_opts or ()
        )
        networks.host_ports(completed, host)
        identifier = new_container_id(self._rng)
        name = self._take_name(name)
        try:
            record = Record(
                settings=replace(completed, hostname=self._hostname(request, identifier)),
                host=replace(host, links=links.kept(host.links or (), name, self.find) or None),
                endpoints=endpoints,
                needs_shareable_ipc=host.ipc_mode.startswith(networks.CONTAINER),
            )
            with self._engine.images.held(image):
                await self._make(
                    identifier,
                    name,
                    image,
                    record,
                    volatile=volatile or host.auto_remove,
                    build_step=build_step,
                    secret_env=secret_env,
                )
        finally:
            self._names.discard(name)
        unused = log_warnings(host.log_config.type, host.log_config.config)
        for mount in mounts.wanted_mounts(record.host):
            if mount.volume_options and (driver := mount.volume_options.driver_config):
                unused += self._engine.volumes.warnings(mount.source, driver.options)
        return identifier, [*settings.warnings(request), *lacking, *unused]

    async def _make(
        self,
        identifier: str,
        name: str,
        image: Image,
        record: Record,
        *,
        volatile: bool,
        build_step: bool,
        secret_env: str,
    ) -> None:
        volumes, defaults = self._engine.volumes, self._runtime.defaults
        ids = None if record.host.userns_mode == "host" else defaults.ids
        await self._engine.volume_gate.admit(mounts.wanted_mounts(record.host))
        try:
            points = mounts.resolve(
                identifier,
                record.settings,
                record.host,
                volumes,
                lambda other: self.find(other)[0],
                self._engine.images.get,
                ids,
            )
            await volumes.synced()
            config = settings.container_config(
                identifier,
                name,
                image,
                record,
                points,
                self._clock.now(),
                defaults.stop_grace_ns,
                ids,
            )
            await self._runtime.create(
                replace(config, volatile=volatile, build_step=build_step, secret_env=secret_env)
            )
        except BaseException:
            volumes.release(identifier, remove_own=True)
            raise

    def _hostname(self, request: CreateRequest, identifier: str) -> str:
        mode = request.host_config.network_mode
        if other := self._lender(mode):
            return other.hostname
        if request.hostname:
            return request.hostname
        if mode == "host" or request.host_config.uts_mode == "host":
            return self._engine.machine.hostname
        return identifier[:12]

    def _take_name(self, wanted: str) -> str:
        owners = {config.name: config.id for config, _ in self._runtime.list()}
        if not wanted:
            name = new_name(self._rng, owners.keys() | self._names)
        else:
            name = check_name(wanted)
            if name in owners or name in self._names:
                raise _taken(name, owners.get(name, "another one that is being made"))
        self._names.add(name)
        return name

    async def remove(self, name: str, *, force: bool = False, volumes: bool = False) -> None:
        """Remove a container, its anonymous volumes with `volumes`; a running one only with `force`."""
        config, state = self.find(name)
        if not force:
            self._check_removable(config, state)
        self._restarts.cancel(config.id)
        if state.running:
            with suppress(Conflict):  # it has just ended
                await self._runtime.signal(config.id, KILL)
            await self._runtime.wait(config.id)
        async with self._locks[config.id]:
            if not force:
                with suppress(NotFound):
                    self._check_removable(*self._runtime.get(config.id))  # a start may have been under way
            await self._remove(config, volumes=volumes)

    def _check_removable(self, config: ContainerConfig, state: ContainerState) -> None:
        """Conflict while a container runs or is about to."""
        how = "paused" if state.status is ContainerStatus.PAUSED else "running"
        if state.running:
            raise Conflict(
                f'cannot remove container "{config.name}": container is {how}: stop the container before '
                "removing or force remove"
            )
        if self.restarting(config.id):
            raise Conflict(
                f'cannot remove container "{config.name}": container is restarting: stop the container '
                "before removing or force remove"
            )

    async def unlink(self, name: str) -> None:
        """Remove a link from a container; `name` is CONTAINER/ALIAS."""
        owner, _, alias = name.strip("/").partition("/")
        id = self.find(owner)[0].id
        async with self._locks[id]:
            config = self._runtime.get(id)[0]
            record = standalone(config)
            left = [text for text in record.host.links or () if links.parse(text).alias != alias]
            if len(left) == len(record.host.links or ()):
                raise NotFound(f"no such link: {name}")
            changed = replace(record, host=replace(record.host, links=left or None))
            await self._runtime.reconfigure(with_record(config, changed))
            await self._networks.unlink(id, changed)

    async def rename(self, name: str, new: str) -> None:
        """Rename a container."""
        config, _ = self.find(name)
        if not new:
            raise InvalidArgument("Neither old nor new names may be empty")
        if check_name(new) == config.name:
            raise InvalidArgument("Renaming a container with the same name as its current name")
        new = self._take_name(new)
        try:
            async with self._locks[config.id]:
                renamed = replace(self._runtime.get(config.id)[0], name=new)
                await self._runtime.reconfigure(renamed)
                await self._networks.rename(renamed)
            await self._rename_in_links(config.name, new)
            self._engine.events.container("rename", renamed, {"oldName": f"/{config.name}"})
        finally:
            self._names.discard(new)

    async def _rename_in_links(self, old: str, new: str) -> None:
        """Let the links from and to a container follow its new name."""
        for listed, _ in self._runtime.list():
            if (record := record_of(listed)) is None or not record.host.links:
                continue
            async with self._locks[listed.id]:
                with suppress(NotFound):
                    config = self._runtime.get(listed.id)[0]
                    record = standalone(config)
                    texts = links.renamed(record.host.links or (), config.name, old, new) or None
                    if texts != record.host.links:
                        changed = replace(record, host=replace(record.host, links=texts))
                        await self._runtime.reconfigure(with_record(config, changed))

    async def update(self, name: str, request: UpdateRequest) -> list[str]:
        """Change limits, of a running container at once, and the restart policy; returns warnings."""
        id = self.find(name)[0].id
        async with self._locks[id]:
            config = self._runtime.get(id)[0]
            record = standalone(config)
            policy = record.host.restart_policy
            if request.restart_policy is not None and request.restart_policy.name:  # "" names none
                policy = request.restart_policy
            check_policy(policy, auto_remove=record.host.auto_remove)
            host = settings.changed_limits(replace(record.host, restart_policy=policy), request)
            settings.check_limits(host, self._engine.machine.cpus)
            check_cpus(request, self._engine.machine.cpu_numbers)
            warnings = limits.warnings(settings.limits(host), self._runtime.controllers)
            host = self._kept(host)
            pids_updated = record.pids_updated or request.pids_limit is not None
            changed = with_record(config, replace(record, host=host, pids_updated=pids_updated))
            wanted = settings.limits(host)
            if wanted == config.resources:
                await self._runtime.reconfigure(changed)
            else:
                await self._runtime.update_resources(replace(changed, resources=wanted))
        self._engine.events.container("update", config)
        return warnings

    def _of_others(self, host: HostConfig) -> HostConfig:
        """Other containers' namespaces by id: a renamed one lends them still. One that is yet to be made
        keeps its name."""

        def by_id(mode: str) -> str:
            other = self._lender(mode)
            return f"{networks.CONTAINER}{other.id}" if other else mode

        return replace(
            host,
            network_mode=by_id(host.network_mode),
            pid_mode=by_id(host.pid_mode),
            ipc_mode=by_id(host.ipc_mode),
        )

    def _lender(self, mode: str) -> ContainerConfig | None:
        """The container whose namespace a mode names, if it does and there is one."""
        name = mode.removeprefix(networks.CONTAINER)
        with suppress(NotFound):
            return self.find(name)[0] if name != mode else None
        return None

    def _kept(self, host: HostConfig) -> HostConfig:
        """Without weights where the kernel has none: an inspect doesn't show them either, as with dockerd."""
        if self._runtime.controllers.weights:
            return host
        return replace(
            host, blkio_weight=0, blkio_weight_device=None if host.blkio_weight_device is None else []
        )


def _settings_of(request: CreateRequest) -> Settings:
    return Settings(**{name: getattr(request, name) for name in Settings.__struct_fields__})


def _taken(name: str, owner: str) -> Conflict:
    return Conflict(
        f'Conflict. The container name "/{name}" is already in use by container "{owner}". '
        "You have to remove (or rename) that container to be able to reuse that name."
    )


def _check_platform(name: str, image: Image, wanted: str) -> None:
    """With dockerd's words, to which the docker command answers with a pull."""
    if not wanted:
        return
    platform = parse_platform(wanted)
    if not provides(platform, Platform(image.config.architecture, image.config.os, image.config.variant)):
        raise NotFound(
            f"image with reference {name} was found but does not provide the specified platform ({platform})"
        )
