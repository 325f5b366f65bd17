"""`shoal` is typed against the real API and controllers."""

import asyncio
import json
import shlex
import subprocess
from typing import NamedTuple

import pytest

from shoal.cli.main import main
from tests.support.advice import advised_command
from tests.unit.deployments.live import Json, Live


class Ended(NamedTuple):
    code: int
    out: str
    err: str


class Shell:
    """This runs commands in the folder of the project shop."""

    def __init__(self, live: Live, patch: pytest.MonkeyPatch, output: pytest.CaptureFixture[str]) -> None:
        self.live, self._patch, self._output = live, patch, output

    async def __call__(self, line: str, **variables: str) -> Ended:
        return await self._run(["--host", self.host, *line.split()], variables)

    @property
    def host(self) -> str:
        return f"tcp://127.0.0.1:{self.live.api.client.port}"

    async def follow(self, refused: Ended, words: str = "", **variables: str) -> Ended:
        """Type the first advised command that has these words, or else the last one. It must succeed."""
        program, *arguments = shlex.split(advised_command(refused.err or refused.out, words))
        assert program == "shoal"
        ended = await self._run(arguments, {"SHOAL_HOST": self.host, **variables})
        assert ended.code == 0, ended.err
        return ended

    async def _run(self, arguments: list[str], variables: dict[str, str]) -> Ended:
        def run() -> int:
            with pytest.raises(SystemExit) as ended:
                main(arguments)
            return int(ended.value.code or 0)

        with self._patch.context() as patch:
            for name, value in {"KEY": "one", **variables}.items():
                patch.setenv(name, value)
            async with self.live.ticking():
                return Ended(await asyncio.to_thread(run), *self._output.readouterr())

    async def deploy(self, arguments: str = "", code: int = 0, **variables: str) -> Json:
        ended = await self(f"deploy -p shop --yes --json --resolve-image never {arguments}", **variables)
        assert ended.code == code, ended.err
        return {**json.loads(ended.out), "Told": ended.err}


def sh(script):
    commit = (
        'commit() { git add -A; git -c user.name=a -c user.email=a@b.test commit -q --allow-empty -m "$1"; }'
    )
    subprocess.run(["sh", "-ec", f"{commit}\n{script}"], check=True, capture_output=True)
