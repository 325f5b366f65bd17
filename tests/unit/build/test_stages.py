"""Stages: what each is made of, and what a target needs."""

import pytest

from cluster.errors import InvalidArgument
from worker.build.syntax import dockerfile, stages
from worker.build.syntax.stages import Source, Stages
from worker.images.oci.manifest import Platform

MACHINE = Platform("amd64", "linux")


def read(text: str, **given: str) -> Stages:
    defaults = stages.predefined(MACHINE, Platform("arm64", "linux", "v8"), "")
    return stages.read(dockerfile.read(text), given, defaults)


def test_arguments_before_the_first_stage() -> None:
    text = "ARG A=1 B=$A-x\nARG C\nFROM --platform=$TARGETPLATFORM img:${B} AS Web\nFROM ${C:-web}"
    found = read(text)
    assert [stage.base for stage in found.all] == [Source(image="img:1-x"), Source(0)]
    assert (found.all[0].name, found.all[0].platform) == ("web", "linux/arm64/v8")
    assert read(text, A="2", C="scratch").all[1].base == Source(image="scratch")
    assert read(text, A="2").all[0].base == Source(image="img:2-x")


def test_only_what_the_target_needs() -> None:
    found = read(
        "FROM a AS one\nFROM b AS unused\nFROM c AS two\nRUN --mount=type=bind,from=one,target=/x true\n"
        "FROM two\nCOPY --from=2 /x /x\nCOPY --from=busybox /y /y\nFROM d AS last"
    )
    assert [stage.title for stage in found.needed(found.target("3"))] == ["one", "two", "stage-3"]
    assert [stage.title for stage in found.needed(found.target(""))] == ["last"]
    assert found.target("ONE").number == 0
    assert found.source("busybox", 3) == Source(image="busybox")


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("RUN x\nFROM a", "line 1: no build stage in current context"),
        ("ARG A", "no stages to build"),
        ("FROM a b", "line 1: FROM requires either one or three arguments"),
        ("FROM a AS 1x", 'invalid name for build stage: "1x"'),
        ("FROM $NONE", "should not be blank"),
        ("FROM --platform=$NONE a", "empty platform value"),
    ],
)
def test_what_is_no_stage(text: str, why: str) -> None:
    with pytest.raises(InvalidArgument, match=why):
        read(text)


def test_sources_that_are_not_there_yet() -> None:
    found = read("FROM a\nCOPY --from=0 x y")
    with pytest.raises(InvalidArgument, match="invalid from flag value 0"):
        found.needed(found.target(""))
    with pytest.raises(InvalidArgument, match='target stage "x" could not be found'):
        found.target("x")
