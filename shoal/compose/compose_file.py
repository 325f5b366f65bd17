"""Read Compose files into the long form that `docker stack config` shows, with the place of each part."""

import gc
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values import text_file
from shoal.compose.sections import extensions, mounts, networks, payloads
from shoal.compose.sections.service_section import ServiceReader
from shoal.compose.syntax import environment, reading
from shoal.compose.syntax.document import parse
from shoal.compose.syntax.interpolation import Variables
from shoal.compose.syntax.long_form import LongFile
from shoal.compose.syntax.merging import merge
from shoal.compose.syntax.node import ComposeError, Node, Remarks

LATEST = "3.13"
"""The version of a file that names none."""
PartReader = Callable[[str, Node], Mapping[str, object]]
"""Reads a service, network, volume, secret or config by its key."""


@dataclass(frozen=True)
class Source:
    """A source has the texts of a stack's files, and their folder."""

    texts: Sequence[tuple[str, str]]
    """(name, text), later ones over earlier ones."""
    folder: Path
    """What relative paths start from: the first file's."""
    variables: Mapping[str, str] = field(default_factory=dict)


def read_files(paths: Sequence[str], environ: Mapping[str, str], stdin: bytes = b"") -> Source:
    """Read the files named on a command line; `-` is standard input. Raises InvalidArgument."""
    if not paths:
        raise InvalidArgument("no Compose file is named: write -c FILE")
    texts = [
        ("standard input", text_file.decode(stdin, "standard input"))
        if path == "-"
        else (path, text_file.read(path))
        for path in paths
    ]
    folder = Path.cwd() if paths[0] == "-" else Path(os.path.abspath(paths[0])).parent
    return Source(texts, folder, environment.Variables(folder, environ))


@dataclass(frozen=True)
class ComposeFiles:
    """The Compose files are here merged into one, beside each file's tree."""

    config: LongFile
    roots: Sequence[Node]

    def at(self, *path: str | int) -> Node:
        """Return where a part is written: the last file that has it, or as much of the way there as any
        has."""
        place, deepest = self.roots[-1], 0
        for root in reversed(self.roots):
            node, depth = self._down(root, path)
            if depth > deepest:
                place, deepest = node, depth
        return place

    def _down(self, node: Node, path: Sequence[str | int]) -> tuple[Node, int]:
        part: object = self.config
        for depth, step in enumerate(path):
            inside = node.value
            if isinstance(inside, dict) and isinstance(step, str) and step in inside:
                node = inside[step]
                part = part.get(step) if isinstance(part, dict) else None
            elif isinstance(inside, list) and isinstance(step, int) and isinstance(part, list):
                if len(part) != len(inside):  # a range of ports, or the items of several files
                    return node, depth
                node, part = inside[step], part[step]
            else:
                return node, depth
        return node, len(path)


@contextmanager
def without_collector() -> Iterator[None]:
    """Keep Python from looking for garbage: a large file makes a million objects, and all of them stay."""
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()


def _trees(source: Source, remarks: Remarks, *, interpolated: bool) -> list[Node]:
    """Parse the files. Mistakes become remarks; a file that is no YAML is left out."""
    fill = Variables(source.variables, remarks).fill if interpolated else None
    roots = []
    for name, text in source.texts:
        try:
            roots.append(parse(text, name, remarks, fill))
        except ComposeError as error:
            remarks.mistakes.append(error)
    return roots


def read(source: Source, remarks: Remarks, *, interpolated: bool = True) -> ComposeFiles:
    """Read and merge the files. Mistakes become remarks; what has one is left out."""
    return read_trees(_trees(source, remarks, interpolated=interpolated), source, remarks)


def read_trees(
    roots: Sequence[Node],
    source: Source,
    remarks: Remarks,
    own: Mapping[str, PartReader] | None = None,
) -> ComposeFiles:
    """Read and merge the trees of the files. `own` has other readers for services, networks and so on."""
    service = ServiceReader(source.folder, source.variables, remarks)
    payload = partial(payloads.read, folder=source.folder)
    parts: dict[str, PartReader] = {
        "services": lambda key, node: service(node),
        "networks": networks.read_network,
        "volumes": mounts.read_volume,
        "secrets": partial(payload, secret=True),
        "configs": payload,
        **(own or {}),
    }
    readers: dict[str, reading.Reader] = {
        "version": lambda node: reading.word(node).replace("3", LATEST, reading.word(node) == "3"),
        reading.X_SHOAL: reading.ignored,
        **{part: partial(_entries, part, read_one, remarks) for part, read_one in parts.items()},
    }
    merged: LongFile | None = None
    for root in roots:
        try:
            extensions.warn_of_ignored(root, remarks)
            file = reading.with_extensions(reading.record(root, LongFile, readers), root)
        except ComposeError as error:
            remarks.mistakes.append(error)
            continue
        earlier, merged = merged, file if merged is None else merge(merged, file, remarks.tell)
        extensions.apply_nulls(earlier, merged, remarks)
    config = LongFile(version=LATEST, services={}) | (merged or {})
    return ComposeFiles(config, roots or [Node(None, source.texts[0][0], 1, "")])


def _entries(
    part: str, read_one: PartReader, remarks: Remarks, node: Node
) -> dict[str, Mapping[str, object]]:
    """The services, networks … by their names in the file."""
    entries: dict[str, Mapping[str, object]] = {}
    for key, item in reading.mapping(node).items():
        try:
            entries[key] = read_one(key, item)
        except ComposeError as error:
            remarks.mistakes.append(error)
            if part != "services":
                entries[key] = {"external": True}  # so that what uses it has no mistake for that
    return entries
