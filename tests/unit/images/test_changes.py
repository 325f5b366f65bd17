"""Instructions of `docker import --change`."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.spec import HealthConfig
from worker.images.changes import apply_changes
from worker.images.dockerfile_words import split_words
from worker.images.oci.config import ImageConfig


def test_instructions_change_the_configuration() -> None:
    base = ImageConfig(env=("A=1", "B=2"), labels={"x": "1"}, exposed_ports=("80/tcp",))
    config = apply_changes(
        base,
        [
            'CMD ["sleep", "9"]',
            "ENTRYPOINT run it\nENV B=3 C='4 5'",
            "env D old style",
            "EXPOSE 127.0.0.1:8443:443 53/udp",
            "LABEL y=2",
            "USER me",
            'VOLUME ["/data"]',
            "WORKDIR /srv",
            "STOPSIGNAL SIGINT",
        ],
    )
    assert config == ImageConfig(
        cmd=("sleep", "9"),
        entrypoint=("/bin/sh", "-c", "run it"),
        env=("A=1", "B=3", "C=4 5", "D=old style"),
        exposed_ports=("443/tcp", "53/udp", "80/tcp"),
        labels={"x": "1", "y": "2"},
        user="me",
        volumes=("/data",),
        working_dir="/srv",
        stop_signal="SIGINT",
    )


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("ENV PATH=/x:$PATH", "/x:/bin"),
        ("ENV PATH /x:${PATH}", "/x:/bin"),
        ("ENV PATH='/x:$PATH'", "/x:$PATH"),
        (r"ENV PATH=\$PATH", "$PATH"),
        ('ENV PATH="$NONE|${NONE:-a b}|${PATH:+set}|$"', "|a b|set|$"),
        ("ENV PATH=${NONE:-${PATH}}", "/bin"),
    ],
)
def test_variables_are_those_of_the_image(text: str, value: str) -> None:
    assert apply_changes(ImageConfig(env=("PATH=/bin",)), [text]).env == (f"PATH={value}",)


def test_other_instructions_know_variables_too() -> None:
    base = ImageConfig(env=("W=srv", "P=80"), working_dir="/var")
    config = apply_changes(base, ["WORKDIR $W", "EXPOSE $P", "USER u$P", "LABEL where=$W", "CMD echo $W"])
    assert (config.working_dir, config.exposed_ports, config.user) == ("/var/srv", ("80/tcp",), "u80")
    assert (config.labels, config.cmd) == ({"where": "srv"}, ("/bin/sh", "-c", "echo $W"))


def test_healthchecks() -> None:
    config = apply_changes(ImageConfig(), ["HEALTHCHECK --interval=5s --retries=2 CMD curl -f localhost"])
    assert config.healthcheck == HealthConfig(
        test=["CMD-SHELL", "curl -f localhost"], interval=5_000_000_000, retries=2
    )
    config = apply_changes(config, ['HEALTHCHECK CMD ["true"]'])
    assert config.healthcheck == HealthConfig(test=["CMD", "true"])
    assert apply_changes(config, ["HEALTHCHECK NONE"]).healthcheck == HealthConfig(test=["NONE"])


@given(st.text(alphabet="$A{}:-+\\'\" =x"))
def test_any_text_has_words_or_a_reason(text: str) -> None:
    try:
        words = split_words(text, {"A": "a b"})
    except InvalidArgument as error:
        assert repr(text) in str(error)  # noqa: PT017 - either of the two is right
    else:
        assert "".join(words).count("a b") <= text.count("A")


@given(st.text(min_size=1))
def test_quoted_text_stays_as_it_is(text: str) -> None:
    quoted = "'" + text.replace("'", "'\\''") + "'"
    assert split_words(quoted, {"A": "b"}) == [text]


@pytest.mark.parametrize(
    "text",
    ["HEALTHCHECK", "HEALTHCHECK --every=5s CMD x", "ENV A=${", "ENV A=${B:x}", "ENV A=" + 99 * "${B:-"],
)
def test_what_can_not_be_read(text: str) -> None:
    with pytest.raises(InvalidArgument):
        apply_changes(ImageConfig(), [text])


@pytest.mark.parametrize("text", ["RUN make", "CMD", "EXPOSE many", "ENV A=1 B", "ENV 'A=1"])
def test_what_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgument):
        apply_changes(ImageConfig(), [text])
