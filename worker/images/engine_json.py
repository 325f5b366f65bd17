"""Pure functions render images in the Engine API's JSON."""

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from cluster.errors import ShoalError
from cluster.values.reference import Reference
from worker.images.model import Image, Removal, ResolvedDescriptor
from worker.images.oci.config import ConfigDocument, ContainerDefaults
from worker.images.oci.manifest import Descriptor, Platform
from worker.images.origin import Statement
from worker.images.query import created_seconds

_LEGACY_CONFIG: dict[str, Any] = {
    "Hostname": "",
    "Domainname": "",
    "User": "",
    "AttachStdin": False,
    "AttachStdout": False,
    "AttachStderr": False,
    "Tty": False,
    "OpenStdin": False,
    "StdinOnce": False,
    "Env": None,
    "Cmd": None,
    "Image": "",
    "Volumes": None,
    "WorkingDir": "",
    "Entrypoint": None,
    "OnBuild": None,
    "Labels": None,
}
_NEVER = "0001-01-01T00:00:00Z"


def image_summary(image: Image, *, containers: int = -1, shared_size: int = -1) -> dict[str, Any]:
    """Return one item of `GET /images/json`; -1 means not counted."""
    return {
        "Containers": containers,
        "Created": created_seconds(image),
        "Id": image.id,
        "Labels": image.config.labels,
        "ParentId": image.parent,
        "RepoDigests": list(image.repo_digests),
        "RepoTags": list(image.repo_tags),
        "SharedSize": shared_size,
        "Size": image.size,
    }


def image_inspect(image: Image, document: ConfigDocument) -> dict[str, Any]:
    """Return the body of `GET /images/{name}/json`."""
    shown: dict[str, Any] = {
        "Id": image.id,
        "RepoTags": list(image.repo_tags),
        "RepoDigests": list(image.repo_digests),
        "Parent": image.parent,
        "Comment": document.comment or (document.history[-1].comment if document.history else ""),
        "Created": document.created or _NEVER,
        "DockerVersion": document.docker_version,
        "Author": document.author,
        "Config": container_defaults(document.config or ContainerDefaults()),
        "Architecture": document.architecture,
        "Os": document.os,
        "Size": image.size,
        "VirtualSize": image.size,
        "GraphDriver": {"Name": "overlay2", "Data": _graph(image)},
        "RootFS": {"Type": "layers", "Layers": list(image.diff_ids)},
        "Metadata": {"LastTagTime": _rfc3339(image.tagged_at) if image.tagged_at else _NEVER},
    }
    if document.variant:
        shown["Variant"] = document.variant
    if document.os_version:
        shown["OsVersion"] = document.os_version
    return shown


def container_defaults(defaults: ContainerDefaults) -> dict[str, Any]:
    """Return an image's `Config`; legacy fields are shown empty, because old clients look for them."""
    sets = {"ExposedPorts": defaults.exposed_ports, "Volumes": defaults.volumes}
    plain = msgspec.structs.replace(defaults, exposed_ports=None, volumes=None)
    shown: dict[str, Any] = {name: {key: {} for key in value} for name, value in sets.items() if value}
    return {**_LEGACY_CONFIG, **msgspec.to_builtins(plain), **shown}


def manifest_summaries(
    image: Image, manifest: Descriptor, content: int, containers: Sequence[str]
) -> list[dict[str, Any]]:
    """Return an image's `Manifests`: its own and that of its attestations. `content` is the size of its blobs
    in bytes; `containers` are the ids of those that use it."""
    config = image.config
    platform = Platform(config.architecture, config.os, config.variant, config.os_version)
    summaries = [
        {
            **_manifest_summary(manifest, "image", content, image.size),
            "ImageData": {
                "Platform": msgspec.to_builtins(platform),
                "Size": {"Unpacked": image.size},
                "Containers": list(containers) or None,
            },
        }
    ]
    if image.origin is not None and (attestation := image.origin.attestation) is not None:
        kept = attestation.size + sum(each.descriptor.size for each in image.origin.statements)
        summaries.append(
            {
                **_manifest_summary(attestation, "attestation", kept, 0),
                "AttestationData": {"For": manifest.digest},
            }
        )
    return summaries


def _manifest_summary(manifest: Descriptor, kind: str, content: int, unpacked: int) -> dict[str, Any]:
    return {
        "ID": manifest.digest,
        "Descriptor": msgspec.to_builtins(manifest),
        "Available": True,
        "Size": {"Content": content, "Total": content + unpacked},
        "Kind": kind,
    }


def identity(image: Image) -> dict[str, Any] | None:
    """Return an image's `Identity`: the repositories that it was pulled from or pushed to."""
    names = dict.fromkeys(Reference.parse_name(digest).name for digest in image.repo_digests)
    return {"Pull": [{"Repository": name} for name in names]} if names else None


def statement_json(statement: Statement, text: bytes | None) -> dict[str, Any]:
    """Return an item of `GET /images/{name}/attestations`, with its text if that is given."""
    shown: dict[str, Any] = {
        "Descriptor": msgspec.to_builtins(statement.descriptor),
        "PredicateType": statement.predicate_type,
    }
    return shown if text is None else {**shown, "Statement": json.loads(text)}


def image_history(image: Image, document: ConfigDocument, layer_sizes: Sequence[int]) -> list[dict[str, Any]]:
    """Return `GET /images/{name}/history`, newest step first; `layer_sizes` are the store's."""
    sizes = iter(layer_sizes)
    steps: list[dict[str, Any]] = [
        {
            "Id": "<missing>",
            "Created": _seconds(step.created),
            "CreatedBy": step.created_by,
            "Tags": None,
            "Size": 0 if step.empty_layer else next(sizes, 0),
            "Comment": step.comment,
        }
        for step in document.history or ()
    ]
    steps += [
        {"Id": "<missing>", "Created": 0, "CreatedBy": "", "Tags": None, "Size": size, "Comment": ""}
        for size in sizes
    ]
    steps.reverse()
    if steps:
        steps[0] |= {"Id": image.id, "Tags": list(image.repo_tags) or None}
    return steps


def removal_items(removal: Removal) -> list[dict[str, str]]:
    """Return the body of `DELETE /images/{name}`."""
    return [{verb: what} for verb, what in removal.steps]


def prune_report(removal: Removal) -> dict[str, Any]:
    """Return the body of `POST /images/prune`."""
    return {"ImagesDeleted": removal_items(removal) or None, "SpaceReclaimed": removal.reclaimed}


def distribution_inspect(resolved: ResolvedDescriptor) -> dict[str, Any]:
    """Return the body of `GET /distribution/{name}/json`."""
    return {
        "Descriptor": {
            "mediaType": resolved.descriptor.media_type,
            "digest": resolved.descriptor.digest,
            "size": resolved.descriptor.size,
        },
        "Platforms": [msgspec.to_builtins(platform) for platform in resolved.platforms],
    }


def error_line(error: Exception) -> dict[str, Any]:
    """Return the last message of a progress stream that fails after it began."""
    message = str(error) or type(error).__name__
    detail: dict[str, Any] = {"message": message}
    if isinstance(error, ShoalError) and error.status != 500:
        detail["code"] = error.status
    return {"errorDetail": detail, "error": message}


def _graph(image: Image) -> dict[str, str]:
    if not image.layers:
        return {}
    upper, *lower = reversed(image.layers)
    data = {"UpperDir": str(upper)}
    if lower:
        data["LowerDir"] = ":".join(map(str, lower))
    return data


def _seconds(created: str | None) -> int:
    try:
        return int(datetime.fromisoformat(created or "").timestamp())
    except (ValueError, OverflowError):
        return 0


def _rfc3339(nanoseconds: int) -> str:
    seconds, fraction = divmod(nanoseconds, 1_000_000_000)
    return f"{datetime.fromtimestamp(seconds, UTC).replace(tzinfo=None).isoformat()}.{fraction:09d}Z"
