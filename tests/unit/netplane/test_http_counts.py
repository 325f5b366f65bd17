"""What HAProxy says of requests."""

import pytest

from netplane.relays.http_counts import counts, trial_counts

TOLD = (
    "# pxname,svname,stot,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other,\n"
    "s1,BACKEND,12,0,9,0,1,2,0,\n"
    "s2,BACKEND,0,,,,,,,\n"
    "\n"
)


def test_requests_by_service_and_answer() -> None:
    found = counts(TOLD, {"s1": "s1", "s2": "s2"})
    assert {key: number for key, number in found.items() if number} == {
        ("s1", "begun"): 12,
        ("s1", "2xx"): 9,
        ("s1", "4xx"): 1,
        ("s1", "5xx"): 2,
    }
    assert ("s1", "1xx") in found
    assert not counts("", {})


COLUMNS = ("hrsp_2xx", "hrsp_5xx", "eresp", "srv_abrt", "econ", "wretr", "wredis")


@pytest.mark.parametrize(
    ("told", "unanswered", "expected"),
    [
        ({"eresp": 6}, 3, {"requests": 3, "failed": 3}),
        ({"eresp": 3, "srv_abrt": 3}, 3, {"requests": 3, "failed": 3}),  # after an interim answer
        ({"hrsp_2xx": 5, "hrsp_5xx": 2}, 3, {"requests": 10, "failed": 5}),
        ({"hrsp_2xx": 3, "eresp": 3, "srv_abrt": 3}, 0, {"requests": 6, "failed": 3}),  # a body was cut short
        ({"hrsp_2xx": 5, "eresp": 3}, None, {"requests": 8, "failed": 3}),  # HAProxy has no Lua
        ({"econ": 1, "wretr": 3, "wredis": 2}, 0, {"refused": 3}),
        ({"hrsp_2xx": 1, "wretr": 9}, 0, {"requests": 1}),  # the task was slow to listen
    ],
)
def test_a_trial_counts_each_failure_once(told, unanswered, expected) -> None:
    text = f"# svname,{','.join(COLUMNS)}\ntrial,{','.join(str(told.get(each, 0)) for each in COLUMNS)}\n\n"
    text += "Unknown command\n" if unanswered is None else f"unanswered: {unanswered}\n"
    assert +trial_counts(text) == expected


def test_a_trial_counts_its_redirects() -> None:
    text = "# svname,hrsp_2xx,hrsp_3xx,hrsp_5xx\ntrial,1,4,3\nother,9,9,9\n"
    assert +trial_counts(text) == {"requests": 8, "failed": 3, "redirected": 4}
