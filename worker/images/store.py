"""The image store pulls, loads, tags and removes one node's images."""

import asyncio
from collections.abc import (
    Callable,
    Iterable,
    Sequence,
)
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from cluster.seams import Clock, Random, system_random
from worker.images.archives import Archives
from worker.images.archiving.load import Loader
from worker.images.cluster_copies import ClusterCopies
from worker.images.distribution.credential_helpers import CredentialHelpers
from worker.images.distribution.endpoints import Endpoints, host_of
from worker.images.distribution.registry import ATTEMPTS
from worker.images.distribution.transport import RegistryTransport
from worker.images.factory import ImageFactory
from worker.images.index import ImageIndex, Notice
from worker.images.remover import ImageRemover
from worker.images.tar.unpack import Limits
from worker.images.transfer.peers import LayerPeers
from worker.images.transfer.pull import Puller, Resolver
from worker.images.transfer.questions import Questions
from worker.images.transfer.tag_checks import TagChecks
from worker.images.transfer.transfers import Transfers


async def system_resolver(domain: str) -> Sequence[str]:
    """Resolve a registry's host with the system's resolver; return no addresses if that fails."""
    try:
        answers = await asyncio.get_running_loop().getaddrinfo(host_of(domain).strip("[]"), None)
    except OSError:
        return ()
    return [str(address[0]) for *_, address in answers]


class ImageStore:
    """ImageStore is the facade for one node's images: each method belongs to one of its parts.

    Everything below `root` belongs to one open store.
    """

    def __init__(
        self,
        root: Path,
        *,
        transport: RegistryTransport,
        clock: Clock,
        random: Random | None = None,
        insecure_registries: Iterable[str] = (),
        mirrors: Iterable[str] = (),
        downloads: int = 3,
        attempts: int = ATTEMPTS,
        resolver: Resolver = system_resolver,
        limits: Limits | None = None,
        observe_pull: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """Assemble the store. For `downloads` and `attempts`, see Puller. Raises InvalidArgument for invalid
        registry settings."""
        bounds, insecure = limits or Limits(), tuple(insecure_registries)
        self._transport = transport
        self._index = index = ImageIndex(root, clock)
        self._puller = Puller(
            transport,
            Endpoints(insecure, mirrors),
            resolver,
            index.layers,
            index.threads,
            clock,
            random or system_random(),
            limits=bounds,
            downloads=downloads,
            attempts=attempts,
        )
        loader = Loader(index.layers, index.threads, clock, bounds)
        self.copies = ClusterCopies(index, bounds)
        archives, factory = Archives(index, loader), ImageFactory(index, loader)
        remover = ImageRemover(index, self.copies)
        self.helpers = CredentialHelpers(clock)
        transfers = Transfers(index, self._puller, self.helpers, transport, insecure, observe_pull)

        self.root = root
        self.statements = index.statements
        # What is here.
        self.open = index.open
        self.get = index.get
        self.list = index.list
        self.listed = index.listed
        self.held = index.held
        self.tag = index.tag
        self.document = index.document
        self.config_bytes = index.config_bytes
        self.manifest = index.manifest
        self.layer_sizes = index.layer_sizes
        self.content_size = index.content_size
        self.shared_sizes = index.shared_sizes
        self.arrived_at = index.arrived_at
        self.disk_usage = index.disk_usage
        # What comes, goes, and is made.
        self.remove = remover.remove
        self.evict = remover.evict
        self.prune = remover.prune
        self.forget_steps = remover.forget_steps
        self.add_layer = factory.add_layer
        self.assemble = factory.assemble
        self.load = archives.load
        self.save = archives.save
        self.import_files = archives.import_files
        self.pull = transfers.pull
        self.newer = TagChecks(self._puller, self.helpers, clock).newer
        self.ask_registries = Questions(self._puller, self.helpers).answer
        self.confirm = transfers.confirm
        self.push = transfers.push
        self.resolve = transfers.resolve
        self.declared = transfers.declared
        self.declared_volumes = transfers.declared_volumes
        self.tags = transfers.tags
        self.search = transfers.search
        self.login = transfers.login
        self.use_registries = transfers.use_registries
        self.bound_downloads = transfers.bound_downloads
        self.offered = self._puller.offers.open

    @property
    def notice(self) -> Notice:
        """Return the callback that receives image events."""
        return self._index.notice

    @notice.setter
    def notice(self, notice: Notice) -> None:
        self._index.notice = notice

    def ask(self, neighbours: LayerPeers) -> None:
        """Download layers from these peers from now on, where they have them."""
        self._puller.neighbours = neighbours

    async def close(self) -> None:
        """Cancel the downloads in progress, and close the connections and the threads."""
        await self._puller.close()
        await self._transport.close()
        await self._index.deleted()
        self._index.threads.close()
