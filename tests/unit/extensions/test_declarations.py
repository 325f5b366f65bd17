"""One declaration gives an option its label, flag, Compose key, check, help and reference line."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from cluster.extensions.registry import EXTENSIONS, OPTIONS, extension_of
from tests.manual.blocks import ROOT

DECLARATION = """
from cluster.extensions.options import Extension, Option
from cluster.extensions.parsers import number

SIZE = Option("shoal.bubble.size", number(1, 9), "Size of the bubbles", "3", on_nodes=True)
BUBBLES = Extension("Bubbles", "deploy.md", [SIZE])
"""
QUESTIONS = """
import json, sys
import click
import cluster.extensions
cluster.extensions.__path__.append(sys.argv[1])

from cluster.extensions import registry
from shoal.commands.services import service
from tests.reference import labels
from tests.unit.extensions import answers

label = "shoal.bubble.size"
good = answers.of_labels({label: "4"}, "plain")
print(json.dumps({
    "good": good,
    "bad": answers.of_labels({label: "10"}, "plain")["verdict"],
    "create": answers.labels_of_flags(["--bubble-size", "4"]),
    "update": answers.labels_of_flags(["--bubble-size", "5"], {label: "4"}),
    "remove": answers.labels_of_flags(["--option-rm", "bubble.size"], {label: "4"}),
    "compose": answers.of_compose({"x-shoal": {"bubble": {"size": 4}}})["verdict"][label],
    "typo": registry.label_warnings(answers.spec_of({"shoal.buble.size": "4"})),
    "help": " ".join(service.create.get_help(click.Context(service.create)).split()),
    "page": labels.rendered(),
}))
"""


def test_a_new_option_is_one_declaration(tmp_path: Path) -> None:
    (tmp_path / "bubbles.py").write_text(DECLARATION)
    command = [sys.executable, "-c", QUESTIONS, str(tmp_path)]
    found = json.loads(subprocess.check_output(command, cwd=ROOT))
    label = "shoal.bubble.size"
    assert "--bubble-size VALUE Size of the bubbles. Example: 3." in found.pop("help")
    assert (
        f"| `{label}` | `--bubble-size` | `bubble.size` | Size of the bubbles | `3` | admin |"
        in found.pop("page")
    )
    assert found == {
        "good": {"verdict": None, "needs": [f"the label {label}"], "carried": [label]},
        "bad": {"refused": f"label {label}: write a whole number from 1 to 9, not '10'"},
        "create": {label: "4"},
        "update": {label: "5"},
        "remove": {},
        "compose": "4",
        "typo": [f"label 'shoal.buble.size' is unknown and has no effect: did you mean {label}?"],
    }


def test_no_two_declarations_collide() -> None:
    declared = [(extension, option) for extension in EXTENSIONS for option in extension.options]
    assert all(extension_of(option.label) is extension for extension, option in declared)
    for name in ("label", "flag_name", "compose_key"):
        assert len({getattr(option, name) for _, option in declared}) == len(declared), name


@pytest.mark.parametrize("option", OPTIONS.values(), ids=list(OPTIONS))
def test_the_example_is_a_valid_value(option: Any) -> None:
    assert option.get({option.label: option.example}) is not None
