"""An image's configuration is the JSON document whose digest is its id (OCI image spec, config.md)."""

from typing import Any

import msgspec

from cluster.spec import HealthConfig, Spec
from worker.images.errors import InvalidImage
from worker.images.oci.digest import check_digest

MAX_CONFIG_BYTES = 8 << 20
MAX_LAYERS = 127
"""dockerd accepts this many layers; overlayfs' option string (one page) holds no more."""


class ContainerDefaults(Spec, frozen=True):
    """The document's `config` part holds the defaults for containers of the image."""

    user: str = ""
    exposed_ports: dict[str, msgspec.Raw] | None = None
    env: list[str] | None = None
    entrypoint: list[str] | None = None
    cmd: list[str] | None = None
    volumes: dict[str, msgspec.Raw] | None = None
    working_dir: str = ""
    labels: dict[str, str] | None = None
    stop_signal: str = ""
    stop_timeout: int | None = None
    healthcheck: HealthConfig | None = None
    shell: list[str] | None = None
    on_build: list[str] | None = None
    args_escaped: bool = False  # means something on Windows only; builders set it with CMD


class RootFS(msgspec.Struct, frozen=True):
    """RootFS lists the digests of the uncompressed layers, lowest first."""

    type: str = "layers"
    diff_ids: list[str] = []


class HistoryEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A history entry describes one step that made the image; `empty_layer` if it changed no file."""

    created: str | None = None
    created_by: str = ""
    author: str = ""
    comment: str = ""
    empty_layer: bool = False


class ConfigDocument(msgspec.Struct, frozen=True, omit_defaults=True):
    """This is the OCI configuration document, as it is stored and exchanged."""

    architecture: str
    os: str
    rootfs: RootFS
    config: ContainerDefaults | None = None
    created: str | None = None
    variant: str = ""
    os_version: str = msgspec.field(default="", name="os.version")
    author: str = ""
    comment: str = ""
    docker_version: str = ""
    history: list[HistoryEntry] | None = None
    build_steps: Any = msgspec.field(name="shoal.build.steps", default=None)
    """This is the inline build cache: see worker/build/cache.py."""


class ImageConfig(msgspec.Struct, frozen=True, kw_only=True):
    """This is the flat view of a configuration that Shoal uses. `created` is RFC 3339, empty if unknown."""

    entrypoint: tuple[str, ...] = ()
    cmd: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    working_dir: str = ""
    user: str = ""
    labels: dict[str, str] = {}
    exposed_ports: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    stop_signal: str = ""
    stop_timeout: int | None = None
    healthcheck: HealthConfig | None = None
    shell: tuple[str, ...] = ()
    on_build: tuple[str, ...] = ()
    args_escaped: bool = False
    architecture: str = "amd64"
    variant: str = ""
    os: str = "linux"
    os_version: str = ""
    created: str = ""
    author: str = ""
    comment: str = ""
    docker_version: str = ""
    history: tuple[HistoryEntry, ...] = ()
    build_steps: Any = None
    """This is the inline build cache. An image that is built from this one does not inherit it."""


def decode_config(content: bytes) -> ConfigDocument:
    """Parse and check a configuration; raises InvalidImage."""
    if len(content) > MAX_CONFIG_BYTES:
        raise InvalidImage(f"image configuration is larger than {MAX_CONFIG_BYTES} bytes")
    try:
        try:
            document = msgspec.json.decode(content, type=ConfigDocument)
        except msgspec.ValidationError:  # some builders write null for what they leave open
            document = msgspec.json.decode(
                msgspec.json.encode(_without_nulls(msgspec.json.decode(content))), type=ConfigDocument
            )
    except (msgspec.DecodeError, msgspec.ValidationError, RecursionError, UnicodeDecodeError) as error:
        raise InvalidImage(f"image configuration can't be read: {error}") from error
    if document.rootfs.type != "layers":
        raise InvalidImage(f"image root file system is of unknown type {document.rootfs.type!r}")
    if len(document.rootfs.diff_ids) > MAX_LAYERS:
        raise InvalidImage(f"image has more than {MAX_LAYERS} layers")
    for diff_id in document.rootfs.diff_ids:
        check_digest(diff_id)
    return document


def _without_nulls(value: object) -> object:
    if isinstance(value, dict):
        return {key: _without_nulls(inner) for key, inner in value.items() if inner is not None}
    return [_without_nulls(inner) for inner in value] if isinstance(value, list) else value


def encode_config(config: ImageConfig, diff_ids: list[str]) -> bytes:
    """Encode the configuration document of a new image with these layers."""
    return msgspec.json.encode(
        ConfigDocument(
            architecture=config.architecture,
            os=config.os,
            rootfs=RootFS(diff_ids=diff_ids),
            config=ContainerDefaults(
                user=config.user,
                exposed_ports={port: msgspec.Raw(b"{}") for port in config.exposed_ports} or None,
                env=list(config.env) or None,
                entrypoint=list(config.entrypoint) or None,
                cmd=list(config.cmd) or None,
                volumes={path: msgspec.Raw(b"{}") for path in config.volumes} or None,
                working_dir=config.working_dir,
                labels=config.labels or None,
                stop_signal=config.stop_signal,
                stop_timeout=config.stop_timeout,
                healthcheck=config.healthcheck,
                shell=list(config.shell) or None,
                on_build=list(config.on_build) or None,
                args_escaped=config.args_escaped,
            ),
            created=config.created or None,
            variant=config.variant,
            os_version=config.os_version,
            author=config.author,
            comment=config.comment,
            docker_version=config.docker_version,
            history=list(config.history) or None,
            build_steps=config.build_steps,
        )
    )


def image_config(document: ConfigDocument) -> ImageConfig:
    """Return the flattened view of a document."""
    defaults = document.config or ContainerDefaults()
    return ImageConfig(
        entrypoint=tuple(defaults.entrypoint or ()),
        cmd=tuple(defaults.cmd or ()),
        env=tuple(defaults.env or ()),
        working_dir=defaults.working_dir,
        user=defaults.user,
        labels=defaults.labels or {},
        exposed_ports=tuple(sorted(defaults.exposed_ports or ())),
        volumes=tuple(sorted(defaults.volumes or ())),
        stop_signal=defaults.stop_signal,
        stop_timeout=defaults.stop_timeout,
        healthcheck=defaults.healthcheck,
        shell=tuple(defaults.shell or ()),
        on_build=tuple(defaults.on_build or ()),
        args_escaped=defaults.args_escaped,
        architecture=document.architecture,
        variant=document.variant,
        os=document.os,
        os_version=document.os_version,
        created=document.created or "",
        author=document.author,
        comment=document.comment,
        docker_version=document.docker_version,
        history=tuple(document.history or ()),
    )
