"""Make folders of a build's Git contexts, with the user's own git: it has the user's keys and logins."""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from cluster.errors import InvalidArgument
from cluster.values.booleans import yes_or_no
from cluster.values.git_url import KEEP_GIT_DIR, PROTOCOLS, Checkout, is_git, parse, without_login
from cluster.values.redaction import redacted
from shoal.compose.builds import Build
from shoal.compose.syntax.node import placed

_SETTINGS = (f"core.hooksPath={os.devnull}", "core.autocrlf=false", "core.fsmonitor=")
"""No program of the repository runs, and each machine gets the same bytes."""


@contextmanager
def checked_out(build: Build, tell: Callable[[str], None]) -> Iterator[Build]:
    """Yield the build with temporary folders in place of its Git URLs. Raises ComposeError."""
    keep_git = bool(yes_or_no(build.args.get(KEEP_GIT_DIR, "")))
    with ExitStack() as folders:

        def folder_of(url: str, dockerfile: str = "") -> Path:
            tell(f"fetching {redacted(url)}")
            wanted = parse(url, keep_git=keep_git)
            clone = Path(folders.enter_context(TemporaryDirectory(prefix="shoal-git-")), "repository")
            _check_out(wanted, clone)
            if not (folder := _inside(clone, wanted.subdirectory)).is_dir():
                raise InvalidArgument(f"the repository has no folder {wanted.subdirectory}")
            read = [".dockerignore"]  # unlike the context's files, these are read through links
            if dockerfile and not os.path.isabs(dockerfile):
                read += [dockerfile, dockerfile.lower(), f"{dockerfile}.dockerignore"]
            for name in read:
                _inside(clone, os.path.join(wanted.subdirectory, name))
            return folder

        with placed(build.place):
            context = folder_of(build.repository, build.dockerfile) if build.repository else build.context
            others = {
                name: str(folder_of(source)) if is_git(source) else source
                for name, source in build.additional_contexts.items()
            }
        yield replace(build, context=context, additional_contexts=others, repository="")


def _inside(clone: Path, name: str) -> Path:
    """Return a path of the repository. Raises InvalidArgument if it leads to the user's own files."""
    if not (path := Path(os.path.realpath(clone / name))).is_relative_to(clone.resolve()):
        raise InvalidArgument(f"{name} leads out of the repository")
    return path


def _check_out(wanted: Checkout, clone: Path) -> None:
    clone.mkdir()
    environment = {**os.environ, "GIT_ALLOW_PROTOCOL": PROTOCOLS}
    for name in _git(clone, environment, (), "rev-parse", "--local-env-vars").split():
        if not name.startswith("GIT_CONFIG_"):  # in a hook, GIT_DIR and the like name the user's repository
            environment.pop(name, None)
    address, login = without_login(wanted.address)

    def git(*arguments: str) -> str:
        return _git(clone, environment, (*_SETTINGS, *login), *arguments)

    git("init", "--quiet")
    git("remote", "add", "--", "origin", address)
    git("fetch", "--quiet", "--depth=1", "--no-tags", "--", "origin", wanted.reference or "HEAD")
    git("checkout", "--quiet", "--force", "FETCH_HEAD")
    commits = git("rev-parse", "HEAD", "FETCH_HEAD").split()  # the latter may be a tag
    if not any(each.startswith(wanted.checksum) for each in commits):
        raise InvalidArgument(f"the commit is {commits[0]}, but the URL's checksum is {wanted.checksum}")
    if wanted.submodules and (clone / ".gitmodules").is_file():
        git("submodule", "update", "--quiet", "--init", "--recursive", "--depth=1")
    if not wanted.keep_git:
        (clone / ".git").rename(clone.with_name("git"))


def _git(clone: Path, environment: dict[str, str], settings: Sequence[str], *arguments: str) -> str:
    if (git := shutil.which("git")) is None:
        raise InvalidArgument("a Git repository as the context needs git on this machine: install it")
    done = subprocess.run(
        [git, *(word for setting in settings for word in ("-c", setting)), *arguments],
        cwd=clone,
        env=environment,
        umask=-1 if os.name == "nt" else 0o022,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=False,
    )
    if done.returncode:
        error = redacted(done.stderr.decode(errors="replace").strip())
        raise InvalidArgument(f"git {arguments[0]} failed: {error}")
    return done.stdout.decode(errors="replace")
