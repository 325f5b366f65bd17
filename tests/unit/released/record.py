"""Records the releases' public names and their forms in `names.txt`: `python -m tests.unit.released.record`.

A line there names a module. The indented lines below it each have a name, the numbers of the releases that
had it in this form (1 is the first), and the form (see forms.py).
"""

import ast
import json
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

from tests.unit.released import forms

NAMES = Path(__file__).with_name("names.txt")
WITH_ALL_NAMES = 3
"""So many releases, up to 0.2.0, offer all their public names."""


class Name(NamedTuple):
    name: str
    """`function`, `Class` or `Class.member`."""
    releases: str
    form: str = ""


def recorded() -> dict[str, list[Name]]:
    """Return the released names by module."""
    modules: dict[str, list[Name]] = {}
    names: list[Name] = []
    for line in NAMES.read_text().splitlines():
        if line[0] == " ":
            names.append(Name(*line.split(maxsplit=2)))
        else:
            names = modules[line] = []
    return modules


def _public_names(code: Path) -> Iterator[tuple[str, dict[str, str]]]:
    """Import each module of a release, and yield it with the forms of its names."""
    for path in sorted(code.glob("*/**/*.py")):
        if path.name != "__main__.py" and code / "shoal/released" not in path.parents:
            name = ".".join(path.relative_to(code).with_suffix("").parts).removesuffix(".__init__")
            module = import_module(name)
            assert module.__file__ == str(path)
            names = {}
            for each in forms.defined(ast.parse(path.read_text()).body):
                names[each] = forms.form(value := getattr(module, each))
                if isinstance(value, type) and value.__module__ == name:
                    names |= {f"{each}.{member}": form for member, form in forms.members(value).items()}
            yield name, names


def _offered(module: str, names: dict[str, str]) -> dict[str, str]:
    """Return those of a module's names and members that `shoal.client` offers."""
    client = import_module("shoal.client")
    here = {name for name in client.__all__ if getattr(client, name).__module__ == module}
    return {name: form for name, form in names.items() if name.partition(".")[0] in here}


def _record() -> None:
    from tests.support.releases import RELEASES, code_of

    modules: dict[str, dict[tuple[str, str], str]] = defaultdict(lambda: defaultdict(str))
    for number, release in enumerate(RELEASES, 1):
        with tempfile.TemporaryDirectory() as cache:
            code = code_of(release, Path(cache))
            path = f"{code}:{Path(__file__).parents[3]}"
            command = [sys.executable, "-P", __file__, str(code)]
            for module, names in json.loads(subprocess.check_output(command, env={"PYTHONPATH": path})):
                if number > WITH_ALL_NAMES and not (names := _offered(module, names)):
                    continue
                releases = modules[module]
                for name_and_form in names.items():
                    releases[name_and_form] += str(number)
    with NAMES.open("w") as file:
        for module, names in sorted(modules.items()):
            print(module, file=file)
            for (name, form), numbers in sorted(names.items(), key=lambda item: (item[0][0], item[1])):
                print(f" {name} {numbers} {form}".rstrip(), file=file)


if __name__ == "__main__":
    if sys.argv[1:]:
        with suppress(ImportError, AttributeError):  # a release's own forms, without those of earlier ones
            import_module("cluster.released").skip_adapters()
        json.dump(list(_public_names(Path(sys.argv[1]))), sys.stdout)
    else:
        _record()
