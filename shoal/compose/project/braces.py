"""Keep `{{…}}` as text, as Compose does, in the fields in which a node would expand it as a template.

A placeholder is a `{{…}}` that only inserts a field of the task, its node or its service. A service with
`x-shoal: {templates: true}` has the placeholders in its variables expanded. All other braces still stay text,
because they may be a log format or a template for the service's own program.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress

from cluster.errors import InvalidArgument
from cluster.template import escaped
from cluster.values import text_file
from shoal.compose.project.origin import path
from shoal.compose.project.translation import Translation
from shoal.compose.sections.extensions import TEMPLATES
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import Node

_TEXT = "{{…}} stays text, as with Compose; only `shoal stack deploy` expands templates here"
_TEMPLATE = "{{…}} is expanded as a template for each task, unlike with Compose: a name can't have braces"
_SWITCH = f"`{reading.X_SHOAL}: {{{TEMPLATES}: true}}`"
_PLACEHOLDER = re.compile(
    r"""( \{\{ [ ]* (?:
          \.Task\.(?:ID|Name|Slot)
        | \.Node\.(?:ID|Hostname|Platform\.OS|Platform\.Architecture)
        | \.Service\.(?:ID|Name|Labels\.[A-Za-z_]\w*)
        | index [ ]+ \.Service\.Labels [ ]+ "[\w./-]+"
    ) [ ]* \}\} )""",
    re.VERBOSE | re.ASCII,
)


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


def _with_placeholders(text: str) -> str:
    """Return the template that expands the placeholders of a text, and leaves the rest as it is."""
    parts = _PLACEHOLDER.split(text)
    # A single brace directly before a placeholder would be read as the start of the placeholder.
    parts[::2] = [re.sub(r"\{\Z", '{{"{"}}', escaped(each)) for each in parts[::2]]
    return "".join(parts)


def _escape_variables(work: Translation, service: str) -> None:
    """Escape the braces in a service's variables, and note all variables in which braces stay text."""
    given = work.services[service]
    expands = given.get(reading.X_SHOAL, {}).pop(TEMPLATES, None) == "true"
    variables = {name: text for name, text in given.get("environment", {}).items() if text and "{{" in text}

    def note(names: Sequence[str], advice: str) -> None:
        if names:
            place = _with_braces(_place(work, "services", service, "environment", names[0]))
            work.note(service, place, f"{{{{…}}}} stays text in {', '.join(names)}, as with Compose{advice}")

    expandable = [name for name, text in variables.items() if _PLACEHOLDER.search(text)]
    if expands:
        others = [name for name, text in variables.items() if "{{" in _PLACEHOLDER.sub(" ", text)]
        note(others, f"; {_SWITCH} only expands fields such as {{{{.Task.Slot}}}}")
    else:
        note(expandable, f". To expand the fields of .Task, .Node and .Service, add {_SWITCH} to the service")
        note([name for name in variables if name not in expandable], "")
    for name, text in variables.items():
        given["environment"][name] = (
            _with_placeholders(text) if expands and name in expandable else escaped(text)
        )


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
        _escape_variables(work, name)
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
