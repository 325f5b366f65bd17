"""`--format` takes what docker's does: `table`, `json`, `table TEMPLATE`, or a Go template."""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from cluster.values.records import Record
from shoal.cli.forms import flag, one, options
from shoal.cli.output import print_data, print_json, table
from shoal.cli.text import plain

TABLE = "table"
_FIELD = re.compile(r"{{\.(\w+)}}")


class Columns(NamedTuple):
    """Columns has a list's headings, by docker's field names, and the template of its default table."""

    headings: Mapping[str, str]
    usual: str

    @classmethod
    def of(cls, usual: str, **headings: str) -> "Columns":
        """Return the columns of a table whose fields `usual` names: `DesiredState` is headed DESIRED STATE.

        `headings` has those that are spelt otherwise, and the fields that only a template can ask for.
        """
        spelt = {name: re.sub("(?<=[a-z])(?=[A-Z])", " ", name).upper() for name in usual.split()}
        return cls(spelt | headings, "\t".join(f"{{{{.{name}}}}}" for name in spelt))


format_option = one(
    "--format form",
    "table, json, 'table TEMPLATE', or a Go template for each line, such as '{{.ID}}'",
    default=TABLE,
    show_default=True,
)


no_trunc_option = flag("--no-trunc", "Show ids in full")
whole_ids_option = flag("--no-trunc", "Show ids in full, as this list always does", expose_value=False)
inspect_option = options(
    one("-f --format form", "json, or a Go template for each, such as '{{.Spec.Name}}'", default="")
)
pretty_option = flag("--pretty", "Print it in a form that is easy to read")
json_option = flag("--json as_json", "Print all details as JSON")
quiet_option = flag("-q --quiet", "Show only ids")


def show_list(
    form: str, columns: Columns, rows: Sequence[Record], objects: object, *, quiet: bool = False
) -> None:
    """Print rows, each with the columns' fields; `objects` is what JSON shows.

    `quiet`: ids in place of a table.
    """
    if quiet and form == TABLE:
        form = "{{.ID}}"
    if form == "json":
        print_json(objects)
        return
    tabular = form == TABLE or form.startswith(f"{TABLE} ")
    template = (columns.usual if form == TABLE else form.removeprefix(TABLE) if tabular else form).strip(" ")
    head, lines = _of_fields(template, columns, rows) or _of_template(template, columns, rows, tabular)
    if tabular:
        table(head.split("\t"), [line.split("\t") for line in lines])
    else:
        print_data("".join(f"{line}\n" for line in lines))


def _of_fields(template: str, columns: Columns, rows: Sequence[Record]) -> tuple[str, list[str]] | None:
    """Return the heading and lines of a template that only has a text field in each column; else None.

    Most default tables are such, and take less time to print than the template engine takes to import.
    """
    names = [match[1] if (match := _FIELD.fullmatch(each)) else "" for each in template.split("\t")]
    if not all(name in columns.headings for name in names):
        return None
    if not all(isinstance(row.get(name), str) for row in rows for name in names):
        return None
    head = "\t".join(columns.headings[name] for name in names)
    return head, ["\t".join(plain(str(row[name])) for name in names) for row in rows]


def _of_template(
    template: str, columns: Columns, rows: Sequence[Record], tabular: bool
) -> tuple[str, list[str]]:
    from shoal.cli.template_values import fill_each, heading, list_template

    template = list_template(template)
    lines = fill_each(template, rows)
    return heading(template, columns.headings) if tabular else "", lines
