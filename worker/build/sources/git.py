"""Checks out one commit of a Git repository, with its submodules, and never prompts."""

import asyncio
import os
import re
import shutil
from pathlib import Path

from cluster.errors import InvalidArgument, ShoalError
from cluster.system import oom_scores
from cluster.system.programs import require
from cluster.values.git_url import PROTOCOLS, Checkout, without_login
from cluster.values.redaction import redacted
from worker.build.workspace import in_thread, inside

_ENVIRONMENT = {
    "GIT_TERMINAL_PROMPT": "0",
    "GIT_ALLOW_PROTOCOL": PROTOCOLS,
    "GIT_CONFIG_NOSYSTEM": "1",
}
"""Git asks no questions, and takes no repository or submodule from a path of this machine (git(1))."""
_FETCHED = re.compile(r"(\w+)\t\t(tag|branch) '(\S+)' of ")


class NotFetched(ShoalError):
    """A download or a Git command failed."""


async def check_out(wanted: Checkout, folder: Path) -> Path:
    """Check out a commit below an empty directory; return the files. Raises InvalidArgument, NotFetched."""
    if (git := shutil.which("git")) is None:
        raise InvalidArgument("a Git repository needs git, and this node has none: install it")
    await in_thread(require, "git", git)
    place = folder / "repository"
    place.mkdir()
    address, login = without_login(wanted.address)
    await _git(place, "init", "--quiet")
    await _git(place, "remote", "add", "--", "origin", address)
    fetch = ("fetch", "--quiet", "--depth=1", "--no-tags", "--", "origin", wanted.reference or "HEAD")
    await _git(place, *fetch, config=login)
    await _git(place, "checkout", "--quiet", "--force", "FETCH_HEAD")
    if wanted.checksum:
        commits = (await _git(place, "rev-parse", "HEAD", "FETCH_HEAD")).split()  # the latter may be a tag
        if not any(each.startswith(wanted.checksum) for each in commits):
            raise InvalidArgument(f"expected checksum to match {wanted.checksum}, got {commits[0]}")
    if wanted.submodules and (place / ".gitmodules").is_file():
        await _git(
            place, "submodule", "update", "--quiet", "--init", "--recursive", "--depth=1", config=login
        )
    if wanted.keep_git:
        await _tidy(place)
    else:
        await in_thread(shutil.rmtree, place / ".git")
    files = await in_thread(inside, place, wanted.subdirectory)
    if not files.is_dir():
        raise InvalidArgument(f"{wanted.subdirectory} is not a directory of the repository")
    return files


async def _tidy(place: Path) -> None:
    """Keep the fetched tag or branch in `.git`, and drop the times that would defeat the build cache."""
    fetched = place / ".git/FETCH_HEAD"
    if match := _FETCHED.match(fetched.read_text(errors="replace")):
        await _git(
            place, "update-ref", f"refs/{'tags' if match[2] == 'tag' else 'heads'}/{match[3]}", match[1]
        )
    fetched.unlink()
    (place / ".git/index").unlink(missing_ok=True)
    await _git(place, "read-tree", "HEAD")


async def _git(place: Path, *arguments: str, config: list[str] | None = None) -> str:
    settings = ("core.logAllRefUpdates=false", *(config or ()))
    process = await asyncio.create_subprocess_exec(
        "git",
        *(word for setting in settings for word in ("-c", setting)),
        *arguments,
        cwd=place,
        env={**os.environ, **_ENVIRONMENT, "HOME": str(place.parent)},
        umask=0o022,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    oom_scores.expose(process.pid, oom_scores.BUILD)
    try:
        output, errors = await process.communicate()
    except asyncio.CancelledError:
        process.kill()
        await process.wait()
        raise
    if process.returncode:
        raise NotFetched(f"git {arguments[0]} failed: {redacted(errors.decode(errors='replace').strip())}")
    return output.decode(errors="replace")
