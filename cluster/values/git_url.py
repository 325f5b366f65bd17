"""A Git URL names a commit of a repository, as a build's context or the source of ADD.

Docker's manual, "Build context", "URL fragments" and "URL queries".
"""

import re
from dataclasses import dataclass
from urllib.parse import parse_qsl

from cluster.errors import InvalidArgument
from cluster.values.redaction import redacted

KEEP_GIT_DIR = "BUILDKIT_CONTEXT_KEEP_GIT_DIR"
"""This build argument keeps `.git` in a context."""
PROTOCOLS = "http:https:git:ssh"
"""With this GIT_ALLOW_PROTOCOL, no repository or submodule is a local path or a command (git(1))."""
_GIT = re.compile(r"(?:git://|git@|ssh://)|https?://[^#?]+\.git(?:[#?]|\Z)|github\.com/")
_QUERY = ("ref", "branch", "tag", "subdir", "checksum", "commit", "keep-git-dir", "submodules")
_SWITCH = {"": True, "true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
_LOGIN = re.compile(r"(https?://)[^/]*@([^/]*/)")


@dataclass(frozen=True)
class Checkout:
    """A Checkout names a commit of a repository, and what to take of it."""

    address: str
    reference: str = ""
    subdirectory: str = ""
    checksum: str = ""
    keep_git: bool = False
    submodules: bool = True


def is_git(source: str) -> bool:
    """Return whether a URL names a Git repository."""
    return _GIT.match(source) is not None


def without_login(address: str) -> tuple[str, list[str]]:
    """Return an address without its login, and the settings of git that add it: so it gets into no file."""
    if match := _LOGIN.match(address):
        server = match[1] + match[2]
        return server + address[match.end() :], [f"url.{match[0]}.insteadOf={server}"]
    return address, []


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
