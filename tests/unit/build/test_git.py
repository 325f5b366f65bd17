"""Git repositories on loopback as contexts, on a node and in the client, and as sources of ADD."""

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from cluster.values import git_url
from shoal.compose.builds import Build
from shoal.compose.git_contexts import checked_out
from shoal.compose.syntax.node import ComposeError
from shoal.deploy.context import Listing, ignored_in
from tests.support.repositories import repository, run
from worker.build import tree
from worker.build.sources import git, remote
from worker.runtime.rootfs import opened


@pytest.fixture(scope="module")
def repositories(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("repositories")
    commit = repository(root / "lib")
    repository(root / "app", "../lib", commit)
    repository(root / "path", str(root / "lib"), commit)
    repository(root / "file", f"file://{root}/lib", commit)
    return root


@pytest.fixture
async def server(repositories: Path) -> AsyncIterator[str]:
    """Serve the repositories, and yield their URL."""

    class Daemon(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            connection = transport.get_extra_info("socket").fileno()
            os.set_blocking(connection, True)
            words = ["git", "daemon", "--inetd", "--export-all", f"--base-path={repositories}"]
            daemons.append(subprocess.Popen(words, stdin=connection, stdout=connection))
            transport.close()

    daemons: list[subprocess.Popen[bytes]] = []
    async with await asyncio.get_running_loop().create_server(Daemon, "127.0.0.1", 0) as listening:
        yield f"git://127.0.0.1:{listening.sockets[0].getsockname()[1]}"
    for daemon in daemons:
        daemon.wait()


async def test_a_context_has_its_submodules(server: str, tmp_path: Path) -> None:
    files = await remote.fetch(f"{server}/app?ref=v1", tmp_path)
    assert (files / "lib/sub/file").read_text() == "lib"
    assert not (files / ".git").exists()


@pytest.mark.parametrize("name", ["path", "file"])
async def test_no_submodule_comes_from_a_path_of_the_node(server: str, tmp_path: Path, name: str) -> None:
    with pytest.raises(git.NotFetched, match="transport 'file' not allowed"):
        await remote.fetch(f"{server}/{name}", tmp_path)


@pytest.mark.parametrize("folder", ["../..", "out"])
async def test_no_subdirectory_is_outside_the_repository(server: str, tmp_path: Path, folder: str) -> None:
    files = await remote.fetch(f"{server}/lib#v1:{folder}", tmp_path)
    assert sorted(os.listdir(files)) == ["out", "sub"]


async def test_a_kept_git_directory_has_the_tag_and_is_the_same_each_time(
    server: str, tmp_path: Path
) -> None:
    digests = set()
    for place in (tmp_path / "1", tmp_path / "2"):
        place.mkdir()
        files = await remote.fetch(f"{server}/lib#v1", place, {git_url.KEEP_GIT_DIR: "1"})
        with opened(files) as root:
            digests.add(tree.digest(root, [""]))
        assert run(files, "describe", "--dirty") == "v1"
    assert len(digests) == 1


def test_a_query_says_what_a_fragment_or_a_flag_says() -> None:
    found = git_url.parse("https://h/r.git?branch=b&subdir=s/&commit=AB&keep-git-dir&submodules=false")
    assert found == git_url.Checkout("https://h/r.git", "refs/heads/b", "s", "ab", True, False)


@pytest.mark.parametrize(
    ("end", "why"),
    [
        ("?ref=a#b", "ref conflicts"),
        ("?tag=a&branch=a", "ref conflicts"),
        ("?depth=1", 'unexpected query "depth"'),
        ("?ref=", "takes one value"),
        ("?submodules=some", "invalid submodules value"),
        ("?ref=-x", "names no repository"),
    ],
)
def test_an_unclear_url_is_refused(end: str, why: str) -> None:
    with pytest.raises(InvalidArgument, match=why):
        git_url.parse(f"https://h/r.git{end}")


def fetched(url: str, dockerfile: str = "Dockerfile") -> dict[str, int]:
    """Return the modes of all that the client would send of a context."""
    with checked_out(Build(Path("/"), dockerfile, repository=url), print) as build:
        listing = Listing(build.context, ignored_in(build.context), ["."])
        modes = {each.path: each.mode & 0o777 for each in listing.entries if each.kind == "file"}
    assert not build.context.exists()
    return modes


async def test_the_client_sends_a_commit_s_files_whatever_its_umask_and_repository(
    server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GIT_DIR", str(tmp_path / "own"))  # as in a hook
    before = os.umask(0o077)
    try:
        assert await asyncio.to_thread(fetched, f"{server}/app#v1:lib/sub") == {"file": 0o644}
    finally:
        os.umask(before)
    assert not (tmp_path / "own").exists()
    assert set(await asyncio.to_thread(fetched, f"{server}/lib")) == {"sub/file"}


async def test_the_client_fetches_additional_contexts(server: str, tmp_path: Path) -> None:
    def read() -> str:
        build = Build(tmp_path, additional_contexts={"lib": f"{server}/lib#v1:sub", "base": "service:b"})
        with checked_out(build, print) as local:
            assert (local.context, local.additional_contexts["base"]) == (tmp_path, "service:b")
            return Path(local.additional_contexts["lib"], "file").read_text()

    assert await asyncio.to_thread(read) == "lib"


@pytest.mark.parametrize(
    ("end", "dockerfile", "message"),
    [
        ("lib#v1:../..", "Dockerfile", "leads out of the repository"),
        ("lib#v1:out", "Dockerfile", "leads out of the repository"),
        ("lib", "out/Dockerfile", "leads out of the repository"),
        ("lib#v1:none", "Dockerfile", "has no folder none"),
        ("lib#v2", "Dockerfile", "git fetch failed: .*v2"),
        ("lib?checksum=xyz", "Dockerfile", "the URL's checksum is xyz"),
        ("lib#--upload-pack=x", "Dockerfile", "names no repository"),
        ("path", "Dockerfile", "transport 'file' not allowed"),
    ],
)
async def test_the_client_takes_nothing_but_the_repository(
    server: str, end: str, dockerfile: str, message: str
) -> None:
    with pytest.raises(ComposeError, match=f"(?s)compose.yaml:1: .*{message}"):
        await asyncio.to_thread(fetched, f"{server}/{end}", dockerfile)
