"""The daemons write state only through `write_durably`, and pass over no damaged file in silence."""

import ast
import re
import tomllib
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[3]
PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal/daemon", "shoal/backup")
WRITES = re.compile(
    r"""\.write_(text|bytes)\(|\.touch\((\)|\w+=|0o)|O_CREAT|replace_synced\(|open\(.*["'][wax]b?\+?["']"""
)


@cache
def sources():
    files = (file for package in PACKAGES for file in (ROOT / package).rglob("*.py"))
    return {str(file.relative_to(ROOT)): file.read_text() for file in files}


def writers():
    return {name: count for name, text in sources().items() if (count := len(WRITES.findall(text)))}


def test_each_other_writer_has_a_reason():
    reasons = tomllib.loads(Path(__file__).with_name("other_writers.toml").read_text())
    listed = {name: count for modules in reasons.values() for name, count in modules.items()}
    assert writers() == listed, "use cluster.system.state_files, or give the reason in other_writers.toml"


def swallowed(node):
    """Return the exceptions that a statement catches without logging or raising."""
    if isinstance(node, ast.With):
        return " ".join(text for item in node.items if "suppress(" in (text := ast.unparse(item)))
    silent = (each for each in node.handlers if not re.search(r"log\.|raise\b", ast.unparse(each)))
    return " ".join(ast.unparse(each.type) for each in silent)


def test_no_reader_takes_a_damaged_file_for_defaults():
    silent = {
        name
        for name, text in sources().items()
        if re.search(r"\.read_(bytes|text)\(", text)
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.With | ast.Try)
        and re.search("UNREADABLE|DecodeError|MsgspecError|ValueError", swallowed(node))
        and re.search(r"(decode\w*|loads)\(.*\.read_(bytes|text)\(", ast.unparse(node))
    }
    assert silent == {
        "worker/runtime/directory.py",  # the temporary file of an interrupted write
        "worker/build/sources/stack_files.py",  # a cache of uploads
        # These read files of the exec root.
        "netplane/kernel/host_sysctls.py",
        "netplane/relays/http_proxy.py",
        "netplane/relays/supervisor.py",
    }
