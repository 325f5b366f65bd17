"""Ask git which files differ from a commit."""

import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

_UPSTREAMS = ("@{upstream}", "origin/HEAD", "origin/main")
"""A new branch has no upstream of its own, so the remote's main branch stands in."""


def _git(*words: str) -> "subprocess.CompletedProcess[bytes]":
    # Root must not rewrite the index of the user's clone, as `git status` does to refresh it.
    options = ("-c", f"safe.directory={Path.cwd()}", "--no-optional-locks")
    return subprocess.run(["git", *options, *words], capture_output=True, check=False)


def _output(*words: str) -> str:
    done = _git(*words)
    if done.returncode:
        sys.exit(f"git can't list the changes: {done.stderr.decode(errors='replace').strip()}")
    return os.fsdecode(done.stdout)


class Base(NamedTuple):
    """What the clone is compared with."""

    name: str
    """The branch or other revision, as the user knows it."""
    commit: str
    """The last commit that HEAD shares with that revision."""


def find_base(since: str) -> Base:
    """Return the base that `since` names, or by default that of the upstream branch."""
    _output("rev-parse", "HEAD")
    for name in (since,) if since else _UPSTREAMS:
        if commit := _git("merge-base", "--end-of-options", "HEAD", name).stdout.strip():
            return Base(since or _output("rev-parse", "--abbrev-ref", name).strip(), commit.decode())
    problem = (
        f"{since} is no commit that shares history with HEAD" if since else "This branch has no upstream"
    )
    if _output("rev-parse", "--is-shallow-repository").strip() == "true":
        sys.exit(
            f"{problem}, and this clone is shallow. Fetch the other branches and their history with: "
            "git remote set-branches origin '*' && git fetch --unshallow"
        )
    sys.exit(f"{problem}. Name a commit, as in SINCE=HEAD~1")


def changed_files(commit: str) -> list[str]:
    """Return the files that changed since a commit, committed or not. A renamed file has both its names."""
    committed = _output("diff", "--name-only", "--no-renames", "-z", commit, "HEAD", "--").split("\0")
    status = _output("status", "--porcelain", "--no-renames", "--untracked-files=all", "-z").split("\0")
    return sorted({*committed, *(line[len("XY ") :] for line in status)} - {""})
