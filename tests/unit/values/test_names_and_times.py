"""Image names by the grammar of distribution/reference, and times in every zone."""

from datetime import UTC, datetime, timedelta, timezone

from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.seams import SECOND
from cluster.values.reference import Reference, is_image
from cluster.values.timestamps import parse_timestamp

quick = settings(max_examples=300, deadline=None)
words = st.from_regex(r"[a-z0-9]{1,6}((\.|_|__|-{1,3})[a-z0-9]{1,4}){0,2}", fullmatch=True)
paths = st.lists(words, min_size=1, max_size=3).map("/".join)
domains = st.sampled_from(["localhost", "registry:5000", "Big", "r.example.org", "[::1]:443", "1.2.3.4"])
tags = st.from_regex(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,12}", fullmatch=True)
digests = st.text("0123456789abcdef", min_size=64, max_size=64).map("sha256:{}".format)


@quick
@given(domains, paths, st.none() | tags, st.none() | digests)
def test_an_image_name_is_read_and_written(
    domain: str, path: str, tag: str | None, digest: str | None
) -> None:
    text = f"{domain}/{path}" + (f":{tag}" if tag else "") + (f"@{digest}" if digest else "")
    found = Reference.parse_name(text)
    assert (found.domain, found.path, found.tag, found.digest) == (domain, path, tag or "", digest or "")
    assert str(found) == found.familiar == text
    assert Reference.parse(text).tag == (tag or ("" if digest else "latest"))


@quick
@given(words, st.none() | tags)
def test_a_short_name_is_docker_hubs(word: str, tag: str | None) -> None:
    text = word + (f":{tag}" if tag else "")
    assert str(Reference.parse_name(text)) == f"docker.io/library/{text}"
    assert Reference.parse_name(text).familiar == text


@quick
@given(st.text("abAB01./:@-_", max_size=20))
def test_any_text_is_an_image_name_or_not(text: str) -> None:
    if is_image(text):
        assert Reference.parse_name(str(Reference.parse_name(text))) == Reference.parse_name(text)


@quick
@given(
    st.datetimes(datetime(1971, 1, 1), datetime(2100, 1, 1)),
    st.integers(-14 * 60, 14 * 60),
    st.integers(0, 10**9 - 1),
)
def test_a_time_is_the_same_in_every_zone(moment: datetime, minutes: int, nanoseconds: int) -> None:
    there = moment.replace(microsecond=0, tzinfo=UTC)
    seconds = int(there.timestamp())
    local = there.astimezone(timezone(timedelta(minutes=minutes))).isoformat()
    text = f"{local[:19]}.{nanoseconds:09}{local[19:]}"
    assert (
        parse_timestamp(text)
        == parse_timestamp(f"{seconds}.{nanoseconds:09}")
        == seconds * SECOND + nanoseconds
    )
