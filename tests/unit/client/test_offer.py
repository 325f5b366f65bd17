"""What `shoal.client` offers is what its page lists, and loads little."""

import re
import subprocess
import sys

import pytest

import shoal.client
from tests.manual.blocks import ROOT, blocks

PAGE = "docs/reference/python.md"
GUIDE = "docs/how-to/python.md"
OURS = {"cluster", "shoal"}


def table(first_heading: str) -> list[list[str]]:
    rows = (ROOT / PAGE).read_text().partition(f"\n| {first_heading} |")[2].partition("\n\n")[0]
    return [row.strip("| ").split(" | ") for row in rows.splitlines()[2:]]


def test_the_page_lists_the_offered_names_and_their_fields() -> None:
    listed = {name.strip("`"): text for name, text in table("name")}
    assert sorted(listed) == shoal.client.__all__
    for name, text in listed.items():
        offered = getattr(shoal.client, name)
        if offered.__module__ == "shoal.client.objects" and not issubclass(offered, Exception):
            members = {*vars(offered), *(() if issubclass(offered, tuple) else ["json"])}
            assert set(re.findall(r"`(\w+)`", text)) == {each for each in members if each[0] != "_"}


def test_the_page_lists_the_methods() -> None:
    listed = {name for calls, _ in table("method") for name in re.findall(r"`(\w+)\(", calls)}
    assert listed == {name for name in vars(shoal.client.Client) if not name.startswith("_")}


def test_the_guide_opens_with_ten_lines() -> None:
    assert len(blocks(GUIDE)[0].text.splitlines()) == 10


def loaded_by(program: str) -> set[str]:
    program = f"import sys\nbefore = set(sys.modules)\n{program}\nprint(*set(sys.modules) - before)"
    return set(subprocess.check_output([sys.executable, "-W", "error", "-c", program], text=True).split())


def test_the_package_alone_loads_none_of_its_modules() -> None:
    assert not [name for name in loaded_by("import shoal.client") if name.startswith("shoal.client.")]


def test_a_client_loads_no_library_and_nothing_of_the_command() -> None:
    loaded = loaded_by("from shoal.client import *; Client('unix:///none.sock').close()")
    packages = {name.partition(".")[0] for name in loaded}
    assert packages - sys.stdlib_module_names == OURS
    assert not packages & {"asyncio", "dataclasses", "email", "http", "logging", "ssl", "subprocess"}
    assert not [name for name in loaded if name.startswith(("shoal.cli.", "cluster.spec"))]
    assert len([name for name in loaded if name.partition(".")[0] in OURS]) <= 35


def test_an_unknown_name_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError):
        shoal.client.Klient  # noqa: B018
