"""What HAProxy says of requests."""

from collections import Counter

import pytest

from netplane.relays.http_counts import counts, counts_twice, never_falling, trial_counts

TOLD = (
    "# pxname,svname,stot,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other,\n"
    "s1,BACKEND,12,0,9,0,1,2,0,\n"
    "s2,BACKEND,0,,,,,,,\n"
    "\n"
)


def test_requests_by_service_and_answer() -> None:
    found = counts(TOLD)
    assert {key: number for key, number in found.items() if number} == {
        ("s1", "begun"): 12,
        ("s1", "2xx"): 9,
        ("s1", "4xx"): 1,
        ("s1", "5xx"): 2,
    }
    assert ("s1", "1xx") in found
    assert not counts("")


COLUMNS = ("stot", "scur", "hrsp_2xx", "eresp", "wretr", "wredis", "cli_abrt", "srv_abrt")


@pytest.mark.parametrize(
    ("told", "requests"),
    [
        ({"stot": 3, "eresp": 6}, 3),  # broken off
        ({"stot": 3, "eresp": 3, "wretr": 3, "wredis": 3}, 3),  # and repeated elsewhere
        ({"stot": 3, "eresp": 3}, 3),  # malformed, or too late
        ({"stot": 3, "eresp": 5}, 3),  # some of each
        ({"stot": 3, "hrsp_2xx": 3, "eresp": 3, "srv_abrt": 3}, 6),  # a body that was cut short
        ({"stot": 240, "scur": 50, "hrsp_2xx": 197, "eresp": 6, "cli_abrt": 9}, 200),  # amid traffic
    ],
)
def test_haproxy_3_counts_three_failures_as_three(told: dict[str, int], requests: int) -> None:
    text = f"# svname,{','.join(COLUMNS)}\ntrial,{','.join(str(told.get(each, 0)) for each in COLUMNS)}\n"
    assert +trial_counts(text, twice=True) == {"requests": requests, "failed": 3}


def test_which_versions_count_twice() -> None:
    versions = ("2.4.24", "2.6.12-1+deb12u3", "3.0.11-1+deb13u4", "3.2.9")
    told = [counts_twice(f"Name: HAProxy\nVersion: {each}\n") for each in versions]
    assert told == [False, False, True, True]


def test_failures_fall_only_when_the_proxy_counts_anew() -> None:
    before = Counter(requests=10, failed=4)
    assert never_falling(before, Counter(requests=12, failed=2)) == {"requests": 14, "failed": 4}
    assert never_falling(before, Counter(requests=2, failed=1)) == {"requests": 2, "failed": 1}


def test_a_trial_counts_its_redirects() -> None:
    text = "# svname,hrsp_2xx,hrsp_3xx,hrsp_5xx\ntrial,1,4,3\nother,9,9,9\n"
    assert +trial_counts(text) == {"requests": 8, "failed": 3, "redirected": 4}
