"""Renews shoal/constraints.txt with the newest libraries that pyproject.toml allows.

    .venv/bin/python setup/constraints.py [--check]

The file is written only if each library has a wheel for every supported Python and processor, as nodes have
no compiler. `--check` asks that of the present file, and changes nothing.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from itertools import product

from shoal.tools.install import libraries

PYTHONS = ("3.11", "3.12", "3.13", "3.14")
PROCESSORS = ("x86_64", "aarch64")
SOURCE_ONLY = ("pysyncobj",)
"""These libraries are pure Python, and published without a wheel."""
HEADER = """\
# The libraries that this release was tested with, and that every installation on a node gets.
# To renew the file: .venv/bin/python setup/constraints.py
"""
_LIBC = ("2014", *(f"_2_{minor}" for minor in range(17, 35)))
_PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")


def newest() -> dict[str, str]:
    """Return the versions that pip chooses today without constraints, by name."""
    if not sys.version.startswith(f"{PYTHONS[0]}."):
        raise SystemExit(
            f"This needs the oldest supported Python: setup/other-python {PYTHONS[0]} && "
            f".venv/tools/python{PYTHONS[0]}/bin/python setup/constraints.py"
        )
    command = [*_PIP, "install", "--dry-run", "--ignore-installed", "--report=-", *libraries.requirements()]
    chosen = (each["metadata"] for each in json.loads(subprocess.check_output(command))["install"])
    return {libraries.normalized(each["name"]): each["version"] for each in chosen}


def check_wheels(versions: dict[str, str]) -> None:
    """End the program if a library lacks a wheel for a supported system."""
    wanted = [f"{name}=={version}" for name, version in versions.items() if name not in SOURCE_ONLY]
    with tempfile.TemporaryDirectory() as folder:
        download = [*_PIP, "download", "--no-deps", "--only-binary=:all:", f"--dest={folder}"]
        for python, processor in product(PYTHONS, PROCESSORS):
            platforms = [f"--platform=manylinux{libc}_{processor}" for libc in _LIBC]
            if subprocess.call([*download, f"--python-version={python}", *platforms, *wanted]):
                raise SystemExit(f"Python {python} on {processor}: limit that library in pyproject.toml")
            print(f"Python {python} on {processor}: all wheels exist", flush=True)


def main() -> None:
    """Renew or check the file."""
    parser = argparse.ArgumentParser(description="Renew shoal/constraints.txt.")
    parser.add_argument("--check", action="store_true", help="only check the wheels of the present file")
    only_check = parser.parse_args().check
    versions = libraries.pinned() if only_check else newest()
    check_wheels(versions)
    if not only_check:
        lines = [f"{name}=={version}\n" for name, version in sorted(versions.items())]
        libraries.CONSTRAINTS.write_text("".join([HEADER, *lines]))


if __name__ == "__main__":
    main()
