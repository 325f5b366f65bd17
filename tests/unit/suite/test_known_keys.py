"""With the project's settings, mypy finds a misspelt key of a TypedDict however it is used."""

import subprocess
import sys
from pathlib import Path

CODE = """\
from typing import TypedDict

class Port(TypedDict, total=False):
    target: int
    published: int

def use(port: Port, any_key: str) -> None:
    port.get("targt")  # wrong
    print("targt" in port)  # wrong
    print([port.get(key) for key in ("target", "pubished")])  # wrong
    print("target" in port, any_key in port, sum(port.get(key, 0) for key in ("target", "published")))
"""


def test_a_misspelt_key_is_an_error(tmp_path: Path) -> None:
    (file := tmp_path / "ports.py").write_text(CODE)
    command = [sys.executable, "-m", "mypy", "--cache-dir", str(tmp_path), "--no-error-summary", str(file)]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True)
    wrong = [number for number, line in enumerate(CODE.splitlines(), 1) if line.endswith("# wrong")]
    assert [int(line.split(":")[1]) for line in done.stdout.splitlines()] == wrong, done.stdout + done.stderr
