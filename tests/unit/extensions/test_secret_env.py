"""Secrets as environment variables: the label, and the values that a variable can have."""

import pytest

from cluster.errors import InvalidArgument
from cluster.extensions.registry import label_warnings
from cluster.extensions.secret_env import LABEL, MAX_VARIABLE, secret_variables, variable
from cluster.spec import ContainerSpec, FileTarget, SecretReference, ServiceSpec, TaskSpec
from cluster.validation.combinations import check_extensions
from cluster.values.stack_label import STACK

KEY = SecretReference(secret_name="shop_db", file=FileTarget(name="password"))
CONTAINER = ContainerSpec(image="a", secrets=[KEY], env=["PLAIN=1"])


def service(text: str, **labels: str) -> ServiceSpec:
    return ServiceSpec(labels={LABEL: text, **labels}, task_template=TaskSpec(container_spec=CONTAINER))


@pytest.mark.parametrize("name", ["shop_db", "db", "password"])
def test_a_secret_is_found_by_name_key_or_target(name: str) -> None:
    assert secret_variables({LABEL: f"A={name}, B = {name}", STACK: "shop"}, CONTAINER) == {
        "A": KEY,
        "B": KEY,
    }


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("A", "write VARIABLE=SECRET"),
        ("A=password,A=shop_db", "given twice"),
        ("A=other", "which has password"),
    ],
)
def test_a_bad_label_is_refused(text: str, words: str) -> None:
    with pytest.raises(InvalidArgument, match=words):
        check_extensions(service(text))


def test_live_migration_is_refused_and_a_hidden_variable_is_told() -> None:
    with pytest.raises(InvalidArgument, match="off the disk"):
        check_extensions(service("A=password", **{"shoal.move": "live"}))
    assert "PLAIN has no effect" in label_warnings(service("PLAIN=password"))[0]


@pytest.mark.parametrize(
    ("data", "value"), [(b"x\n", "x"), (b"x\r\n", "x"), (b"a\nb\n\n", "a\nb\n"), (" é=$ ".encode(), " é=$ ")]
)
def test_one_final_line_end_is_removed(data: bytes, value: str) -> None:
    assert variable("A", "key", data) == f"A={value}"


@pytest.mark.parametrize(
    ("data", "words"),
    [(b"a\0b", "NUL"), (b"\xff", "UTF-8"), (b"x" * (MAX_VARIABLE - 1), "128 KiB")],
    ids=["nul", "binary", "large"],
)
def test_what_no_variable_can_hold_is_refused(data: bytes, words: str) -> None:
    with pytest.raises(InvalidArgument, match=words):
        variable("A", "key", data)
