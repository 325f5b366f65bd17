"""docs/reference/labels.md lists the options that the extensions declare."""

from typing import Any

from cluster.extensions.options import Extension, Form, Modes, Option
from cluster.extensions.registry import EXTENSIONS


def rendered() -> str:
    """Return a section for each extension."""
    return "\n".join(_section(each) for each in sorted(EXTENSIONS, key=lambda each: each.title.lower()))


def _section(extension: Extension) -> str:
    notes = [f"See [the guide](../{extension.page})."]
    notes += [f"Applies only to {extension.modes.value}."] if extension.modes is not Modes.ALL else []
    notes += [f"Set `{extension.switch}` to enable this feature."] if extension.switch else []
    notes += ["Changing an option replaces the service's tasks."] if extension.replaces_tasks else []
    if any(option.per_port for option in extension.options):
        notes.append("To configure a single port, append `.8080` or `.8080/tcp` to the label or key.")
    if extension.grouped:
        notes.append(f"For a route named `api`, insert the name as in `{extension.prefix}api.path`.")
    head = "| label | flag | `x-shoal` key | meaning | example | role |\n|---|---|---|---|---|---|\n"
    rows = "".join(_row(extension, option) for option in extension.options)
    return f"## {extension.title}\n\n{' '.join(notes)}\n\n{head}{rows}"


def _row(extension: Extension, option: Option[Any]) -> str:
    paired = f"{extension.flag} {option.label.removeprefix(extension.prefix)}="
    names = (option.label, paired if extension.flag else option.flag_name, option.compose_key)
    meaning = option.help.replace("*", r"\*") + (". A list" if option.form is Form.LIST else "")
    cells = (
        *(f"`{name}`" for name in names),
        meaning,
        f"`{option.example}`",
        (option.who or extension.who).value,
    )
    return f"| {' | '.join(cells)} |\n"
