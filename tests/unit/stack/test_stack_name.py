"""A project's name is found in files that could not be deployed, and is never guessed."""

from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from shoal.compose.project.stack_name import stack_name


def name_of(tmp_path: Path, compose: str, env: str) -> str:
    (folder := tmp_path / "My Folder" / "src").mkdir(parents=True)
    (folder.parent / "compose.yaml").write_text(compose)
    (folder.parent / ".env").write_text(env)
    return stack_name(folder, {})


@pytest.mark.parametrize(
    ("compose", "env", "name"),
    [
        ("services: {web: {image: '${UNSET:?}'}}", "", "myfolder"),
        ("", "", "myfolder"),
        ("services: [\n<<<<<<< HEAD\n  name: volume", "", "myfolder"),
        ("\ufeffname: 'Shop' # ours\r\nservices: [\r\n", "", "shop"),
        ("name: shop-${STAGE}", "KEY=${UNSET:?}\nno variable\nSTAGE=test", "shop-test"),
        ("name: shop-${STAGE:-live}", "", "shop-live"),
        ("name: [", "COMPOSE_PROJECT_NAME=blog\nKEY='", "blog"),
    ],
)
def test_only_the_name_must_be_right(tmp_path: Path, compose: str, env: str, name: str) -> None:
    assert name_of(tmp_path, compose, env) == name


@pytest.mark.parametrize(
    ("compose", "env"),
    [
        ("name: shop${STAGE}", ""),
        ("name\u00a0: shop", ""),
        ("name\u00a0: shop\nservices: [", ""),
        ("name: shop", "COMPOSE_PROJECT_NAME=${UNSET:?}"),
        ("<<<<<<< HEAD\nname: shop\n=======\nname: blog\n>>>>>>> other\n", ""),
    ],
)
def test_a_name_that_may_be_another_stacks_is_refused(tmp_path: Path, compose: str, env: str) -> None:
    with pytest.raises(InvalidArgument):
        name_of(tmp_path, compose, env)
