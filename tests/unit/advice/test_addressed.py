"""Advised commands reach the cluster and the files that the user has chosen."""

import io

import click
import pytest

from shoal.cli.advised import addressed, note_cluster
from shoal.cli.session import ProjectChoice, Session
from tests.unit.advice.shop import DB, write
from tests.unit.deployments.command_line import Shell


@pytest.mark.parametrize(
    ("written", "printed"),
    [
        ("shoal service rm db", "shoal -c far service rm db"),
        ("shoal -e test deploy --take-over", "shoal -c far -e test deploy -f 'my file' --take-over"),
        ("shoal deploy -f other", "shoal -c far deploy -f other"),
        (
            "shoal volume export a | shoal volume import b",
            "shoal -c far volume export a | shoal -c far volume import b",
        ),
        ("shoal -H ssh://other status", "shoal -H ssh://other status"),
        ("shoal swarm leave --force", "shoal swarm leave --force"),
    ],
)
def test_commands_get_the_options_once(written: str, printed: str) -> None:
    with click.Context(click.Command("shoal"), obj=Session(project=ProjectChoice(files=("my file",)))):
        note_cluster(None, "far")
        assert addressed(addressed(f"run `{written}`")) == f"run `{printed}`"


def test_advice_about_staging_does_not_reach_production() -> None:
    with click.Context(click.Command("shoal"), obj=Session(project=ProjectChoice(environment="staging"))):
        assert addressed("`shoal compose start db`") == "`shoal compose -e staging start db`"
        assert addressed("`shoal deploy -e production`") == "`shoal deploy -e production`"


def test_advice_that_repeats_the_typed_environment_keeps_the_typed_stack() -> None:
    with click.Context(click.Command("shoal"), obj=Session(project=ProjectChoice("staging", "trial"))):
        assert addressed("`shoal deploy -e staging`") == "`shoal deploy -p trial -e staging`"
        assert addressed("`shoal deploy -e production`") == "`shoal deploy -e production`"


async def test_a_user_s_value_stays_as_it_is(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    write(DB)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"`shoal status`")))
    assert (await shoal("env set A")).code == 0
    assert "`shoal status`" in (await shoal("env ls --values")).out
