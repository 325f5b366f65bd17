"""Finds the programs that run containers, and their versions. It blocks."""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster.errors import Unavailable
from cluster.system.programs import RUNTIMES, answer
from worker.runtime.launch import find_init
from worker.runtime.spawn import find

_VERSION = re.compile(r"version:?\s+v?(\S+)")
_COMMIT = re.compile(r"commit:?\s+(\S+)")


@dataclass(frozen=True)
class Program:
    """A Program is an installed executable; version and commit are "" if it does not report them."""

    name: str
    path: str
    version: str = ""
    commit: str = ""
    features: dict[str, Any] | None = None


@dataclass(frozen=True)
class Programs:
    """This node runs containers with these programs. `runtimes` is keyed by name."""

    runtimes: dict[str, Program]
    monitor: Program | None
    init: Program | None


def programs() -> Programs:
    """Find the OCI runtimes, conmon and docker-init, and return their versions."""
    runtimes = [_program(name, features=True) for name in RUNTIMES]
    init = find_init()
    return Programs(
        runtimes={each.name: each for each in runtimes if each is not None},
        monitor=_program("conmon"),
        init=_described("docker-init", init) if init is not None else None,
    )


def _program(name: str, *, features: bool = False) -> Program | None:
    path = find(name)
    return _described(name, Path(path), features=features) if path else None


def _described(name: str, path: Path, *, features: bool = False) -> Program:
    text = _output(path, "--version")
    version, commit = _VERSION.search(text), _COMMIT.search(text)
    known = commit[1] if commit is not None and commit[1] != "unknown" else ""
    return Program(
        name=name,
        path=str(path),
        version=version[1] if version is not None else "",
        commit=known,
        features=_features(path) if features else None,
    )


def _features(path: Path) -> dict[str, Any] | None:
    """What the runtime says of itself (runtime-spec, features.md), if it can."""
    try:
        told = json.loads(_output(path, "features"))
    except ValueError:
        return None
    return told if isinstance(told, dict) else None


def _output(path: Path, word: str) -> str:
    try:
        return answer(str(path), word)
    except Unavailable:
        return ""
