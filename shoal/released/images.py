"""Adapters for images and builds."""

import tarfile
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from cluster.seams import SystemClock
from worker.api.image.build_lines import Lines, StageLines
from worker.build.options import BuildOptions, Fetch
from worker.build.sources.context_cache import CachedContext
from worker.build.sources.fetching import is_remote
from worker.build.syntax.stages import Stage
from worker.buildkit.progress import Progress, StageProgress
from worker.images import archives
from worker.images.archives import Archives
from worker.images.archiving.save import tar_header, tar_padding
from worker.images.changes import exec_form
from worker.images.cluster_copies import ClusterCopies
from worker.images.distribution.credential_helpers import CredentialHelpers
from worker.images.factory import new_name
from worker.images.index import ImageIndex
from worker.images.model import Image
from worker.images.oci.config import encode_config
from worker.images.oci.digest import digest_of
from worker.images.oci.layout import ExportedImage, blob_name, documents
from worker.images.oci.manifest import Descriptor
from worker.images.origin import Origin
from worker.images.remover import ImageRemover
from worker.images.store import ImageStore
from worker.images.tar.unpack import Limits
from worker.images.transfer import download as downloading
from worker.images.transfer.peers import PartialLayer, Sources
from worker.images.transfer.pull import ResolvedManifest
from worker.images.transfer.transfers import Transfers

# --- the store's parts --------------------------------------------------------------------------------------


def remover(self: ImageRemover, stock: ImageIndex) -> None:
    ImageRemover.__init__(self, stock, ClusterCopies(stock, Limits()))


def transfers(
    self: Transfers,
    stock: ImageIndex,
    archives: Archives,
    puller: Any,
    transport: Any,
    insecure: Iterable[str],
) -> None:
    Transfers.__init__(self, stock, puller, CredentialHelpers(SystemClock()), transport, insecure)


def shared_size(store: ImageStore, image: Image) -> int:
    return store.shared_sizes()[image.id]


def found(self: ResolvedManifest, client: Any, document: Any, manifest: Any) -> None:
    text = document.content if document.parsed == manifest else msgspec.json.encode(manifest)
    origin = Origin(Descriptor(manifest.media_type, digest_of(text), len(text)))
    ResolvedManifest.__init__(self, client, document, manifest, text, origin)


class _NoPeers:
    async def find(self, digest: str, failed: Sequence[str]) -> None:
        return None

    def end(self, digest: str, *, whole: bool) -> None:
        return None


async def download(client: Any, descriptor: Descriptor, path: Path, threads: Any, report: Any) -> None:
    sources = Sources(client, _NoPeers(), descriptor)
    await downloading.download(sources, PartialLayer(path, descriptor.size), threads, report)


async def archive_of_files(
    stream: AsyncIterator[bytes],
    staging: Path,
    loader: Any,
    threads: Any,
    config: Any,
    reference: Any,
    below: Sequence[str] = (),
) -> AsyncIterator[bytes]:
    """Yield an archive with one layer, on top of the layers `below`, which the store must have."""
    plain = await loader.spool(stream, staging)
    diff_id, size = await threads.run(lambda: archives._digest(plain)), plain.stat().st_size
    layers = (*((each, 0) for each in below), (diff_id, size))
    image = ExportedImage(encode_config(config, [*below, diff_id]), (reference,) if reference else (), layers)
    yield tar_header(blob_name(diff_id), size)
    with plain.open("rb") as file:
        while piece := await threads.run(lambda: file.read(1 << 20)):
            yield piece
    yield tar_padding(size)
    for name, content in documents([image]).items():
        yield tar_header(name, len(content)) + content + tar_padding(len(content))
    yield bytes(2 * tarfile.BLOCKSIZE)


async def import_files(
    archives: Archives, stream: AsyncIterator[bytes], config: Any, name: str = "", below: Image | None = None
) -> Image:
    index, lower = archives._index, below.diff_ids if below is not None else ()
    staging = index.layers.stage()
    try:
        archive = archive_of_files(
            stream, staging, archives._loader, index.threads, config, new_name(name), lower
        )
        async with index.lease(lower):
            (image,) = await archives.load(archive, event="import")
    finally:
        await index.threads.run(lambda: index.layers.discard(staging))
    return image


# --- builds -------------------------------------------------------------------------------------------------


class _Folder:
    """This `Fetch` has a whole context at hand."""

    def __init__(self, path: Path, listing: str) -> None:
        self.context = CachedContext(path, listing, listing)

    async def __call__(self, paths: Sequence[str]) -> CachedContext:
        return self.context


def order(
    self: BuildOptions,
    *,
    context: Path,
    images: Mapping[str, str] = {},
    folders: Mapping[str, Path] = {},
    listings: Mapping[Path, str] = {},
    **others: Any,
) -> None:
    named: dict[str, str | Fetch] = {name: _Folder(at, listings.get(at, "")) for name, at in folders.items()}
    main = _Folder(context, listings[context]) if context in listings else context
    BuildOptions.__init__(self, context=main, named={**named, **images}, **others)


def _folders(options: BuildOptions) -> dict[str, CachedContext]:
    sources = {"": options.context, **options.named}
    return {name: each.context for name, each in sources.items() if isinstance(each, _Folder)}


images = property(
    lambda options: {name: each for name, each in options.named.items() if isinstance(each, str)}
)
folders = property(lambda options: {name: each.path for name, each in _folders(options).items() if name})
listings = property(
    lambda options: {each.path: each.listing for each in _folders(options).values() if each.listing}
)


def lines_of_stage(lines: Lines, stage: Stage, steps: int) -> Any:
    return lines.of_stage(stage, stage.instructions)


def line_of_pull(lines: StageLines, message: Mapping[str, Any]) -> None:
    lines._queue_line(message)


def progress_of_stage(progress: Progress, stage: Stage, _: int) -> StageProgress:
    return progress.of_stage(stage, stage.instructions)


def stage_progress(self: StageProgress, progress: Progress, stage: Stage) -> None:
    StageProgress.__init__(self, progress, stage, stage.instructions)


def looked_up(progress: Progress, image: str) -> None:
    with progress.loading(image):
        pass


def pulling(progress: StageProgress, message: Mapping[str, Any]) -> None:
    if progress._vertex is not None:
        progress._vertex.pulling(message)


def context_paths(needed: Iterable[Stage]) -> list[str] | None:
    """Return the paths of the context that stages read, or None if that can't be told from their text."""
    paths = []
    for instruction in (each for stage in needed for each in stage.instructions):
        copies = instruction.name in ("COPY", "ADD")
        if instruction.name == "ONBUILD" or (instruction.name == "RUN" and instruction.values("mount")):
            return None
        if copies and ("$" in instruction.text or "**" in instruction.text):
            return None
        if copies and not instruction.flag("from"):
            words = exec_form(instruction.text) or instruction.text.split()
            paths += [word for word in words[:-1] if "<<" not in word and not is_remote(word)]
    return paths
