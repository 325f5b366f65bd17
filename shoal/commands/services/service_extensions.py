"""The flags of `service create` and `service update` for Shoal's extensions come from their declarations."""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from cluster.errors import InvalidArgument
from cluster.extensions.options import NAMESPACE, PORT_SUFFIX, Extension, Form, Labels, Option
from cluster.extensions.registry import EXTENSIONS, OPTIONS, closest_label, option_of
from cluster.extensions.responses import page_text
from cluster.values.pairs import pair, pairs
from shoal.cli import forms
from shoal.cli.output import eprint


def extension_flags(*, update: bool) -> forms.Option:
    """Return a decorator that gives a command the flags of all extensions."""
    declared = [flag for extension in EXTENSIONS for flag in _flags(extension, update)]
    if update:
        help = "Remove one of Shoal's options, or a group, by its name: scale.cpu, scale"
        declared.append(forms.many("--option-rm", help))
    return forms.options(*declared)


def _flags(extension: Extension, update: bool) -> Iterator[forms.Option]:
    if extension.flag:
        listed = " ".join(
            f"{each.label.removeprefix(extension.prefix)}={each.example}" for each in extension.options
        )
        yield forms.many(
            extension.flag,
            f"{extension.title}, one option a flag: {listed}",
            forms.value("name=value", partial(_pair, extension)),
        )
        return
    for option in extension.options:
        name, help = option.flag_name, f"{option.help}. Example: {option.example}"
        kind = forms.value("value", partial(_text, option))
        if option.form is Form.VALUE:
            yield forms.one(name, help, kind)
        elif option.form is not Form.LIST:
            yield forms.switch(name, option.help)
        else:
            yield forms.many(f"{name}-add" if update else name, help, kind)
            if update:
                yield forms.many(f"{name}-rm", f"Remove what {name} or {name}-add has added")


def _text(option: Option[Any], text: str) -> str:
    text = option.spelled(text)
    if option.from_flag is not None:
        return str(option.from_flag(text))
    option.parser(text)
    return text


def _pair(extension: Extension, text: str) -> tuple[str, str]:
    name, value = pair(text, extension.flag)
    if (option := extension.find(label := extension.prefix + name)) is None:
        close = closest_label(label.removeprefix(NAMESPACE))
        names = ", ".join(each.removeprefix(extension.prefix) for each in extension.labels)
        hint = f"; did you mean {close.removeprefix(extension.prefix)}?" if extension.owns(close) else ""
        raise InvalidArgument(f"{name!r} is unknown: there are {names}{hint}")
    if any(f",{each.removeprefix(extension.prefix)}=" in (value or "") for each in extension.labels):
        eprint(f"warning: {extension.flag} takes one option a flag, so {label} is {value!r}")
    if option.form is Form.PAGE and value:
        value = page_text(value)
    option.parse(value := option.spelled(value or ""))
    return label, value


def with_extension_flags(labels: Labels, flags: Mapping[str, Any]) -> dict[str, str]:
    """Return a service's labels as the extensions' flags change them. Raises InvalidArgument."""

    def given(flag: str) -> Any:
        return flags.get(flag.removeprefix("--").replace("-", "_"))

    gone: set[str] = set()
    for name in given("--option-rm") or ():
        gone.update(named := _named(labels or {}, name))
        if not named:
            there = ", ".join(label for label in labels or () if label.startswith(NAMESPACE)) or "no option"
            eprint(f"warning: --option-rm {name} removes nothing: the service has {there}")
    result = {label: text for label, text in (labels or {}).items() if label not in gone}
    asked: dict[str, str | None] = {}
    for extension in EXTENSIONS:
        for label, text in given(extension.flag) or ():
            form = twice.form if label in asked and (twice := extension.find(label)) else None
            if form is Form.HEADERS:
                asked[label] = f"{asked[label]}\n{text}"
                continue
            if asked.get(label, text) != text:
                how = "; write a list with commas" if form is Form.LIST else ""
                eprint(f"warning: {extension.flag} sets {label} twice, and only {text!r} counts{how}")
            asked[label] = text
        for option in () if extension.flag else extension.options:
            name, value = option.flag_name, given(option.flag_name)
            if option.form is Form.LIST and (value or given(f"{name}-add") or given(f"{name}-rm")):
                kept = _without(result.get(option.label, ""), f"{name}-rm", given(f"{name}-rm"))
                added = [each for each in dict.fromkeys(given(f"{name}-add") or ()) if each not in kept]
                value = ",".join(value or (*kept, *added)) or False
            if value is False and option.form is not Form.SWITCH:
                asked[option.label] = None
            elif value not in (None, ()):
                asked[option.label] = str(value).lower() if isinstance(value, bool) else value
    direct = {
        **dict.fromkeys(given("--label-rm") or ()),
        **pairs(given("--label") or given("--label-add") or (), "--label"),
    }
    for label in sorted(asked.keys() & direct.keys()):
        if asked[label] != direct[label]:
            counts = "its own flag" if given("--label") else "--label-add or --label-rm"
            eprint(f"warning: two flags disagree about {label}, and only {counts} counts")
    return {label: text for label, text in (result | asked).items() if text is not None}


def _named(labels: Mapping[str, str], name: str) -> list[str]:
    """Return the labels that `--option-rm` means: one option by its flag or Compose key, or a group."""
    port = match[0] if (match := PORT_SUFFIX.search(name)) else ""
    base = name.removesuffix(port)
    option = next((each for each in OPTIONS.values() if base in (each.compose_key, each.flag_name[2:])), None)
    start = NAMESPACE + name.removeprefix(NAMESPACE)
    if port and option_of(start := option.label + port if option else start):
        return [label for label in labels if start in (label, label.partition("/")[0])]
    if option is not None and (option.label != start or option.per_port):
        return [label for label in labels if label == option.label]
    if not any(f"{label}.".startswith(f"{start}.") for label in (*labels, *OPTIONS)):
        close = closest_label(name.removeprefix(NAMESPACE)).removeprefix(NAMESPACE)
        raise InvalidArgument(f"--option-rm: {name!r} is unknown" + (close and f"; did you mean {close}?"))
    return [label for label in labels if f"{label}.".startswith(f"{start}.")]


def _without(text: str, flag: str, gone: tuple[str, ...] | None) -> list[str]:
    """Return a list's items but those that are named in full, or up to a colon or an equals sign."""
    items = [item.strip() for item in text.split(",") if item.strip()]
    for name in dict.fromkeys(gone or ()):
        kept = [item for item in items if item != name and not item.startswith((f"{name}:", f"{name}="))]
        if kept == items:
            raise InvalidArgument(f"{flag} {name}: the service has {', '.join(items) or 'none'}")
        items = kept
    return items
