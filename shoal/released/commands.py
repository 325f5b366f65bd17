"""Adapters for the command line."""

import dataclasses
import os
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace
from nacl.secret import SecretBox

from cluster.api.stacks.checkout import Checkout, Purpose
from cluster.api.stacks.identity import judge
from cluster.errors import InvalidArgument
from cluster.template import Record
from shoal.cli.formats import TABLE
from shoal.cli.output import eprint
from shoal.cli.session import Session
from shoal.client import api
from shoal.client.answers import PlannedJson, ServiceJson
from shoal.client.engine.requests import Engine, Json
from shoal.client.stacks.namespace import Namespace
from shoal.client_side import run
from shoal.commands import logs
from shoal.commands.listing import tasks
from shoal.commands.listing.rows import natural
from shoal.commands.stacks import stack
from shoal.compose.compose_file import read_files
from shoal.compose.stack import Stack
from shoal.deploy.checkout import ownership
from shoal.deploy.identity import Origin
from shoal.earlier import project_config
from shoal.stack.stack import load


def read_stack(files: tuple[str, ...], arguments: tuple[str, ...]) -> Stack:
    """Without a session there are no profiles to choose by, and no secret's command is run."""
    paths, name = stack.files_and_name(files, arguments)
    loaded = load(read_files(paths, os.environ, sys.stdin.buffer.read() if "-" in paths else b""), name)
    for warning in loaded.warnings:
        eprint(f"warning: {warning}")
    return loaded


def stream_service_logs(session: Session, service: Json, options: Mapping[str, Any]) -> None:
    flags = dict.fromkeys(("details", "no_resolve", "no_task_ids", "no_trunc", "raw"), False)
    logs.stream_service_logs(session, service["ID"], {"grep": None, "until": None, **flags, **options})


def show_tasks(session: Session, filters: Mapping[str, Sequence[str]], form: str, no_trunc: bool) -> None:
    options = {"filters": (), "no_resolve": False, "quiet": False, "no_trunc": no_trunc}
    tasks.show_tasks(session, filters, {**options, "form": form if form == "json" else TABLE})


def ipam(subnets: tuple[str, ...], gateways: tuple[str, ...], ranges: tuple[str, ...]) -> list[Json]:
    if max(len(gateways), len(ranges)) > len(subnets):
        raise InvalidArgument("each --gateway and --ip-range needs its --subnet")
    configs: list[Json] = [{"Subnet": subnet} for subnet in subnets]
    for key, values in (("Gateway", gateways), ("IPRange", ranges)):
        for config, value in zip(configs, values, strict=False):
            config[key] = value
    return configs


def stack_rows(services: Sequence[Json], label: str) -> list[Record]:
    """Return one row for each stack that these services name in that label."""
    counts: dict[str, int] = {}
    for service in services:
        name = service["Spec"]["Labels"][label]
        counts[name] = counts.get(name, 0) + 1
    return [Record(Name=name, Services=str(counts[name])) for name in sorted(counts, key=natural)]


def write_headers(session: Session, auth: str) -> dict[str, str]:
    """Return the headers of a request that writes a service."""
    return api.write_headers(session.allow_empty_volumes, auth)


def print_warnings(answer: Json | None) -> None:
    """Print the warnings of the answer to a write."""
    for warning in (answer or {}).get("Warnings") or ():
        eprint(f"warning: {warning}")


def unchanged_plan(sentences: list[str], services: list[PlannedJson]) -> list[str]:
    """Return the sentences of a plan that writes nothing, under a first one that agrees with them."""
    return [run.idle_heading(services), *(each for each in sentences if each != run.idle_heading([]))]


def sealed(key: bytes, nonce: bytes, message: bytes) -> bytes:
    """Encrypt a message, and return its authentication tag followed by the ciphertext."""
    return SecretBox(key).encrypt(message, nonce).ciphertext


class ProjectRecord:
    """In 0.2.0, `shoal deploy` checked and wrote a stack's project config through this class."""

    def __init__(self, engine: Engine, namespace: Namespace, origin: Origin) -> None:
        self._engine, self._stack = engine, namespace.name
        self._checkout = Checkout(marks=origin.marks, origin=origin.name, former_marks=origin.former_marks)

    def check(self, wanted: Mapping[str, str], services: Sequence[ServiceJson]) -> None:
        """Raise Conflict if these services are another project's. `wanted` has the images by service."""
        stored = project_config.holding(self._engine, self._stack)
        stack = dataclasses.replace(stored, running=project_config.images(self._stack, services))
        ownership.check(judge(replace(self._checkout, services=dict(wanted)), Purpose.DEPLOY, stack, {}))

    def write(self, *, anew: bool) -> None:
        """Add this project's marks; with `anew` they replace another project's."""
        project_config.claim(self._engine, self._stack, replace(self._checkout, take_over=anew))
