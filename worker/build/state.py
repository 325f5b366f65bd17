"""Holds a stage's state after each instruction."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from msgspec.structs import replace as changed

from worker.images.changes import variables, with_env
from worker.images.model import Image
from worker.images.oci.config import HistoryEntry, ImageConfig
from worker.images.oci.manifest import Platform
from worker.model.container import DEFAULT_PATH

COMMENT = "buildkit.dockerfile.v0"
"""Every history entry from a Dockerfile has this comment, which tools look for."""


@dataclass(frozen=True)
class State:
    """A state is the image so far: `files` has its layers, and `config` its configuration, which no image has
    yet. `key` is the cache key of the files. Instructions and commands see `variables`: the environment and
    the declared arguments."""

    config: ImageConfig
    key: str
    files: Image | None = None
    variables: Mapping[str, str] = field(default_factory=dict)
    arguments: tuple[str, ...] = ()
    has_command: bool = False
    """This Dockerfile has set CMD, so an ENTRYPOINT does not clear it."""
    inherited: int = 0
    """This many history entries are the base image's."""

    @property
    def made(self) -> str:
        """Return when the last layer was made, in RFC 3339, so that the same build gives the same image."""
        return self.files.config.created if self.files is not None else ""

    def remember(self, text: str, *, layer: bool = False) -> "State":
        """Return the state with one more history entry."""
        created = self.made or None
        entry = HistoryEntry(created=created, created_by=text, comment=COMMENT, empty_layer=not layer)
        return replace(self, config=changed(self.config, history=(*self.config.history, entry)))

    def declare(self, name: str, value: str | None) -> "State":
        """Return the state with an argument declared; without a value it shadows no variable."""
        known = dict(self.variables) if value is None else {**self.variables, name: value}
        return replace(self, variables=known, arguments=tuple(dict.fromkeys((*self.arguments, name))))


def scratch(platform: Platform) -> State:
    """Return the empty state of `FROM scratch`."""
    config = ImageConfig(
        architecture=platform.architecture, os=platform.os, variant=platform.variant, working_dir="/"
    )
    return _with_path(config, "scratch", None)


def based_on(image: Image) -> State:
    """Return the state of a stage that starts from an image."""
    return _with_path(image.config, f"files {' '.join(image.diff_ids)}", image)


def inherited(base: State) -> State:
    """Return the state in which a stage begins: its base's ENV counts before an ARG of the same name."""
    known = {**base.variables, **variables(base.config)}
    return replace(base, config=changed(base.config, on_build=()), variables=known, has_command=False)


def _with_path(config: ImageConfig, key: str, files: Image | None) -> State:
    known = variables(config)
    if "PATH" not in known:
        config = with_env(config, {"PATH": DEFAULT_PATH.partition("=")[2]})
    return State(changed(config, created=""), key, files, variables(config), inherited=len(config.history))


def now() -> str:
    """Return the current time in RFC 3339."""
    return datetime.now(UTC).isoformat().replace("+00:00", "Z")
