"""Finds what a backup must store, and reads the managers' state, the volumes, the dumps and the images."""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from functools import partial

import msgspec

from cluster.api.request_body import converted
from cluster.databases import dumps
from cluster.engine_json import Json
from cluster.objects.restore import Restore
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK
from cluster.volumes.backup import VolumeSource
from manager.backup.manifest import DumpPart, ImagePart, Missing, Stored, VolumePart
from shoal.backup import redis
from shoal.backup.capturing import captures_of
from shoal.backup.coverage import mounts_left_out, others_left_out, volumes_of
from shoal.backup.dumps import read_dump
from shoal.backup.images import list_images
from shoal.backup.node import ThisNode
from shoal.backup.storing import Inventory, Source
from shoal.backup.volumes import ask_nodes, read_volume


class ClusterContents:
    """Gives a backup run access to the data of the cluster of which this node is a manager."""

    def __init__(self, swarm: ThisNode) -> None:
        self._swarm = swarm
        self._service_images: set[tuple[str, str, str]] = set()

    def state(self, passphrase: str) -> AsyncIterator[bytes]:
        """Yield the managers' state, as `shoal cluster backup` writes it."""
        return self._state(passphrase)

    async def _state(self, passphrase: str) -> AsyncIterator[bytes]:
        self._service_images = await self._read_service_images()
        body = {"Passphrase": passphrase}
        async with aclosing(self._swarm.proxy.download("/shoal/cluster/backup", body)) as pieces:
            async for piece in pieces:
                yield piece

    async def inventory(self) -> Inventory:
        """List the volumes, dumps and images to store, and the data that cannot be read or is left out."""
        images = await list_images(self._swarm)
        survey, held = await ask_nodes(self._swarm)
        readable: list[tuple[VolumeSource, Source]] = []
        for volume in volumes_of(survey, held):
            part = _part(volume)
            what = f"volume {volume.name}" + (f" on {volume.hostname}" if volume.hostname else "")
            if volume.left_out:
                images.left_out.append(Missing(part.key, what, volume.left_out, stack=volume.stack))
            elif volume.problem:
                images.failed.append(
                    Missing(
                        part.key,
                        what,
                        volume.problem,
                        stack=volume.stack,
                        slots=volume.slots,
                        node_id=volume.node_id,
                    )
                )
            else:
                read = partial(read_volume, self._swarm, volume)
                save = (
                    partial(redis.save, self._swarm.proxy, volume.redis_tasks) if volume.redis_tasks else None
                )
                readable.append((volume, Source(part, what, f"{volume.name}.tar", read, save)))
        await self._add_services(images)
        images.sources.extend(await self._with_captures(readable))
        named = {each.key for each in images.left_out}
        images.left_out.extend(each for each in others_left_out(survey, held) if each.key not in named)
        images.sources.sort(
            key=lambda each: isinstance(each.part, ImagePart)
        )  # images last: they don't change
        return images._replace(released=self._changed_stacks)

    async def _with_captures(self, volumes: Sequence[tuple[VolumeSource, Source]]) -> list[Source]:
        """Return the volumes' `Source` objects, set up to read related volumes together, databases first.

        Each source gets a `capture`, which reads a group of volumes as of one moment and stores them in
        reusable layers.
        """
        captures = await captures_of(self._swarm, [volume for volume, _ in volumes])
        ranked = sorted(zip(captures, volumes, strict=True), key=lambda each: each[0].rank)
        return [source._replace(capture=capture) for capture, (_, source) in ranked]

    async def _changed_stacks(self) -> set[str]:
        return {stack for stack, _, _ in self._service_images ^ await self._read_service_images()}

    async def _read_service_images(self) -> set[tuple[str, str, str]]:
        """Return (stack, service name, image) for each current service."""
        specs = (each["Spec"] for each in await self._swarm.proxy.call("GET", "/services"))
        return {
            (
                (spec.get("Labels") or {}).get(STACK, ""),
                spec["Name"],
                (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Image", ""),
            )
            for spec in specs
        }

    async def _add_services(self, inventory: Inventory) -> None:
        proxy = self._swarm.proxy
        # Backups go on beside a restore into another stack that has failed.
        restore = msgspec.convert(await proxy.call("GET", "/shoal/backup/restore/record"), Restore | None)
        for service in sorted(await proxy.call("GET", "/services"), key=lambda each: each["Spec"]["Name"]):
            inventory.left_out.extend(mounts_left_out(service))
            if command := dump_command(service):
                name, stack = service["Spec"]["Name"], service["Spec"]["Labels"].get(STACK, "")
                part = DumpPart(service=name, stack=stack, stored=Stored("", 0, ""))
                if service.get("Stopped") or (restore and name in restore.held):
                    why = "the service is stopped"
                    inventory.left_out.append(Missing(part.key, f"dump of {name}", why, stack=stack))
                    continue
                read = partial(read_dump, proxy, service["ID"], command)
                inventory.sources.append(Source(part, f"dump of {name}", f"{name}.dump", read))


def _part(volume: VolumeSource) -> VolumePart:
    """Return a volume's entry for the manifest, with placeholders for the time and the snapshot."""
    return VolumePart(
        name=volume.name,
        kind="local" if volume.driver == "local" else "replicated",
        node=volume.hostname,
        time=0,
        stored=Stored("", 0, ""),
        stack=volume.stack,
        services=volume.services,
        driver=volume.driver,
        options=volume.options,
        labels=volume.labels,
        slots=volume.slots,
        node_id=volume.node_id,
        seeded=volume.seeded,
    )


def dump_command(service: Json) -> tuple[str, ...]:
    """Return the dump command of a service, given as the API shows it, or () if the service has none."""
    return dumps.dump_command(converted(service["Spec"], ServiceSpec))
