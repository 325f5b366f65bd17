"""The settings of credential helpers."""

import os
import signal
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument, ShoalError
from cluster.seams import SystemClock
from cluster.values.reference import Reference
from shoal.daemon.settings.loading import load
from worker.images.distribution.auth import RegistryAuth
from worker.images.distribution.credential_helpers import CredentialHelpers, parse_grants, parse_helpers


def test_flags_name_programs() -> None:
    config = load({"credential-helpers": ["index.docker.io=pass", "R.test:5000=/opt/login"]}, None)
    programs = {"docker.io": "docker-credential-pass", "r.test:5000": "/opt/login"}
    assert parse_helpers(config.credential_helpers) == programs


@pytest.mark.parametrize(
    "pair", ["r.test", "r.test=../x", "r.test/app=pass", "https://r.test=pass", "app=pass"]
)
def test_an_invalid_helper(pair: str) -> None:
    with pytest.raises(ShoalError, match="credential-helper"):
        load({"credential-helpers": [pair]}, None)


@pytest.mark.parametrize("text", ["", "shop/app", "r.test/*", "r.test/app:1", "r.test/a,"])
def test_an_invalid_grant(text: str) -> None:
    with pytest.raises(InvalidArgument):
        parse_grants({"shop": text})


async def test_a_helper_may_leave_a_child(tmp_path: Path) -> None:
    program, child = tmp_path / "helper", tmp_path / "child"
    answer = """printf '{"Username":"%s","Secret":"s"}' "$(cat)" """
    program.write_text(f"#!/bin/sh\nsleep 100 &\necho $! > {child}\n{answer}\n")
    program.chmod(0o755)
    helpers = CredentialHelpers(SystemClock())
    helpers.configure({"r.test": str(program)}, {})

    async def given(auth: RegistryAuth | None) -> RegistryAuth | None:
        return auth

    login = await helpers.attempt(Reference.parse_name("r.test/app"), None, given)
    os.kill(int(child.read_text()), signal.SIGKILL)
    assert login == RegistryAuth("r.test", "s")
