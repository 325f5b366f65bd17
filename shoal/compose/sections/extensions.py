"""`x-shoal:` in a Compose service sets Shoal's options. A key is a label without `shoal.`, and nested
mappings stand for its dots. Only `templates` is not stored as a label: it changes how the file is read."""

import difflib
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from cluster.errors import InvalidArgument
from cluster.extensions import secret_env
from cluster.extensions.http import ACME, OFF, PASSWORD, TLS
from cluster.extensions.options import NAMESPACE, PORT_SUFFIX, Form, Option
from cluster.extensions.registry import OPTIONS, closest_label, option_of
from cluster.extensions.responses import names_file, page_text
from shoal.client.stacks.namespace import Namespace
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongFile, LongPayload, LongService
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.compose.syntax.reading import X_SHOAL

READINESS: Final = "x-shoal-ready"
TEMPLATES: Final = "templates"
_LABELS = {option.compose_key: option.label for option in OPTIONS.values()}
_SECRET_ENV = f"{X_SHOAL}.{secret_env.LABEL.removeprefix(NAMESPACE)}"
_SEPARATORS = {Form.LIST: ",", Form.HEADERS: "\n"}
_GROUPS = {key.rpartition(".")[0] for key in _LABELS}


def read(node: Node, path: Callable[[Node], Path] | None = None) -> dict[str, str | None]:
    """Return the options by their dotted keys. None takes back what an earlier file has set.

    Args: path: resolves the name of a page's file.
    """
    options: dict[str, str | None] = {}

    def add(item: Node) -> None:
        written = item.path.removeprefix(f"{X_SHOAL}.")
        parent, _, name = written.rpartition(".")
        if _form(parent) is Form.HEADERS and _form(written) is None:
            if item.value is not None:
                options[parent] = "\n".join(filter(None, (options.get(parent), _header(name, item))))
            return
        if TEMPLATES in (written, parent):
            options[TEMPLATES] = _switch(node.items.get(TEMPLATES, item))
            return
        key = _key(item)
        if key in options:
            raise ComposeError(item, f"{key} is written twice")
        if (option := option_of(NAMESPACE + key)) is not None:
            options[key] = None if item.value is None else _text(option, item, path)

    reading.each(_leaves(node, X_SHOAL), add)
    return options


def _switch(item: Node) -> str | None:
    if item.value is None:
        return None
    if isinstance(item.value, str) and "$" in item.value:  # left by `stack config --skip-interpolation`
        return reading.text(item)
    return "true" if reading.truth(item) else "false"


def _form(key: str) -> Form | None:
    option = option_of(NAMESPACE + key)
    return option.form if option else None


def _header(name: str, item: Node) -> str:
    """Return a mapping's entry as one line, so that a value's line break starts no other header."""
    # YAML has already turned 1.10 into 1.1, and 010 into 8, so numbers need quotes.
    value = reading.word(item) if isinstance(item.value, bool) else reading.text(item)
    return " ".join([f"{name}:", *(line.strip() for line in value.strip().split("\n"))])


def _leaves(node: Node, path: str) -> Iterator[Node]:
    """Yield the values with their paths from `x-shoal` on: an alias has the path of its anchor."""
    for key, item in reading.mapping(node).items():
        if item.items and f"{path}.{key}" == _SECRET_ENV:  # a mapping, as `environment` may be
            pairs = ",".join(f"{name}={reading.word(secret)}" for name, secret in item.items.items())
            yield Node(pairs, item.file, item.line, _SECRET_ENV)
        elif item.items:
            yield from _leaves(item, f"{path}.{key}")
        else:
            yield Node(item.value, item.file, item.line, f"{path}.{key}")


def _key(item: Node) -> str:
    """Return the label, without its namespace, that a value is written for; or the key of an empty group."""
    key = item.path.removeprefix(f"{X_SHOAL}.")
    port = suffix[0] if (suffix := PORT_SUFFIX.search(key)) else ""
    label = _LABELS.get(key.removesuffix(port), NAMESPACE + key.removesuffix(port)) + port
    if key in _GROUPS and item.value is None:
        raise ComposeError(item, f"null removes single keys: write {key}.NAME: null for each")
    if option_of(label) is not None or (key in _GROUPS and item.value == {}):
        return label.removeprefix(NAMESPACE)
    if key in _GROUPS:
        first = next(each for each in _LABELS if each.startswith(f"{key}."))
        example = f"{first.rpartition('.')[2]}: {OPTIONS[_LABELS[first]].example}"
        raise ComposeError(item, f"this is {item.kind}, but it must be a mapping such as {{{example}}}")
    if (parent := key.rpartition(".")[0]) in _LABELS and parent not in _GROUPS:
        raise ComposeError(
            item, f"{parent} takes no mapping: write {parent}: {OPTIONS[_LABELS[parent]].example}"
        )
    close = closest_label(key.removeprefix(NAMESPACE)).removeprefix(NAMESPACE)
    if difflib.get_close_matches(key, [TEMPLATES], 1, 0.85):
        close = TEMPLATES
    hint = f"did you mean {close!r}?" if close else "docs/reference/labels.md lists the keys"
    raise ComposeError(item, f"Additional property {key} is not allowed; {hint}")


def _text(option: Option[reading.T], item: Node, path: Callable[[Node], Path] | None) -> str:
    if isinstance(item.value, list) and option.form in _SEPARATORS:
        item = item.of(_SEPARATORS[option.form].join(reading.strings(item)))
    elif isinstance(item.value, list | dict):
        raise ComposeError(item, f"this is {item.kind}, but it must be one value, such as {option.example}")
    text = reading.word(item)
    if option.form is Form.PAGE and text and names_file(text):
        return str(path(item)) if path and not text.startswith("$") else text
    if "$" not in text:  # `stack config --skip-interpolation` leaves variables
        text = option.spelled(text)
        reading.located(item.of(text), option.parser)
    return text


def with_secret_names(
    given: LongService, secrets: Mapping[str, LongPayload], namespace: Namespace
) -> LongService:
    """Return a service whose routes have the cluster's name for each secret that they name by its key in the
    file. Plain labels stay as they are written, as with docker."""

    def resolved(key: str, text: str | None) -> str | None:
        option, name = option_of(NAMESPACE + key), (text or "").strip()
        if option is None or option.label not in (TLS, PASSWORD) or name not in secrets:
            return text
        is_word = name in (ACME, OFF) if option.label == TLS else name.lower() == OFF
        return text if is_word else secrets[name].get("name") or namespace.scope(name)

    if X_SHOAL not in given:
        return given
    return {**given, X_SHOAL: {key: resolved(key, text) for key, text in given[X_SHOAL].items()}}


def merged(given: LongService, labels: Mapping[str, str]) -> dict[str, str]:
    """Return a service's other labels with those of its `x-shoal`. Raises InvalidArgument for a conflict."""
    if given.get(X_SHOAL, {}).get(TEMPLATES) == "false":  # `shoal deploy` has removed the key by now
        raise InvalidArgument(f"`shoal stack` always expands templates, as docker does: remove {TEMPLATES}")
    own = {
        NAMESPACE + key: page_text(text) if _form(key) is Form.PAGE else text
        for key, text in given.get(X_SHOAL, {}).items()
        if text is not None and key != TEMPLATES
    }
    for label, text in own.items():
        option = OPTIONS.get(label)
        if (
            label in labels
            and labels[label] != text
            and (option is None or option.get(labels) != option.get(own))
        ):
            where = "deploy.labels" if label in given.get("deploy", {}).get("labels", {}) else "another key"
            raise InvalidArgument(f"{label} is {text!r} here and {labels[label]!r} by {where}: leave one out")
    if "depends-on" in given.get(X_SHOAL, {}) and "depends_on" in given:
        raise InvalidArgument("depends-on and the service's depends_on say the same: leave one out")
    return {**labels, **own}


def apply_nulls(earlier: LongFile | None, merged: LongFile, remarks: Remarks) -> None:
    """Take the keys that are null out of the merged services, and warn of one that no earlier file has."""
    for name, service in merged.get("services", {}).items():
        had = (earlier or {}).get("services", {}).get(name, {}).get(X_SHOAL, {})
        for key in [key for key, text in service.get(X_SHOAL, {}).items() if text is None]:
            del service[X_SHOAL][key]
            if earlier is None:
                remarks.tell(f"service {name}: {X_SHOAL} key {key} is empty, so the option is off")
            elif key not in had:
                there = ", ".join(had) or "none"
                remarks.tell(f"service {name}: {key}: null removes nothing; earlier {X_SHOAL} keys: {there}")


def warn_of_ignored(root: Node, remarks: Remarks) -> None:
    """Warn of keys that look like `x-shoal` and have no effect. At the top it may hold anchors."""
    services = root.items["services"].items.values() if "services" in root.items else ()
    if (top := root.items.get(X_SHOAL)) is not None:
        used = {id(node) for service in services for node in service.within()}
        if not any(id(node) in used for node in top.within()):
            remarks.warn(top, f"this has no effect here: {X_SHOAL} is a key of a service")
    for service in services:
        own, plain = service.items.get(X_SHOAL), service.items.get("privileged")
        if own is not None and own.value is None:
            remarks.warn(own, "this has no effect: null removes single keys")
        if own is not None and own.items and plain is not None and str(plain.value).lower() == "false":
            for item in _leaves(own, X_SHOAL):
                if item.path == f"{X_SHOAL}.container.privileged" and str(item.value).lower() != "false":
                    remarks.warn(plain, f"this has no effect: {item.path} counts")
        for owner in (service, service.items.get("deploy", service.of(None))):
            for key, item in owner.items.items():
                if (
                    key.startswith("x-")
                    and (owner is not service or key not in (X_SHOAL, READINESS))
                    and _is_near(key)
                ):
                    remarks.warn(item, f"this has no effect: did you mean the service's key {X_SHOAL}?")


def _is_near(key: str) -> bool:
    return bool(difflib.get_close_matches("x-" + re.split("[-_.]", key.lower())[1], [X_SHOAL], 1, 0.85))
