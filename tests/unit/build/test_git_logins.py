"""A build that takes Git's login gets a warning, whose advice ends it."""

from pathlib import Path

import pytest

from shoal.deploy.building import taken_secrets
from shoal.deploy.context import Listing, ignored_in


@pytest.mark.parametrize(
    ("path", "line", "warns"),
    [
        (".git/config", "url = https://gitlab-ci-token:hush@git.example/shop.git", True),
        (".git/modules/lib/config", "extraheader = AUTHORIZATION: basic hush", True),
        (".git/config", "url = ssh://git@git.example/shop.git", False),
        (".git/config", "url = https://git.example/shop.git\nemail = ann@example.org", False),
    ],
)
def test_a_login_in_gits_configuration(tmp_path: Path, path: str, line: str, warns: bool) -> None:
    def warnings() -> list[str]:
        return list(taken_secrets("web", Listing(tmp_path, ignored_in(tmp_path), [""]), ()))

    (tmp_path / path).parent.mkdir(parents=True)
    (tmp_path / path).write_text(line)
    assert len(warnings()) == warns
    for warning in warnings():
        assert "hush" not in warning
        (tmp_path / ".dockerignore").write_text(warning.split("`")[1])
    assert not warnings()
