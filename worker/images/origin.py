"""An image's origin is its manifest in the registry, and its builder's attestations.

BuildKit puts attestations beside an image into its index, as a manifest whose layers are in-toto statements.
"""

import asyncio
import logging
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from cluster.errors import ShoalError
from cluster.system.state_files import make_folder, write_durably
from worker.images.layers import sweep_documents
from worker.images.oci.config import MAX_CONFIG_BYTES
from worker.images.oci.digest import hex_of
from worker.images.oci.manifest import Descriptor, Document, Index, Manifest, decode_document

if TYPE_CHECKING:
    from worker.images.distribution.registry import RegistryClient

_log = logging.getLogger("shoal.images")
_REFERENCE_TYPE = "vnd.docker.reference.type"
_REFERENCE_DIGEST = "vnd.docker.reference.digest"
_PREDICATE_TYPE = "in-toto.io/predicate-type"
_MAX_STATEMENTS = 32
_TIMEOUT_SECONDS = 20.0
"""A task waits for its image meanwhile."""


class Statement(msgspec.Struct, frozen=True):
    """A statement is one attestation, with its predicate type (a URI). Its text is stored separately."""

    descriptor: Descriptor
    predicate_type: str


class Origin(msgspec.Struct, frozen=True):
    """An origin holds the manifest that an image was pulled with, and that of its attestations, if any."""

    manifest: Descriptor
    attestation: Descriptor | None = None
    statements: list[Statement] = []


def attestation_of(index: Index, digest: str) -> Descriptor | None:
    """Return the index entry that holds the attestations of the image with this digest, or None."""
    for entry in index.manifests:
        notes = entry.annotations or {}
        if notes.get(_REFERENCE_TYPE) == "attestation-manifest" and notes.get(_REFERENCE_DIGEST) == digest:
            return entry
    return None


class Statements:
    """This store keeps manifests and statements in a directory, by digest. All methods but `fetch` block."""

    def __init__(self, root: Path) -> None:
        self._root = root

    async def fetch(self, client: "RegistryClient", origin: Origin) -> tuple[Origin, dict[str, bytes]]:
        """Fetch an origin's attestations; return the origin with its statements, and their texts. An image
        works without them, so a failure is only logged."""
        if origin.attestation is None:
            return origin, {}
        listed: list[Statement] = []
        texts: dict[str, bytes] = {}
        client.attempts = 1
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                await self._fetch(client, origin.attestation, listed, texts)
        except (ShoalError, TimeoutError, msgspec.DecodeError, UnicodeError) as error:
            _log.warning(
                "an image's attestations can't be fetched",
                extra={"image": client.reference.familiar, "error": str(error) or "it took too long"},
            )
        return msgspec.structs.replace(origin, statements=listed), texts

    @staticmethod
    async def _fetch(
        client: "RegistryClient", attestation: Descriptor, listed: list[Statement], texts: dict[str, bytes]
    ) -> None:
        manifest = (await client.manifest(attestation.digest)).parsed
        for layer in manifest.layers[:_MAX_STATEMENTS] if isinstance(manifest, Manifest) else ():
            listed.append(Statement(layer, (layer.annotations or {}).get(_PREDICATE_TYPE, "")))
            if layer.size <= MAX_CONFIG_BYTES:
                text = await client.config(layer)
                msgspec.json.decode(text, type=msgspec.Raw)
                texts[layer.digest] = text

    def keep(self, texts: dict[str, bytes]) -> None:
        """Write manifests and statements durably, by digest."""
        if texts:
            make_folder(self._root)
        for digest, text in texts.items():
            write_durably(self._path(digest), text)

    def read(self, statement: Statement) -> bytes | None:
        """Return a statement's text; None when it was too large to keep."""
        try:
            return self._path(statement.descriptor.digest).read_bytes()
        except FileNotFoundError:
            return None

    def manifest(self, origin: Origin) -> Document | None:
        """Return the manifest that an image came with; None if it was not kept."""
        try:
            content = self._path(origin.manifest.digest).read_bytes()
        except FileNotFoundError:
            return None
        return decode_document(content, origin.manifest.media_type)

    def sweep(self, origins: Iterable[Origin]) -> None:
        """Delete the texts that no image has any more."""
        needed = {
            self._path(descriptor.digest)
            for origin in origins
            for descriptor in (origin.manifest, *(each.descriptor for each in origin.statements))
        }
        sweep_documents(self._root, needed)

    def _path(self, digest: str) -> Path:
        return self._root / f"{hex_of(digest)}.json"
