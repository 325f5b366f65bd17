"""Shoal starts its Python subprocesses from its own files, whatever the working directory is.

`python -m MODULE` takes modules from the working directory first, and from PYTHONPATH: a stranger's
`manager.py` there would run as root in place of ours. Python's isolated mode (`-I`, "Command line and
environment" in its manual) leaves out both, and the user's own site-packages. Where Shoal is in none of the
places that remain (a source tree, `pip install --user` or `--target`), this file, which is started in place
of the module, adds the one that it lies in.
"""

import importlib.util
import os
import runpy
import signal
import sys


def ending_of(status: int) -> str:
    """Describe a child's return code."""
    return f"exit code {status}" if status >= 0 else f"signal {-status} ({signal.strsignal(-status)})"


def python(module: str, *arguments: str) -> tuple[str, ...]:
    """Return the command line that runs a module of Shoal's as `python -m` would."""
    return (sys.executable, "-I", os.path.abspath(__file__), "-m", module, *arguments)


def _find_ours() -> None:
    """Make sure that imports find the packages beside this one, after the standard library's."""
    home = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    spec = importlib.util.find_spec("cluster")
    if spec is None or spec.origin != os.path.join(home, "cluster", "__init__.py"):
        others = (at for at, path in enumerate(sys.path) if path.endswith("-packages"))
        sys.path.insert(next(others, len(sys.path)), home)


if __name__ == "__main__":
    _find_ours()
    _, _, module_name, *rest = sys.argv
    sys.argv[1:] = rest
    runpy.run_module(module_name, run_name="__main__", alter_sys=True)
