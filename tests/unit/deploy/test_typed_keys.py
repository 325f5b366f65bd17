"""mypy refuses a misspelt key of the engine's JSON, and the declared keys are those that Shoal sends."""

import re
import subprocess
import sys
from pathlib import Path
from typing import is_typeddict

from shoal.client import answers

HOME = Path(__file__).parents[3]
ENGINE = """
from typing import Any
class Engine:
    def get(self, path: str) -> Any: ...
"""
CODE = """
from typing import Any, TypedDict
from shoal.client.engine.requests import Engine
Task = TypedDict("Task", {"Slot": int}, total=False)
def look(engine: Engine, untyped: dict[str, Any]) -> None:
    task: Task = engine.get("/task")
    print(task["Slot"], task.get("Slot"), "Slot" in task)
    print(task["Slto"])  # refused
    print(task.get("Slto"))  # refused
    print("Slto" in task)  # refused
    print([task.get(key) for key in ("Slot", "Slto")])  # refused
    print(sum(task.get(key, 0) + task.pop(key, 0) for key in ("Slot", "Slot")))
    print(engine.get("/task")["Slot"])  # refused
    print(untyped["Slot"])  # refused
    print(untyped.get("Slot"))  # refused
"""


def test_mypy_refuses_a_misspelt_or_unchecked_key(tmp_path: Path) -> None:
    for path, text in (("shoal/client/engine/requests.py", ENGINE), ("shoal/deploy/code.py", CODE)):
        (tmp_path / path).parent.mkdir(parents=True)
        (tmp_path / path).write_text(text)
    (tmp_path / "mypy.ini").write_text(f"[mypy]\nplugins = {HOME}/setup/mypy_answers.py\n")
    command = [sys.executable, "-m", "mypy", "--explicit-package-bases", "shoal/deploy/code.py"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    refused = {number for number, line in enumerate(CODE.splitlines(), 1) if line.endswith("# refused")}
    assert set(map(int, re.findall(r"code.py:(\d+): error", output))) == refused, output


def test_each_declared_key_is_one_that_shoal_writes() -> None:
    files = (file for part in ("cluster", "manager", "worker") for file in (HOME / part).rglob("*.py"))
    source = "".join(file.read_text() for file in files)
    written = {
        name.replace("_", "").lower()
        for pair in re.findall(r'"(\w+)"|^    (\w+): ', source, re.M)
        for name in pair
    }
    declared = {key for each in vars(answers).values() if is_typeddict(each) for key in each.__annotations__}
    assert {key for key in declared if key.lower() not in written} == set()
