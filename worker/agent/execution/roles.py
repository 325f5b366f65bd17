"""Workers and sidecars often share a server's image, and with it its EXPOSE. This tells them apart. Pure."""

import re
from collections.abc import Sequence
from pathlib import PurePosixPath

from cluster.spec import Mount
from cluster.volumes.image_volumes import MARK
from worker.images.oci.config import ImageConfig

_INTERPRETER = re.compile(r"((ba|da|a)?sh|python|node|php|ruby|perl|java|bun|deno)[\d.]*")
_BEFORE_PROGRAM = r"(^|[;&|\n]|\bsh -\w*c |\bexec |entrypoint(\.sh)? ) {0,40}([\w/.-]{0,200}/)?"


def runs_own_program(image: ImageConfig, args: Sequence[str]) -> bool:
    """Return whether a container runs its image's default program, perhaps with options or from a shell."""
    if tuple(args) == (*image.entrypoint, *image.cmd):
        return True
    program, *arguments = image.cmd or image.entrypoint or ("",)
    program = PurePosixPath(program).name
    if not program or (not arguments and _INTERPRETER.fullmatch(program)):
        return False
    has_entrypoint = tuple(args[: len(image.entrypoint)]) == image.entrypoint
    command = " ".join(args[len(image.entrypoint) :] if has_entrypoint else args)
    if command.startswith("-"):
        return True
    default = re.escape(" ".join((program, *arguments)))
    return bool(image.cmd and re.search(rf"{_BEFORE_PROGRAM}{default}(\s|;|$)", command))


def _is_chosen_data(mount: Mount) -> bool:
    """A deployment adds marked mounts for an image's volumes, also to a sidecar that never uses them."""
    labels = mount.volume_options.labels if mount.volume_options else None
    return bool(mount.source) and not mount.read_only and MARK not in (labels or ())


def writes_own_volume(image: ImageConfig, mounts: Sequence[Mount]) -> bool:
    """Return whether a task keeps data where its image's VOLUME says that the server does."""
    targets = [PurePosixPath(mount.target) for mount in mounts if _is_chosen_data(mount)]
    return any(
        volume.is_relative_to(target) or target.is_relative_to(volume)
        for volume in map(PurePosixPath, image.volumes)
        for target in targets
    )
