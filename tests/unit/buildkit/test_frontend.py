"""From a client's options and files to an order."""

import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, cast

import pytest

from cluster.errors import InvalidArgument, NotFound, NotImplementedHere
from tests.fakes.clock import ManualClock
from worker.build.options import BuildOptions
from worker.build.sources.context_cache import CachedContext, ContextCache
from worker.buildkit.frontend import Frontend
from worker.buildkit.progress import Progress


class Client:
    """A client that has its folders on this machine."""

    shared_key = "k"

    def __init__(self, **folders: Path) -> None:
        self._folders = folders
        self.asked: list[tuple[str, list[str]]] = []
        self.left_out: list[str] = []

    async def files(
        self,
        name: str,
        folder: Path,
        before: CachedContext | None,
        *,
        follow: Sequence[str] = (),
        leave_out: Sequence[str] = (),
    ) -> CachedContext:
        """Copy those that are wanted, and the ignored ones too, as a faulty client might."""
        self.asked.append((name, list(follow)))
        self.left_out = list(leave_out)
        for path in self._folders[name].iterdir():
            if not follow or path.name in follow:
                shutil.copy2(path, folder / path.name)
        return CachedContext(folder)


@pytest.fixture
def files(tmp_path: Path) -> Path:
    """The client's folder."""
    folder = tmp_path / "client"
    folder.mkdir()
    (folder / "Dockerfile").write_text("FROM scratch\nCOPY a b /\nFROM scratch AS none\n")
    for name in ("a", "b", "c"):
        (folder / name).touch()
    return folder


async def order(files: Path, tmp_path: Path, **options: str) -> tuple[BuildOptions, Client]:
    place = tmp_path / "place"
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    client = Client(context=files, dockerfile=files, other=files)
    sent = ContextCache(tmp_path / "sent")
    sent.open()
    wanted = {key.replace("__", ":").replace("_", "-"): value for key, value in options.items()}
    frontend = Frontend(wanted, cast("Any", client), sent, Progress(ManualClock()), place, lambda _: None)
    return await frontend.order(), client


async def fetched(context: object, *paths: str) -> list[str]:
    assert callable(context)
    return sorted(path.name for path in (await context(paths)).path.iterdir())


async def test_only_what_the_builder_needs_is_asked_for(files: Path, tmp_path: Path) -> None:
    found, client = await order(files, tmp_path)
    assert [name for name, _ in client.asked].count("context") == 1  # .dockerignore alone
    assert await fetched(found.context, "a", "b") == ["a", "b"]
    for path in ("", "!a", " a", "a/**/b", "a\\*"):  # a client would read these in another way
        await fetched(found.context, "b", path)
        assert client.asked[-1] == ("context", [])


async def test_ignored_files_that_arrive_are_deleted(files: Path, tmp_path: Path) -> None:
    (files / ".dockerignore").write_text("/a\n*ocker*\n")
    (files / "Dockerfile.dockerignore").write_text("/b\n*ocker*\n")
    found, _ = await order(files, tmp_path, context__more="local:other")
    assert await fetched(found.context, "") == ["a", "c"]
    assert await fetched(found.named["more"], "") == ["b", "c"]


async def test_the_cache_is_turned_off_for_the_named_stages_only(files: Path, tmp_path: Path) -> None:
    found, _ = await order(files, tmp_path, no_cache="One,two")
    assert [found.caches(name) for name in ("one", "two", "three", "")] == [False, False, True, True]


@pytest.mark.parametrize(
    ("first", "options", "why"),
    [
        ("# syntax=example/earthfile:1", {}, "frontend 'earthfile' is not supported"),
        ("#!/bin/x\n# check=skip=all\n#Syntax = a/b", {}, "frontend 'b'"),
        ("", {"source": "a/b@sha256:0"}, "frontend 'b'"),
        ("", {"context__x": "oci-layout://a@sha256:0"}, "docker load"),
        ("", {"context__x": "ftp://a"}, "build context 'ftp' is not supported"),
        ("", {"context__x": "input:none"}, "invalid input none"),
    ],
)
async def test_refusals(files: Path, tmp_path: Path, first: str, options: dict[str, str], why: str) -> None:
    (files / "Dockerfile").write_text("# syntax=mirror:5000/docker/dockerfile:1.7-labs\nFROM scratch")
    await order(files, tmp_path)
    (files / "Dockerfile").write_text(f"{first}\nFROM scratch")
    with pytest.raises(InvalidArgument, match=why):
        await order(files, tmp_path, **options)


@pytest.mark.parametrize("name", [".dockerignore", "Dockerfile.dockerignore"])
async def test_the_client_gets_clean_patterns(files: Path, tmp_path: Path, name: str) -> None:
    """The client takes patterns as they are: one that begins with a slash matches nothing there."""
    lines = {
        "/.env": ".env",
        "/.git/": ".git",
        " /config//master.key ": "config/master.key",
        "/**/y": "**/y",
        "!/src": "!src",
        "!./lib/": "!lib",
        "! bin": "!bin",
    }
    (files / "Dockerfile").write_text("FROM scratch\nCOPY . /\n")
    (files / name).write_text("\r\n".join(["# secrets", "", "/", *lines]))
    found, client = await order(files, tmp_path)
    await fetched(found.context, "")
    assert client.left_out == list(lines.values())


async def test_options(files: Path, tmp_path: Path) -> None:
    found, _ = await order(
        files,
        tmp_path,
        build_arg__A="1",
        label__l="2",
        no_cache="",
        image_resolve_mode="pull",
        force_network_mode="none",
        add_hosts="a=192.0.2.1,b=::1",
        shm_size="1024",
        ulimit="nofile=1:2,nproc=3",
        context__base="docker-image://busybox",
        context__more="local:other",
    )
    assert (found.arguments, found.labels, found.cached, found.pull) == ({"A": "1"}, {"l": "2"}, False, True)
    host = found.host
    assert (host.network_mode, host.extra_hosts, host.shm_size) == ("none", ["a:192.0.2.1", "b:::1"], 1024)
    assert [(each.name, each.soft, each.hard) for each in host.ulimits or ()] == [
        ("nofile", 1, 2),
        ("nproc", 3, 3),
    ]
    assert found.named["base"] == "busybox"
    assert list(found.named) == ["base", "more"]


async def test_how_a_dockerfile_is_found(files: Path, tmp_path: Path) -> None:
    (files / "Dockerfile").rename(files / "dockerfile")
    (files / "dockerfile").write_bytes("FROM scratch\r\n".encode("utf-16"))
    assert (await order(files, tmp_path))[0].dockerfile.split() == ["FROM", "scratch"]
    with pytest.raises(NotFound, match="failed to read dockerfile: open other: no such file"):
        await order(files, tmp_path, filename="other")


async def test_what_is_not_offered_is_said(files: Path, tmp_path: Path) -> None:
    with pytest.raises(NotImplementedHere, match="one platform at a time"):
        await order(files, tmp_path, platform="linux/amd64,linux/arm64")
    with pytest.raises(InvalidArgument, match="network mode 'mine'"):
        await order(files, tmp_path, force_network_mode="mine")
