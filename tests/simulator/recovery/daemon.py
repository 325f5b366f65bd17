"""The manager's shoald runs the real code of backups, restores, exports and imports for the operator."""

import io
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import msgspec

from cluster.objects.backup import Backups, BackupSettings, BackupStore
from cluster.volumes.catalog import Catalog
from manager.api.app import OVERRIDES
from manager.backup.file import Contents, write_backup
from manager.backup.manifest import Manifest
from manager.backup.reading import read_backup
from shoal.backup.contents import ClusterContents
from shoal.backup.manifest import write_manifest
from shoal.backup.settings import Opened
from shoal.backup.storing import Control, Storing
from shoal.daemon.api import volumes
from shoal.daemon.api.local_volumes import LocalVolumesAPI, ordered
from shoal.daemon.manager.proxy import ERROR_CODE, remote_error
from tests.simulator.recovery.programs import MemoryRepository
from tests.simulator.workload import Client
from worker.replicated_volumes.copying.link import Order

if TYPE_CHECKING:
    from tests.simulator.recovery.world import RecoveryWorld

NUMBER = 91
SETTINGS = BackupSettings(store=BackupStore(repository="/backups", passphrase="a long passphrase"))


class Proxy:
    """Implements shoal.backup.node.Manager on the simulated network."""

    attached = True

    def __init__(self, world: "RecoveryWorld") -> None:
        self._world, self._client = world, Client(world, NUMBER)

    async def call(self, method: str, path: str, body: Any = None, **_: object) -> Any:
        content = await self._request(method, path, body)
        return msgspec.json.decode(content) if content else None

    async def post_bytes(self, path: str, body: bytes, **_: object) -> bytes:
        return await self._request("POST", path, msgspec.Raw(body))

    async def _request(self, method: str, path: str, body: Any) -> bytes:
        answer = await self._client.request(method, path, body)
        if answer.status >= 400:
            error = remote_error(answer.status, answer.body, answer.headers.get(ERROR_CODE))
            error.overrides = tuple(answer.headers.get(OVERRIDES, "").split())
            raise error
        return answer.body

    ask = call

    async def download(self, path: str, body: Any) -> AsyncIterator[bytes]:
        """Yield the managers' state. The simulated network streams no answers."""
        world, manager = self._world, self._world.manager
        secret, now = body["Passphrase"], manager.clock.now()
        for piece in write_backup(world.view, manager.node_id, secret, "passphrase", now, world.rng):
            yield piece


class Daemon:
    """Implements shoal.backup.node.ThisNode."""

    def __init__(self, world: "RecoveryWorld") -> None:
        self._world = world
        self.proxy = Proxy(world)
        self.engine = SimpleNamespace(data_root=world.root, images=SimpleNamespace(list=list))
        self.repository = MemoryRepository()
        self.backups: list[Manifest] = []

    @property
    def volumes(self) -> Any:
        return self._world.manager.following

    @property
    def _local_volumes(self) -> LocalVolumesAPI:
        return LocalVolumesAPI(self.volumes.managers, self.proxy)

    def membership(self) -> Any:
        return SimpleNamespace(node_id=self._world.manager.node_id, cluster_id=self._world.cluster_id)

    async def open_own(self, *_: object) -> Opened:
        return Opened(self.repository, "repository", self._world.root)

    async def read_record(self, *_: object) -> Any:
        return Backups(settings=SETTINGS)

    async def back_up(self) -> Manifest:
        world, id = self._world, f"b{len(self.backups) + 1}"
        opened, now = await self.open_own(), world.manager.clock.now
        storing = Storing(id, world.cluster_id, SETTINGS, opened, now, Control(), "")
        manifest = await storing.store_all(ClusterContents(self))
        await write_manifest(self.repository, manifest)
        self.backups.append(manifest)
        return manifest

    def last_state(self) -> Contents:
        file = io.BytesIO(self.repository.contents[self.backups[-1].state.snapshot])
        return read_backup(file.read, SETTINGS.store.passphrase)

    async def list_volumes(self) -> Catalog:
        answer = await self._local_volumes.list_(SimpleNamespace(query={}))
        return msgspec.json.decode(answer.body, type=Catalog)

    async def export_volume(self, name: str, node: str) -> bytes:
        there = await self._local_volumes.locate(name, node)
        async with ordered(self.volumes.managers, there, name, Order("read-local")) as link:
            archive = b"".join([piece async for piece in link])
            await link.ended()
        return archive

    async def import_volume(self, name: str, archive: bytes, query: dict[str, str]) -> None:
        async def chunks(size: int) -> AsyncIterator[bytes]:
            yield archive

        content = SimpleNamespace(iter_chunked=chunks)
        request = SimpleNamespace(match_info={"name": name}, query=query, content=content)
        await volumes._Handlers(self.volumes.managers, self._local_volumes).import_(request)
