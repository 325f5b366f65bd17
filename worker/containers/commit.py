"""`docker commit` turns a container's changes into a layer on its image."""

from msgspec.structs import replace

from worker.containers.request import Settings
from worker.images.oci.config import HistoryEntry, ImageConfig


def changed_config(
    image: ImageConfig,
    own: Settings | None,
    wanted: Settings,
    *,
    now: str,
    author: str,
    comment: str,
    did: str,
) -> ImageConfig:
    """Return the image's config, overridden by the container's settings (`own`; None for a task) and then by
    the request's. `did` is the command that the container ran."""
    if own is not None:
        image = _with(image, own)
    named = {text.partition("=")[0] for text in wanted.env or ()}
    inherited = [text for text in image.env if text.partition("=")[0] not in named]
    image = _with(image, replace(wanted, env=[*(wanted.env or ()), *inherited]))
    step = HistoryEntry(created=now, created_by=did, author=author, comment=comment)
    return replace(image, created=now, author=author, comment=comment, history=(*image.history, step))


def _with(image: ImageConfig, settings: Settings) -> ImageConfig:
    return replace(
        image,
        cmd=_arguments(settings.cmd) or image.cmd,
        entrypoint=_arguments(settings.entrypoint) or image.entrypoint,
        env=tuple(settings.env or image.env),
        labels={**image.labels, **settings.labels},
        user=settings.user or image.user,
        working_dir=settings.working_dir or image.working_dir,
        exposed_ports=tuple(sorted({*image.exposed_ports, *(settings.exposed_ports or ())})),
        volumes=tuple(sorted({*image.volumes, *(settings.volumes or ())})),
        stop_signal=settings.stop_signal or image.stop_signal,
        stop_timeout=image.stop_timeout if settings.stop_timeout is None else settings.stop_timeout,
        healthcheck=settings.healthcheck or image.healthcheck,
        shell=tuple(settings.shell or image.shell),
        on_build=tuple(settings.on_build or image.on_build),
    )


def _arguments(text: list[str] | str | None) -> tuple[str, ...]:
    return (text,) if isinstance(text, str) and text else tuple(text or ())
