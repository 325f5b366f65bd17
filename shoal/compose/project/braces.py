"""Keep `{{…}}` as text, as Compose does, in the fields in which a node would expand it as a template."""

from collections.abc import Mapping
from contextlib import suppress

from cluster.errors import InvalidArgument
from cluster.template import escaped
from cluster.values import text_file
from shoal.compose.project.origin import path
from shoal.compose.project.translation import Translation
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import Node

_TEXT = "{{…}} stays text, as with Compose; only `shoal stack deploy` expands templates here"
_TEMPLATE = "{{…}} is expanded as a template for each task, unlike with Compose: a name can't have braces"


def note_templates(work: Translation) -> None:
    """Note the names that remain templates. This comes before the translation adds names of its own."""
    for name, given in work.services.items():
        if "{{" in given.get("hostname", ""):
            work.note(name, "hostname", _TEMPLATE)
    for key, volume in work.config["volumes"].items():
        if "{{" in volume.get("name", ""):
            work.note(key, work.files.at("volumes", key, "name"), _TEMPLATE)


def _with_braces(node: Node) -> Node:
    """Return the first text with braces in a list or mapping, whose items may come from several files."""
    return next((each for each in node.within() if isinstance(each.value, str) and "{{" in each.value), node)


def _place(work: Translation, part: str, owner: str, key: str, name: str) -> Node:
    """Return where a variable, label or option is set: in the Compose file, or by one of its env files."""
    node, whole = work.files.at(part, owner, key, name), work.files.at(part, owner)
    files = whole.items.get("env_file")
    if files is None or (key in whole.items and name in reading.pairs(whole.items[key])):
        return node
    for item in reversed(files.listed):
        with suppress(InvalidArgument):  # an optional file may be missing
            lines = text_file.read(path(item.items.get("path", item))).splitlines()
            if any(line.partition("=")[0].split()[-1:] == [name] for line in lines):
                return item
    return files


def escape(work: Translation) -> None:
    """Escape the braces in variables, mounts' paths, and volumes' labels and options."""

    def literal(owner: str, node: Node, text: str) -> str:
        if "{{" in text:
            work.note(owner, _with_braces(node), _TEXT)
        return escaped(text)

    def values(part: str, owner: str, key: str, given: Mapping[str, str | None]) -> dict[str, str]:
        return {
            name: literal(owner, _place(work, part, owner, key, name), text)
            for name, text in given.items()
            if text and "{{" in text
        }

    for name, given in work.services.items():
        if "environment" in given:
            given["environment"].update(values("services", name, "environment", given["environment"]))
        if "tmpfs" in given:
            given["tmpfs"] = [literal(name, work.at(name, "tmpfs"), each) for each in given["tmpfs"]]
        for mount in given.get("volumes", ()):
            if mount["type"] == "bind":
                mount["source"] = literal(name, work.at(name, "volumes"), mount["source"])
            mount["target"] = literal(name, work.at(name, "volumes"), mount["target"])
    for name, volume in work.config["volumes"].items():
        for key in ("labels", "driver_opts"):
            if key in volume:
                volume[key] |= values("volumes", name, key, volume[key])
