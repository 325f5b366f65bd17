"""What the manual of 0.5.0 offers still exists, unless the changelog lists it as removed."""

import ast
import inspect
import json
import re
import subprocess
from collections.abc import Callable, Iterator

import shoal.client
from shoal.client import Client
from shoal.client.engine.requests import Engine
from tests.reference.pages import FOLDER, current
from tests.support.releases import SIXTH

ROOT = FOLDER.parents[1]
Pages = Callable[[str], str]


def published(page: str) -> str:
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT)]
    return subprocess.check_output([*git, "show", f"{SIXTH}:docs/reference/{page}"], text=True)


def quoted(text: str) -> list[str]:
    return re.findall(r"`([^`]+)`", text)


def rows(text: str) -> list[list[list[str]]]:
    """Return the quoted words in each cell of each table row that begins with one."""
    lines = (line for line in text.splitlines() if line.startswith("| `"))
    return [[quoted(cell) for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in lines]


def offered(page: Pages) -> Iterator[str]:
    """Yield the commands, flags, routes, labels, settings and metrics, named as in the changelog."""
    for command, section in re.findall(r"^#+ (shoal.*)\n((?:(?!##).*\n)*)", page("commands.md"), re.M):
        yield command
        for (option,), *_ in rows(section):
            yield from (f"{command} {flag}" for flag in re.findall(r"(?:^|[,/] )(--?\w[\w-]*)", option))
    for path, operations in json.loads(page("openapi.json"))["paths"].items():
        for method, operation in operations.items():
            yield (route := f"{method.upper()} {path}")
            yield from (f"{route} {each['name']}" for each in operation.get("parameters", ()))
    for (label,), flags, keys, *_ in rows(page("labels.md").partition("<!-- generated")[2]):
        yield from (label, *(f"{label} {name}" for name in flags + keys))
    settings = page("settings.md").partition("<!-- generated")[2].partition("## Refused")[0]
    for (key,), flags, *_ in rows(settings):
        yield from (key, *(f"shoald {flag}" for flag in flags))
    for (metric,), _, labels, _ in rows(page("metrics.md").partition("<!-- generated")[2]):
        yield from (metric, *(f"{metric} {label}" for label in labels))


def removed() -> set[str]:
    """Return the names that begin the bullets of the changelog's list, before the upgrade steps."""
    section = re.search(r"^### Removed\n(.*?)^#", (ROOT / "CHANGELOG.md").read_text(), re.M | re.S)
    assert section is not None
    beginnings = re.findall(r"^- ((?:`[^`]+`,?\s*)+)", section[1], re.M)
    return set(quoted(" ".join(beginnings)))


def test_only_what_the_changelog_lists_is_gone() -> None:
    spellings = published("cli.md").partition("## Other spellings")[2].partition("\n## ")[0]
    other = {" ".join(names[0].split()[: 2 if "release" in names[0] else 3]) for _, names in rows(spellings)}
    before = {*offered(published), *other}
    assert len(before) > 2000, "the pages are misread"
    gone = before - set(offered(current))
    wholes = {name for name in gone if not any(name.startswith(f"{each} ") for each in gone)}
    assert not sorted(wholes - removed()), "these are gone, and not in the changelog's section Removed"
    assert not sorted(removed() & before - gone), "the changelog calls these removed"


def test_the_python_names_have_their_attributes() -> None:
    table = published("python.md").partition("## Offered names")[2].partition("## Methods")[0]
    for ((name,), words), line in zip(rows(table), re.findall(r"^\| `.*", table, re.M), strict=True):
        kind = getattr(shoal.client, name)
        if "| a subclass of" in line:
            assert issubclass(kind, getattr(shoal.client, words[0])), name
        elif line.count("| `") == 2:
            assert not set(words) - {*inspect.signature(kind).parameters, *dir(kind)}, name


def test_the_python_methods_take_their_arguments() -> None:
    page = published("python.md")
    connecting = {name for names, _ in rows(page.partition("## Beside")[0]) for name in names}
    assert not connecting - inspect.signature(Client).parameters.keys()
    calls = [call for names, _ in rows(page.partition("## Methods")[2]) for call in names]
    calls += [
        f"{method}({option})"
        for option, methods in {
            "resolve_image=True, registry_auth=True": "create_service update_service plan_stack deploy_stack",
            "allow_empty_volumes=True": "create_service update_service scale_service roll_back_stack",
        }.items()
        for method in methods.split()
    ]
    for text in calls:
        call = ast.parse(text, mode="eval").body
        assert isinstance(call, ast.Call)
        owner, _, method = ast.unparse(call.func).rpartition(".")
        signature = inspect.signature(getattr(Engine if owner else Client, method))
        positional = [ast.unparse(each) for each in call.args]
        keywords = {each.arg or "any": None for each in call.keywords}
        bound = signature.bind_partial(None, *positional, **keywords)
        assert list(bound.arguments)[1 : 1 + len(positional)] == positional, text
        for each in call.keywords if call.args else ():
            if each.arg:
                assert signature.parameters[each.arg].default == ast.literal_eval(each.value), text
