"""What a deployment tells of base images, of copies, and of a signal."""

import json
import signal
from types import SimpleNamespace

import click
import pytest

from cluster.values.cluster_images import reference_of
from shoal.cli.session import ProjectChoice
from shoal.commands.engine.image import holders
from shoal.commands.stacks.deploy import deploy
from shoal.deploy.bases import base_changes

OLD, NEW = (reference_of("shop", "web", "sha256:" + digit * 64) for digit in "12")


def test_the_plan_names_a_base_that_changes() -> None:
    deployed = [{"Spec": {"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Image": OLD}}}}]
    listed = [
        {"Reference": OLD, "Bases": {"a": "sha256:aa", "b": "sha256:bb"}},
        {"Reference": NEW, "Bases": {"a": "sha256:cc", "b": "sha256:bb", "c": "sha256:dd"}},
    ]
    assert list(base_changes(deployed, {"shop_web": NEW, "shop_new": NEW}, lambda: listed)) == [
        "service shop_web: base image a changes from aa to cc"
    ]
    assert not list(base_changes(deployed, {"shop_web": OLD}, lambda: pytest.fail("asked in vain")))


def test_an_image_without_holders_shows_its_copy() -> None:
    assert holders({"Holders": [], "Nodes": ["host3"]}) == "none (a copy is on host3)"
    assert holders({"Holders": [], "Nodes": []}) == "none"


def test_sigterm_ends_a_deployment_as_ctrl_c_does(capsys: pytest.CaptureFixture[str]) -> None:
    def get(path: str) -> None:
        assert signal.getsignal(signal.SIGTERM) != signal.SIG_DFL
        signal.raise_signal(signal.SIGTERM)

    session = SimpleNamespace(
        engine=SimpleNamespace(get=get), allow_empty_volumes=False, project=ProjectChoice()
    )
    chosen = dict.fromkeys(("yes", "dry_run", "prune", "take_over", "allow_commands"), False)
    command = deploy.callback.__wrapped__  # type: ignore[union-attr]
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        with click.Context(deploy):
            assert command(session, as_json=True, resolve="never", timeout=1, **chosen) == 130
    finally:
        signal.signal(signal.SIGTERM, before)
    result = json.loads(capsys.readouterr().out)
    assert result["Status"] == "interrupted"
    assert "nothing was deployed, and no build is left running" in result["Error"]
