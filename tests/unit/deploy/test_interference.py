"""A deployment tells what others have done to its services, and its words fit the files."""

from pathlib import Path

import pytest

from cluster.errors import Conflict
from shoal.client.engine.requests import Engine, Json
from shoal.client.stacks.namespace import Namespace
from shoal.client_side.interference import check_untouched, interference
from shoal.compose.steps import explained
from tests.fakes.engine_api import serve

SCALED = {"shoal.scale.max": "5"}


def spec(image: str = "a", replicas: int = 2, labels: Json | None = None) -> Json:
    return {
        "Name": "s_web",
        "Labels": labels or {},
        "TaskTemplate": {"ContainerSpec": {"Image": image}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


def test_a_changed_service_fails_the_deployment(tmp_path: Path) -> None:
    with serve(tmp_path / "e.sock") as fake:
        fake.on("GET", "/services", [{"ID": "1", "Spec": spec("b")}])
        engine = Engine(f"unix://{tmp_path}/e.sock")
        check_untouched(engine, Namespace("s"), {"1": spec("b")})
        with pytest.raises(Conflict, match=r"changed service s_web .*: TaskTemplate.ContainerSpec.Image\n"):
            check_untouched(engine, Namespace("s"), {"1": spec("a")})


def test_a_service_that_was_created_anew_counts_as_removed() -> None:
    (line,) = interference({"1": spec()}, {"2": spec()})
    assert "removed service s_web" in line


def test_only_an_autoscaled_service_may_have_another_replica_count() -> None:
    assert not list(interference({"1": spec(labels=SCALED)}, {"1": spec(replicas=4, labels=SCALED)}))
    (line,) = interference({"1": spec()}, {"1": spec(replicas=4)})
    assert line.endswith("Mode.Replicated.Replicas")


def test_advice_on_the_update_order_names_the_key_of_the_file() -> None:
    refusal = "Update with stop-first (docker service update --update-order stop-first)"
    assert explained([], "s_web", refusal).endswith("(deploy.update_config.order: stop-first)")
