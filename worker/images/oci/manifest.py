"""Parses Docker schema 2 and OCI manifests and indexes, and selects a platform in them."""

import platform as machine
import re
from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from cluster.errors import InvalidArgument
from worker.images.errors import InvalidImage, ManifestUnknown
from worker.images.oci.config import MAX_CONFIG_BYTES, MAX_LAYERS, ConfigDocument
from worker.images.oci.digest import check_digest, digest_of

MAX_MANIFEST_BYTES = 4 << 20
MAX_LAYER_BLOB_BYTES = 32 << 30
"""Shoal downloads no layer whose compressed size exceeds this."""

DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
DOCKER_LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
OCI_INDEX = "application/vnd.oci.image.index.v1+json"
DOCKER_CONFIG = "application/vnd.docker.container.image.v1+json"
OCI_CONFIG = "application/vnd.oci.image.config.v1+json"
ACCEPTED = (DOCKER_MANIFEST, DOCKER_LIST, OCI_MANIFEST, OCI_INDEX)
_CONFIG_TYPES = frozenset(
    (DOCKER_CONFIG, OCI_CONFIG, "application/octet-stream", "application/json", "text/html", "")
)
"""The last four come from old registries and builders, and mean an image, too."""
_ARCHITECTURES = {
    "x86_64": ("amd64", ""),
    "aarch64": ("arm64", "v8"),
    "armv8l": ("arm", "v8"),
    "armv7l": ("arm", "v7"),
    "armv6l": ("arm", "v6"),
    "armv5tel": ("arm", "v5"),
    "i686": ("386", ""),
    "i586": ("386", ""),
    "loongarch64": ("loong64", ""),
}
_ALIASES = {"x86_64": "amd64", "x86-64": "amd64", "aarch64": "arm64", "armhf": "arm", "i386": "386"}
_SYSTEMS = {
    "aix", "android", "darwin", "dragonfly", "freebsd", "hurd", "illumos", "ios", "js", "linux", "netbsd",
    "openbsd", "plan9", "solaris", "windows",
}  # fmt: skip
_PROCESSORS = {
    "386", "amd64", "arm", "arm64", "loong64", "mips", "mips64", "mips64le", "mipsle", "ppc64", "ppc64le",
    "riscv64", "s390x", "sparc64", "wasm",
}  # fmt: skip
"""What a platform of one word may be; in longer ones any words are taken."""
_WORD = re.compile(r"[A-Za-z0-9_.-]+\Z")


class Platform(msgspec.Struct, frozen=True, omit_defaults=True):
    """A platform says what an image runs on, like `platform` in an index."""

    architecture: str = ""
    os: str = ""
    variant: str = ""
    os_version: str = msgspec.field(default="", name="os.version")
    os_features: list[str] | None = msgspec.field(default=None, name="os.features")

    def __str__(self) -> str:
        return "/".join(filter(None, (self.os, self.architecture, self.variant)))


class Descriptor(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A descriptor refers to content by media type, digest and size."""

    media_type: str
    digest: str
    size: int
    platform: Platform | None = None
    annotations: dict[str, str] | None = None


class Manifest(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A manifest lists one image's configuration and its layers, lowest first."""

    config: Descriptor
    layers: list[Descriptor]
    schema_version: int = 2
    media_type: str = ""


class Index(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """An index lists the manifests of one image for several platforms."""

    manifests: list[Descriptor]
    schema_version: int = 2
    media_type: str = ""


class _Probe(msgspec.Struct, rename="camel"):
    schema_version: int = 0
    media_type: str = ""
    manifests: list[msgspec.Raw] | None = None
    layers: list[msgspec.Raw] | msgspec.UnsetType | None = msgspec.UNSET


class _WithoutLayers(msgspec.Struct):
    """Go programs write `"layers": null` for an image without layers."""

    config: Descriptor


@dataclass(frozen=True, slots=True)
class Document:
    """A document is a received manifest or index: parsed, and as the exact bytes that its digest covers."""

    content: bytes
    media_type: str
    parsed: Manifest | Index

    @property
    def digest(self) -> str:
        """Return the digest of the document's bytes."""
        return digest_of(self.content)


def decode_document(content: bytes, media_type: str = "") -> Document:
    """Parse and check a manifest or an index; raises InvalidImage.

    `media_type` is what the transport said; the document's own word and its shape win, so that a registry
    that answers `application/json` still works and a confusing document is refused.
    """
    if len(content) > MAX_MANIFEST_BYTES:
        raise InvalidImage(f"image manifest is larger than {MAX_MANIFEST_BYTES} bytes")
    try:
        probe = msgspec.json.decode(content, type=_Probe)
        if probe.schema_version == 1:
            raise InvalidImage("image manifest is of schema 1, which is no longer supported; push it anew")
        has_layers = isinstance(probe.layers, list)
        if probe.layers is msgspec.UNSET if probe.manifests is None else has_layers:
            raise InvalidImage("image manifest must have either layers or manifests")
        parsed: Manifest | Index
        if probe.manifests is not None:
            parsed = msgspec.json.decode(content, type=Index)
            fallback, allowed = OCI_INDEX, (OCI_INDEX, DOCKER_LIST)
            descriptors = parsed.manifests
        else:
            if has_layers:
                parsed = msgspec.json.decode(content, type=Manifest)
            else:
                parsed = Manifest(msgspec.json.decode(content, type=_WithoutLayers).config, [])
            fallback, allowed = OCI_MANIFEST, (OCI_MANIFEST, DOCKER_MANIFEST)
            descriptors = [parsed.config, *parsed.layers]
    except (msgspec.DecodeError, msgspec.ValidationError, RecursionError, UnicodeDecodeError) as error:
        raise InvalidImage(f"image manifest can't be read: {error}") from error
    if probe.media_type and probe.media_type not in allowed:
        raise InvalidImage(f"image manifest claims to be {probe.media_type!r} but is not")
    _check_descriptors(descriptors)
    if isinstance(parsed, Manifest):
        _check_manifest(parsed)
    stated = media_type.partition(";")[0].strip()
    return Document(content, probe.media_type or (stated if stated in allowed else fallback), parsed)


def _check_descriptors(descriptors: Sequence[Descriptor]) -> None:
    for descriptor in descriptors:
        check_digest(descriptor.digest)
        if descriptor.size < 0:
            raise InvalidImage(f"{descriptor.digest} has a negative size")


def _check_manifest(manifest: Manifest) -> None:
    if manifest.config.media_type.partition(";")[0].strip() not in _CONFIG_TYPES:
        raise InvalidImage(f"not a container image: its configuration is {manifest.config.media_type!r}")
    if manifest.config.size > MAX_CONFIG_BYTES:
        raise InvalidImage(f"image configuration is larger than {MAX_CONFIG_BYTES} bytes")
    if len(manifest.layers) > MAX_LAYERS:
        raise InvalidImage(f"image has more than {MAX_LAYERS} layers")
    for layer in manifest.layers:
        if layer.size > MAX_LAYER_BLOB_BYTES:
            raise InvalidImage(f"layer {layer.digest} is larger than {MAX_LAYER_BLOB_BYTES} bytes")


def host_platform() -> Platform:
    """Return the platform of this machine."""
    architecture, variant = _ARCHITECTURES.get(machine.machine(), (machine.machine(), ""))
    return Platform(architecture=architecture, os="linux", variant=variant)


def platform_of(document: ConfigDocument) -> Platform:
    """Return the platform that a configuration is for."""
    return Platform(document.architecture, document.os, document.variant, document.os_version)


def parse_platform(text: str) -> Platform:
    """Parse `os[/architecture[/variant]]` or a bare architecture; raises InvalidArgument."""
    parts = text.split("/")
    if not 1 <= len(parts) <= 3 or not all(_WORD.match(part) for part in parts):
        raise InvalidArgument(
            f'"{text}": cannot parse platform specifier: invalid argument: write for example linux/arm/v7'
        )
    fields = [part.lower() for part in parts]
    host = host_platform()
    if fields[0] in _SYSTEMS and len(fields) == 1:
        return Platform(architecture=host.architecture, os=fields[0], variant=host.variant)
    if len(fields) == 1:
        fields = ["linux", *fields]
        if _ALIASES.get(fields[1], fields[1]) not in _PROCESSORS:
            raise InvalidArgument(f'"{text}": unknown operating system or architecture: invalid argument')
    return Platform(
        architecture=_ALIASES.get(fields[1], fields[1]),
        os=fields[0],
        variant=fields[2] if len(fields) > 2 else "",
    )


def satisfies(wanted: Platform, offered: Platform) -> bool:
    """Return whether a host of the platform `wanted` can run an image for `offered`."""
    return wanted.os == offered.os and (offered.architecture, _variant(offered)) in _runnable(wanted)


def provides(wanted: Platform, offered: Platform) -> bool:
    """Return whether `offered` is the platform `wanted`, whose variant may be omitted."""
    same = (wanted.os, wanted.architecture) == (offered.os, offered.architecture)
    return same and (not wanted.variant or _variant(wanted) == _variant(offered))


def _runnable(platform: Platform) -> list[tuple[str, int]]:
    """The architectures with variants whose programs run on a platform, the best first.

    The rules are containerd's (platforms, `Only`): lower variants of the architecture, then that of 32 bits.
    """
    variant = _variant(platform)
    match platform.architecture:
        case "amd64":
            return [*(("amd64", number) for number in range(variant, 0, -1)), ("386", 0)]
        case "arm":
            return [("arm", number) for number in range(variant, 4, -1)]
        case "arm64":
            own = [("arm64", number) for number in range(variant, 7, -1)]
            return [*own, *(("arm", number) for number in range(8, 4, -1))]
    return [(platform.architecture, variant)]


def choose(index: Index, wanted: Platform) -> Descriptor:
    """Return the best manifest for a platform; one without counts as the host's. Raises ManifestUnknown."""
    runnable = _runnable(wanted)
    ranked = [
        (runnable.index((offered.architecture, _variant(offered))), descriptor.platform is None, position)
        for position, descriptor in enumerate(index.manifests)
        if satisfies(wanted, offered := descriptor.platform or host_platform())
    ]
    if ranked:
        descriptor = index.manifests[min(ranked)[-1]]
        if descriptor.size > MAX_MANIFEST_BYTES:
            raise InvalidImage(f"image manifest is larger than {MAX_MANIFEST_BYTES} bytes")
        return descriptor
    there = ", ".join(sorted({str(each) for each in platforms(index)})) or "none"
    raise ManifestUnknown(
        f"no matching manifest for {wanted} in the manifest list entries (there are: {there})"
    )


def platforms(index: Index) -> list[Platform]:
    """Return the platforms that an index serves, without attestations (`unknown/unknown`)."""
    return [entry.platform for entry in index.manifests if entry.platform and entry.platform.os != "unknown"]


def _variant(platform: Platform) -> int:
    """The variant's main number; without one, what the architecture's name means by itself."""
    number = platform.variant.removeprefix("v").partition(".")[0]
    return (
        int(number)
        if number.isdecimal()
        else {"amd64": 1, "arm64": 8, "arm": 7}.get(platform.architecture, 0)
    )
