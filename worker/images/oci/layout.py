"""Writes an image archive's metadata: a docker-archive and an OCI layout, as `docker save`."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import msgspec

from cluster.values.reference import Reference
from worker.images.oci.digest import digest_of, hex_of
from worker.images.oci.manifest import OCI_CONFIG, OCI_INDEX, OCI_MANIFEST, Descriptor

_LAYER = "application/vnd.oci.image.layer.v1.tar"


@dataclass(frozen=True, slots=True)
class ExportedImage:
    """An archive's image has a configuration, names, and layers as (diff id, tar bytes), lowest first."""

    config: bytes
    references: tuple[Reference, ...]
    layers: tuple[tuple[str, int], ...]


def blob_name(digest: str) -> str:
    """Return the path of a blob in an archive."""
    return f"blobs/sha256/{hex_of(digest)}"


def documents(images: Sequence[ExportedImage]) -> dict[str, bytes]:
    """Return all members of an archive except the layers, by name."""
    members: dict[str, bytes] = {}
    for image in images:
        for content in (image.config, _manifest(image)):
            members[blob_name(digest_of(content))] = content
    members["oci-layout"] = b'{"imageLayoutVersion":"1.0.0"}'
    members["index.json"] = _index(images)
    members["manifest.json"] = msgspec.json.encode([_docker_image(image) for image in _merged(images)])
    return members


def manifest_descriptor(
    config_digest: str, config_size: int, layers: Iterable[tuple[str, int]]
) -> Descriptor:
    """Return the descriptor of the manifest that an archive has for an image."""
    content = _written(config_digest, config_size, layers)
    return Descriptor(OCI_MANIFEST, digest_of(content), len(content))


def _manifest(image: ExportedImage) -> bytes:
    return _written(digest_of(image.config), len(image.config), image.layers)


def _written(config_digest: str, config_size: int, layers: Iterable[tuple[str, int]]) -> bytes:
    return msgspec.json.encode(
        {
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "config": {"mediaType": OCI_CONFIG, "digest": config_digest, "size": config_size},
            "layers": [{"mediaType": _LAYER, "digest": diff_id, "size": size} for diff_id, size in layers],
        }
    )


def _index(images: Iterable[ExportedImage]) -> bytes:
    entries: list[dict[str, object]] = []
    for image in images:
        manifest = _manifest(image)
        entry = {"mediaType": OCI_MANIFEST, "digest": digest_of(manifest), "size": len(manifest)}
        entries += [{**entry, "annotations": _annotations(name)} for name in image.references] or [entry]
    return msgspec.json.encode({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries})


def _annotations(reference: Reference) -> dict[str, str]:
    return {
        "io.containerd.image.name": str(reference),
        "org.opencontainers.image.ref.name": reference.tag,
    }


def _merged(images: Iterable[ExportedImage]) -> Iterable[ExportedImage]:
    """Return each image once, with all its names."""
    merged: dict[bytes, ExportedImage] = {}
    for image in images:
        earlier = merged[image.config].references if image.config in merged else ()
        merged[image.config] = replace(image, references=(*earlier, *image.references))
    return merged.values()


def _docker_image(image: ExportedImage) -> dict[str, object]:
    return {
        "Config": blob_name(digest_of(image.config)),
        "RepoTags": [reference.familiar for reference in image.references] or None,
        "Layers": [blob_name(diff_id) for diff_id, _ in image.layers],
    }
