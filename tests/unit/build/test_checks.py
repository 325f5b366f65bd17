"""What `docker build --check` finds. The lines and rules are those that dockerd named for the same file."""

import pytest

from cluster.errors import InvalidArgument
from worker.build.check_use import CheckContext
from worker.build.checks import RULES, Finding, check
from worker.build.syntax.dockerfile import read
from worker.build.syntax.patterns import Ignored

ODD = """\
ARG TAG=latest
from busybox:$TAG as Base
MAINTAINER me
WORKDIR rel
ENV A 1
ARG API_TOKEN=x
run echo $NOPE
CMD echo hi
CMD ["echo", "ho"]
FROM --platform=$TARGETPLATFORM busybox AS base
FROM --platform=linux/amd64 busybox AS scratch
EXPOSE 80/TCP 127.0.0.1:80:80
FROM $UNKNOWN as x
RUN echo \\

 hi
"""


USES = """\
# check=experimental=all
ARG VERSION=1
ARG BASE
# base of it
FROM web:latest AS base
# WORDS are here
ARG WORD
ARG SET=1
ENV A=$WORD B=$SET C=$NOPE D=${VERSION} E=${X:-1} F=$PAHT$PATH
LABEL l=$SET m='$QUOTED' n="${IN_QUOTES}"
COPY kept left /
COPY ./left sub/file <<INLINE /to/
$HEREDOC it's
INLINE
EXPOSE $PORT
STOPSIGNAL SIG${SIG:-INT}
RUN echo $NOT
RUN --mount=type=cache,target=$CACHE true
ONBUILD ENV Z=$ONB
ARG LATE=$EARLY
FROM base
ENV G=$SET H=$B I=$HOSTNAME J=$BUILDKIT_SBOM_SCAN_STAGE L=$TARGETARCH
FROM $BASE
# one NOC
ARG M1 M2
ENV N=$M1 O=$UNKNOWN
"""


def found(text: str) -> list[Finding]:
    return check(text, read(text))


def used(text: str, **variables: str) -> list[Finding]:
    """With an image `web` that has these variables, and some files that are left out."""
    images = {"web:latest": variables}
    around = CheckContext({"BASE": "other"}, images.get, Ignored(["left", "sub"]))
    return check(text, read(text), around)


def test_each_rule_finds_its_line() -> None:
    assert {(each.line, each.rule) for each in found(ODD)} == {
        (2, "StageNameCasing"),
        (2, "ConsistentInstructionCasing"),
        (3, "MaintainerDeprecated"),
        (4, "WorkdirRelativePath"),
        (5, "LegacyKeyValueFormat"),
        (6, "SecretsUsedInArgOrEnv"),
        (7, "ConsistentInstructionCasing"),
        (8, "MultipleInstructionsDisallowed"),
        (8, "JSONArgsRecommended"),
        (10, "RedundantTargetPlatform"),
        (10, "DuplicateStageName"),
        (11, "ReservedStageName"),
        (11, "FromPlatformFlagConstDisallowed"),
        (12, "ExposeProtoCasing"),
        (12, "ExposeInvalidFormat"),
        (13, "FromAsCasing"),
        (13, "InvalidDefaultArgInFrom"),
        (13, "UndefinedArgInFrom"),
        (16, "NoEmptyContinuation"),
    }
    assert {each.rule for each in (*found(ODD), *used(USES, PATH="/bin"))} == {*RULES}


def test_an_address_has_the_rules_words() -> None:
    assert Finding(1, "JSONArgsRecommended", "").address.endswith("/rule/json-args-recommended/")
    assert Finding(1, "FromAsCasing", "").address.endswith("/rule/from-as-casing/")


@pytest.mark.parametrize(
    "text",
    [
        "FROM busybox\nWORKDIR /a\nWORKDIR b\nENV PUBLIC_KEY=x\nSHELL [\"/bin/sh\"]\nCMD true\n",
        "FROM --platform=linux/arm64 busybox AS on_arm64\nEXPOSE 80/tcp $PORT\n",
        "# check=skip=all\nfrom busybox AS X\nMAINTAINER me\n",
        "# syntax=x\n# check=skip=StageNameCasing,JSONArgsRecommended\nFROM busybox AS X\nCMD x\n",
    ],
)  # fmt: skip
def test_nothing_to_say(text: str) -> None:
    assert found(text) == []


def test_a_file_may_want_to_fail() -> None:
    with pytest.raises(InvalidArgument, match="rules: MaintainerDeprecated"):
        found("# check=error=true\nFROM busybox\nMAINTAINER me\n")


def test_what_is_used_and_not_there() -> None:
    said = [(each.line, each.rule, each.what) for each in used(USES, PATH="/bin")]
    undefined = [
        (line, what.removeprefix("Usage of undefined variable "))
        for line, rule, what in said
        if rule == "UndefinedVar"
    ]
    assert undefined == [
        (9, "'$NOPE'"),
        (9, "'$VERSION'"),
        (9, "'$X'"),
        (9, "'$PAHT' (did you mean $PATH?)"),
        (10, "'$IN_QUOTES'"),
        (12, "'$HEREDOC'"),
        (16, "'$SIG'"),
        (18, "'$CACHE'"),
        (20, "'$EARLY'"),
        (22, "'$HOSTNAME'"),
        (22, "'$TARGETARCH'"),
    ]
    assert [each for each in said if each[1] != "UndefinedVar"] == [
        (
            7,
            "InvalidDefinitionDescription",
            "Comment for ARG should follow the format: `# WORD <description>`",
        ),
        (11, "CopyIgnoredFile", 'Attempting to Copy file "left" that is excluded by .dockerignore'),
        (12, "CopyIgnoredFile", 'Attempting to Copy file "left" that is excluded by .dockerignore'),
        (12, "CopyIgnoredFile", 'Attempting to Copy file "sub/file" that is excluded by .dockerignore'),
        (
            23,
            "InvalidDefaultArgInFrom",
            "Default value for ARG $BASE results in empty or invalid base image name",
        ),
        (
            25,
            "InvalidDefinitionDescription",
            "Comment for ARG should follow the format: `# <arg_key> <description>`",
        ),
    ]


def test_whoever_builds_says_what_counts() -> None:
    text = "# check=skip=all\nFROM web:latest\nENV A=$B\nMAINTAINER me\n"
    assert used(text) == []
    around = CheckContext(
        {"BUILDKIT_DOCKERFILE_CHECK": "skip=MaintainerDeprecated; error=true"}, lambda _: {}
    )
    with pytest.raises(InvalidArgument, match="rules: UndefinedVar"):
        check(text, read(text), around)


def test_variables_of_an_image_that_is_not_here_may_be_anything() -> None:
    text = "FROM elsewhere AS one\nENV A=$B\nFROM one\nENV C=$D\n"
    assert used(text) == []
