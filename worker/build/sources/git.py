"""Checks out one commit of a Git repository, with its submodules, and never prompts.

URLs: Docker's manual, "Build context", "URL fragments" and "URL queries".
"""

import asyncio
import os
import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qsl

from cluster.errors import InvalidArgument, ShoalError
from cluster.system.programs import require
from worker.build.sources.redaction import redacted
from worker.build.workspace import in_thread, inside

KEEP_GIT_DIR = "BUILDKIT_CONTEXT_KEEP_GIT_DIR"
"""This build argument keeps `.git` in a context."""
_ENVIRONMENT = {
    "GIT_TERMINAL_PROMPT": "0",
    "GIT_ALLOW_PROTOCOL": "http:https:git:ssh",
    "GIT_CONFIG_NOSYSTEM": "1",
}
"""Git asks no questions, and takes no repository or submodule from a path of this machine (git(1))."""
_QUERY = ("ref", "branch", "tag", "subdir", "checksum", "commit", "keep-git-dir", "submodules")
_SWITCH = {"": True, "true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
_LOGIN = re.compile(r"(https?://)[^/]*@([^/]*/)")
_FETCHED = re.compile(r"(\w+)\t\t(tag|branch) '(\S+)' of ")


class NotFetched(ShoalError):
    """A download or a Git command failed."""


@dataclass(frozen=True)
class Checkout:
    """A Checkout names a commit of a repository, and what to take of it."""

    address: str
    reference: str = ""
    subdirectory: str = ""
    checksum: str = ""
    keep_git: bool = False
    submodules: bool = True


def parse(url: str, *, checksum: str = "", keep_git: bool = False) -> Checkout:
    """Parse `URL?QUERY#REF:FOLDER`, together with the flags of ADD. Raises InvalidArgument."""
    rest, _, fragment = url.partition("#")
    address, _, text = rest.partition("?")
    reference, _, subdirectory = fragment.partition(":")
    query: dict[str, str] = {}
    for key, value in parse_qsl(text, keep_blank_values=True):
        if key not in _QUERY:
            raise InvalidArgument(f'unexpected query "{key}" in a Git URL: write {", ".join(_QUERY)}')
        if key in query or not (value or key in ("keep-git-dir", "submodules")):
            raise InvalidArgument(f'query "{key}" of a Git URL takes one value')
        query[key] = value
    named = [
        f"{prefix}{query[key].removeprefix(prefix)}"
        for key, prefix in (("ref", ""), ("branch", "refs/heads/"), ("tag", "refs/tags/"))
        if key in query
    ]
    checkout = Checkout(
        f"https://{address}" if address.startswith("github.com/") else address,
        _agreed("ref", reference, *named),
        _agreed("subdir", subdirectory, query.get("subdir", "")).strip("/"),
        _agreed("checksum", checksum, query.get("checksum", ""), query.get("commit", "")).lower(),
        _switch(query, "keep-git-dir", default=False) or keep_git,
        _switch(query, "submodules", default=True),
    )
    if checkout.reference.startswith("-") or checkout.address.startswith("-"):
        raise InvalidArgument(f"{redacted(url)} names no repository")
    return checkout


def _agreed(what: str, *values: str) -> str:
    given = sorted(set(values) - {""})
    if len(given) > 1:
        raise InvalidArgument(f'{what} conflicts: "{given[0]}" vs "{given[1]}"')
    return given[0] if given else ""


def _switch(query: dict[str, str], key: str, *, default: bool) -> bool:
    if key not in query:
        return default
    if query[key].lower() not in _SWITCH:
        raise InvalidArgument(f'invalid {key} value: "{query[key]}"')
    return _SWITCH[query[key].lower()]


async def check_out(wanted: Checkout, folder: Path) -> Path:
    """Check out a commit below an empty directory; return the files. Raises InvalidArgument, NotFetched."""
    if (git := shutil.which("git")) is None:
        raise InvalidArgument("a Git repository needs git, and this node has none: install it")
    await in_thread(require, "git", git)
    place = folder / "repository"
    place.mkdir()
    address, login = wanted.address, []
    if match := _LOGIN.match(address):  # a password must get into no file below .git
        server = match[1] + match[2]
        address, login = server + address[match.end() :], [f"url.{match[0]}.insteadOf={server}"]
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
    try:
        output, errors = await process.communicate()
    except asyncio.CancelledError:
        process.kill()
        await process.wait()
        raise
    if process.returncode:
        raise NotFetched(f"git {arguments[0]} failed: {redacted(errors.decode(errors='replace').strip())}")
    return output.decode(errors="replace")
