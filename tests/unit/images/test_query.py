"""`docker images NAME`: which of an image's names a pattern means."""

from pathlib import Path

import pytest

from worker.images.errors import NoSuchImage
from worker.images.model import Image
from worker.images.oci.config import ImageConfig
from worker.images.query import select

DIGEST = "sha256:" + "a" * 64


def image(tags: tuple[str, ...], digests: tuple[str, ...] = ()) -> Image:
    return Image(
        id=DIGEST,
        repo_tags=tags,
        repo_digests=digests,
        config=ImageConfig(),
        size=1,
        diff_ids=(),
        layers=(Path("/layer"),),
        layer_names=("layer",),
        tagged_at=0,
    )


def find(name: str) -> Image:
    raise NoSuchImage(name)


@pytest.mark.parametrize(
    ("pattern", "meant"),
    [
        ("app", True),
        ("app:1", True),
        ("ap*", True),
        ("[^b]pp:?", True),
        ("docker.io/library/app", True),
        ("docker.io/*/*:1", True),
        ("app:2", False),
        ("library/app", False),
        ("[", False),
    ],
)
def test_a_short_name(pattern: str, meant: bool) -> None:
    assert bool(select([image(("app:1",))], {"reference": [pattern]}, find, 0)) is meant


@pytest.mark.parametrize(("pattern", "meant"), [("host/*", False), ("ho*", False), ("host/*/*", True)])
def test_no_wildcard_stands_for_a_slash(pattern: str, meant: bool) -> None:
    assert bool(select([image(("host/team/app:1",))], {"reference": [pattern]}, find, 0)) is meant


@pytest.mark.parametrize("pattern", ["team/app", "team/*", "team/app@sha256:*", f"team/app@{DIGEST}"])
def test_an_image_that_was_pulled_by_its_digest(pattern: str) -> None:
    known = f"team/app@{DIGEST}"
    (found,) = select([image(("other:1",), (known, f"other@{DIGEST}"))], {"reference": [pattern]}, find, 0)
    assert (found.repo_tags, found.repo_digests) == ((), (known,))
