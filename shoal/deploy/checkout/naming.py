"""A project's name is added to its Compose file. Every other byte of the file stays as it is."""

from collections.abc import Callable
from pathlib import Path

from cluster.errors import Conflict, InvalidArgument
from cluster.values import text_file
from shoal.compose.project.discovery import OVERRIDES, PROJECT_NAME, Discovered, is_dockerfile, project_name
from shoal.compose.syntax.yaml_text import with_first_key


def file_for_name(discovered: Discovered) -> Path:
    """Return the first Compose file that is the project's own, or else an override file to create."""
    own = (
        path for path in discovered.files if not is_dockerfile(path) and _is_within(path, discovered.folder)
    )
    return next(own, discovered.folder / OVERRIDES[0])


def write_name(discovered: Discovered, name: str, read_back: Callable[[], str]) -> None:
    """Give a project a name, which `read_back` must then find. After a ShoalError the file is as it was."""
    project_name(None, discovered)  # a file that is no YAML gets the usual message, with its line
    path = file_for_name(discovered)
    try:
        is_taken = path.exists() and path not in discovered.files
        if is_taken or not _is_within(path, discovered.folder):
            raise InvalidArgument("the file may be another project's")
        before = path.read_bytes() if path.exists() else None
        after = with_name(before or b"", name)
        try:
            _overwrite(path, after)
            if path.read_bytes() != after or read_back() != name:
                raise InvalidArgument("setting `name` in that file would not change the project's name")
        except BaseException:
            if before is None:
                path.unlink(missing_ok=True)
            else:
                _overwrite(path, before)
            raise
    except (OSError, InvalidArgument) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise Conflict(
            f"the name {name} can't be written into {path}: {reason}. Nothing was changed. Set "
            f"{PROJECT_NAME}={name} for all commands in this folder"
        ) from error


def with_name(content: bytes, name: str) -> bytes:
    """Return a Compose file with `name` as its first key. Raises InvalidArgument."""
    text_file.decode(content, "the file")  # this refuses what is no text
    mark, encoding = text_file.encoding_of(content)
    text = content[len(mark) :].decode(encoding)
    return mark + with_first_key(text, "name", name).encode(encoding)


def _is_within(path: Path, folder: Path) -> bool:
    """Other projects may link to a file outside the folder, too, and must not get this one's name."""
    return path.resolve().is_relative_to(folder.resolve())


def _overwrite(path: Path, content: bytes) -> None:
    """Write in place, which keeps the file's links, owner and permissions."""
    with path.open("r+b" if path.exists() else "xb") as file:
        file.write(content)
        file.truncate()
