"""Make one tree of a project's files: with their variables, `extends` and `include`, merged."""

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated, TypedDict

from cluster.errors import InvalidArgument
from cluster.values import text_file
from shoal.compose.project.discovery import dot_env, with_env_files
from shoal.compose.project.merging import merge, unique, without_tags
from shoal.compose.project.origin import Origin, origin, path, shown
from shoal.compose.project.service import ServiceReader, variable_pairs
from shoal.compose.project.values import Values
from shoal.compose.project.variables import fill
from shoal.compose.sections import payloads
from shoal.compose.syntax import reading
from shoal.compose.syntax.document import parse_all
from shoal.compose.syntax.merging import PARTS
from shoal.compose.syntax.node import ComposeError, Node, Remarks, placed
from shoal.compose.syntax.reading import X_SHOAL

MAX_DEPTH = 30
"""Files include each other, and services extend each other, at most so deep."""
MAX_FILES = 1000
_RESOLVED = ("env_file", "environment", "label_file", "labels", "volumes")
"""These keys of a service depend on its file's folder or variables, as `build` does."""


class Trees:
    """This reader makes the tree of a project. Messages name files as seen from `start`."""

    def __init__(
        self,
        start: Path,
        remarks: Remarks,
        values: Values | None = None,
        implied: Mapping[Path, str] | None = None,
    ) -> None:
        """`implied` has the Compose text that stands for a Dockerfile."""
        self._start, self._values, self._implied = start, values, implied or {}
        self._remarks = remarks
        self.env_files: list[Path] = []
        """These have given included files their variables."""
        self._read = 0
        self._extended_files: dict[tuple[Path, int], Node] = {}

    def project(
        self, files: Sequence[Path], folder: Path, variables: Mapping[str, str], within: Sequence[Path] = ()
    ) -> Node:
        """Return the merged tree. `within` are the files that include these. Raises InvalidArgument."""
        merged: Node | None = None
        for file in files:
            for document in self._documents(file, folder, variables):
                root = self._with_bases(self._with_includes(document, (*within, file)))
                merged = without_tags(root if merged is None else merge(merged, root))
        if merged is None:
            raise ComposeError(Node(None, shown(files[0], self._start), 1, ""), "the file is empty")
        if (services := merged.items.get("services")) is None:
            return merged
        made = {name: unique(service) for name, service in reading.mapping(services).items()}
        return merged.of({**merged.items, "services": services.of(made)})

    def _documents(self, file: Path, folder: Path, variables: Mapping[str, str]) -> list[Node]:
        if self._values and self._values.environment:
            self._values.environment.check_file(file)
        self._read += 1
        if self._read > MAX_FILES:
            raise InvalidArgument(f"a project reads at most {MAX_FILES} Compose files")
        implied = self._implied.get(file)
        name = Origin.of("implied compose.yaml" if implied else shown(file, self._start), folder, variables)
        roots = parse_all(
            implied or text_file.read(file), name, self._remarks, partial(fill, variables, self._remarks)
        )
        return [root for root in roots if reading.mapping(root)]

    # --- extends ------------------------------------------------------------------------------------------

    def _with_bases(self, root: Node) -> Node:
        if (services := root.items.get("services")) is None or not services.items:
            return root
        made = reading.entries(services, lambda service: self._extended(service, root, ()))
        return root.of({**root.items, "services": services.of(dict(made))})

    def _extended(self, service: Node, root: Node, chain: Sequence[Node]) -> Node:
        """Return a service of the file `root` over the one that it extends."""
        if (node := service.items.get("extends")) is None:
            return service
        own = service.of({key: item for key, item in service.items.items() if key != "extends"})
        if node.value is None:
            return own
        if len(chain) >= MAX_DEPTH or any(each is service for each in chain):
            raise ComposeError(node, f"services extend each other in a circle, or more than {MAX_DEPTH} deep")
        given = _Base(service=node.value) if isinstance(node.value, str) else reading.record(node, _Base)
        if "service" not in given:
            raise ComposeError(node, "service is missing: the name of the service to extend")
        if "file" in given:
            root = self._extended_file(given["file"], node)
        base = root.items.get("services", root.of(None)).items.get(given["service"])
        if base is None:
            raise ComposeError(node, f"{root.file} has no service {given['service']!r}")
        base = without_tags(self._extended(base, root, (*chain, service)))
        self._remarks.expand(node, 0 if chain else base.characters())
        return service.of(merge(base, Node(own.value, own.file, own.line, own.path), ("services", "*")).value)

    def _extended_file(self, file: Path, node: Node) -> Node:
        variables = origin(node).variables
        key = file, id(variables)
        if key not in self._extended_files:
            with placed(node):
                roots = self._documents(file, file.parent, variables)
            self._extended_files[key] = roots[0] if roots else Node(None, shown(file, self._start), 1, "")
        return self._extended_files[key]

    # --- include ------------------------------------------------------------------------------------------

    def _with_includes(self, root: Node, within: Sequence[Path]) -> Node:
        parts = dict(root.items)
        if (node := parts.pop("include", None)) is None:
            return root
        included: dict[str, Node] = {}
        for other in reading.items(node, partial(self._included, within=within)):
            for part in (*PARTS, "models"):
                if part in other.items:
                    included[part] = _joined(part, included.get(part), other.items[part])
        for part, base in included.items():
            parts[part] = _overridden(part, base, parts[part]) if part in parts else base
        return root.of(parts)

    def _included(self, item: Node, within: Sequence[Path]) -> Node:
        given = _Include(path=_paths(item)) if isinstance(item.value, str) else reading.record(item, _Include)
        if "path" not in given:
            raise ComposeError(item, "path is missing: the file to include")
        if len(within) > MAX_DEPTH or any(file in within for file in given["path"]):
            raise ComposeError(item, f"files include each other in a circle, or more than {MAX_DEPTH} deep")
        folder = given.get("project_directory", given["path"][0].parent)
        with placed(item):
            env_files = given.get("env_file") or dot_env(folder)
            self.env_files += env_files
            env_files = [each for each in env_files if not (self._values and self._values.owner(each))]
            variables = with_env_files(origin(item).variables, env_files, self._remarks)
            return self.project(given["path"], folder, variables, within)


def _paths(node: Node) -> list[Path]:
    return reading.each(node.listed, _local_path)


def _local_path(node: Node) -> Path:
    if "://" in (text := reading.text(node)) or text.startswith("git@"):
        raise ComposeError(node, "only files on this machine are included: put a copy into the project")
    return path(node)


class _Base(TypedDict, total=False):
    service: str
    file: Annotated[Path, path]


class _Include(TypedDict, total=False):
    path: Annotated[list[Path], _paths]
    project_directory: Annotated[Path, path]
    env_file: Annotated[list[Path], _paths]


def _overridden(part: str, included: Node, own: Node) -> Node:
    """Return a file's services, networks … merged over those that it includes, as an override file is."""
    merged = dict(reading.mapping(included))
    for name, item in reading.mapping(own).items():
        base = merged.get(name)
        if base is None or (type(item) is Node and same_meaning(part, base, item)):
            merged[name] = item  # a merge of equals would repeat the items of their lists
        else:
            merged[name] = merge(base, item, (part, "*"))
    return own.of(merged)


def _joined(part: str, own: Node | None, included: Node) -> Node:
    """Return the services, networks … of two included files. Raises ComposeError if they disagree."""
    if own is None:
        return included
    joined = {**included.items, **reading.mapping(own)}
    for name, item in reading.mapping(included).items():
        if (there := own.items.get(name)) is not None and not same_meaning(part, there, item):
            joined[name] = merge(item, there, (part, "*"))
            if same_meaning(part, joined[name], merge(there, item, (part, "*"))):
                continue  # the files only add to each other, so their order decides nothing
            alike = reading.plain(there) == reading.plain(item)
            why = " and has the same text, but another folder or other variables" * alike
            raise ComposeError(
                there,
                f"this conflicts with {item.file}:{item.line}, which is included{why}: rename one, or "
                "write the differences in the including file",
            )
    return own.of(joined)


def same_meaning(part: str, one: Node, other: Node) -> bool:
    """Return whether two services, secrets … can stand for each other, each with its file's folder and
    variables."""
    one, other = without_tags(one), without_tags(other)
    try:
        return _meaning(part, one) == _meaning(part, other)
    except ComposeError:  # its reader reports it, if it is in use
        return reading.plain(one) == reading.plain(other) and _origins(one) == _origins(other)


def _origins(node: Node) -> list[object]:
    return [(origin(each).folder, origin(each).variables) for each in node.within()]


def _meaning(part: str, node: Node) -> object:
    if part == "services":
        return _service(unique(node))
    if part in ("secrets", "configs"):
        return _payload(node, secret=part == "secrets")
    return reading.plain(node)


def _payload(node: Node, *, secret: bool) -> object:
    payload = payloads.read("", node, origin(node.items.get("file", node)).folder, secret=secret)
    name, command = payload.get("environment"), payloads.command_of(payload)
    value = name and origin(node.items["environment"]).variables.get(name)
    return payload, value, command and origin(node.items[X_SHOAL].items["command"]).folder


def _service(node: Node) -> object:
    items = reading.mapping(node)
    resolved = ServiceReader(Remarks())("", node.of({key: items[key] for key in _RESOLVED if key in items}))
    for mount in resolved.get("volumes", ()):
        del mount["place"]
        if "path" in mount:  # an absolute path may be the node's, and `~` gives its volume another name
            mount["source"] = mount["source"][0] if mount["source"].startswith(("/", "~")) else ""
    others = {key: reading.plain(item) for key, item in items.items() if key not in _RESOLVED}
    if "build" in items and items["build"].value is not None:
        others["build"] = _build(items["build"])
    return resolved, others


def _build(node: Node) -> object:
    items = {"context": node} if isinstance(node.value, str) else reading.mapping(node)
    build = {key: reading.plain(item) for key, item in items.items()}
    build["context"] = path(items.get("context", node.of(".")))
    if "args" in items:
        build["args"] = variable_pairs(items["args"])
    if more := items.get("additional_contexts"):
        build["additional_contexts"] = {
            name: text if ":" in (text or "") else path(more.items.get(name, more).of(text))
            for name, text in reading.pairs(more).items()
        }
    return build
