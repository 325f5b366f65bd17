"""Stacks from texts, for the tests of this folder."""

from collections.abc import Mapping
from pathlib import Path

from cluster.api.spec_json import Json, spec_json
from shoal.compose.compose_file import Source, read
from shoal.compose.stack import Stack, load
from shoal.compose.syntax.long_form import LongFile
from shoal.compose.syntax.node import Remarks


def source(*texts: str, folder: Path = Path("/srv"), variables: Mapping[str, str] | None = None) -> Source:
    """Files called `a.yml`, `b.yml` …"""
    return Source([(f"{chr(97 + n)}.yml", text) for n, text in enumerate(texts)], folder, variables or {})


def stack(*texts: str, folder: Path = Path("/srv"), variables: Mapping[str, str] | None = None) -> Stack:
    """The stack `s` of some files."""
    return load(source(*texts, folder=folder, variables=variables), "s")


def in_full(*texts: str, variables: Mapping[str, str] | None = None) -> LongFile:
    """What `shoal stack config` shows of some files that have no mistakes."""
    remarks = Remarks()
    files = read(source(*texts, variables=variables), remarks)
    remarks.check()
    return files.config


def service(fields: str, rest: str = "", folder: Path = Path("/srv")) -> Json:
    """The specification of a service with these lines besides its image."""
    lines = "\n".join(f"    {line}" for line in fields.strip("\n").splitlines())
    found = stack(f"services:\n  web:\n    image: i\n{lines}\n{rest}", folder=folder)
    made: Json = spec_json(found.services[0].spec)
    return made


def container(fields: str, rest: str = "", folder: Path = Path("/srv")) -> Json:
    """Its container."""
    found: Json = service(fields, rest, folder)["TaskTemplate"]["ContainerSpec"]
    return found
