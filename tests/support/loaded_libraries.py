"""Checks which third-party libraries a program has loaded.

As a program, this is a shoald that logs its modules on SIGUSR2, as its manager does:
`playground(daemon=TELLING_DAEMON)`.
"""

import json
import os
import runpy
import signal
import sys
from collections.abc import Iterable
from pathlib import Path

from cluster import children

TELLING_DAEMON = (sys.executable, "-P", __file__)
MARK = "modules of"
_OURS = ("cluster", "manager", "netplane", "shoal", "worker")
_NO_LIBRARIES = ("sitecustomize", "usercustomize", "cython_runtime", "typing_extensions")
"""These depend on the Python and on how it is installed, as do names that begin with an underscore."""

_usual_command = children.python


def check(program: str, modules: Iterable[str], libraries: set[str]) -> None:
    """Fail if a module belongs to a library that is not in `libraries`."""
    packages = [name.partition(".")[0] for name in modules]
    others = {name for name in packages if name[0] != "_"} - {
        *_OURS,
        *_NO_LIBRARIES,
        *sys.stdlib_module_names,
    }
    assert others <= libraries, f"{program} loads {sorted(others - libraries)}"


def _tell_when_asked(program: str) -> None:
    def tell(*_: object) -> None:
        os.write(2, f"\n{MARK} {program} {json.dumps(list(sys.modules))}\n".encode())

    signal.signal(signal.SIGUSR2, tell)


def _command(module: str, *arguments: str) -> tuple[str, ...]:
    usual = _usual_command(module, *arguments)
    return tuple(__file__ if module == "manager" and word == children.__file__ else word for word in usual)


if __name__ == "__main__":
    if sys.argv[1:3] == ["-m", "manager"]:
        _tell_when_asked("manager")
        runpy.run_path(children.__file__, run_name="__main__")
    else:
        _tell_when_asked("shoald")
        children.python = _command
        runpy.run_path(str(Path(sys.executable).with_name("shoald")), run_name="__main__")
