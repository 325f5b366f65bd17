"""Each operation has one line for its start, and one for its outcome."""

import logging
from itertools import pairwise

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects import DataMove, Deployment
from cluster.objects.data_move import MovePhase
from cluster.objects.deployment import DeploymentStatus
from cluster.objects.restore import Restore, RestoreStep, StepKind
from manager.store import Event, View
from manager.tracing.operation_log import _restore, lines
from shoal.daemon.restore_log import logged_restore


def life(states, read=lambda old, new: lines(View.empty(), Event(old, new))):
    found = (line for old, new in pairwise([None, *states, None]) for line in read(old, new))
    return [line.fields.get("outcome", line.message) for line in found]


@pytest.mark.parametrize(
    ("restores", "statuses", "expected"),
    [
        (0, "storing running running deployed deployed", ["a deployment starts", "deployed"]),
        (1, "running failed", ["a rollback starts", "failed"]),
        (
            0,
            "running rolling-back rolled-back",
            ["a deployment starts", "a deployment is being rolled back", "rolled-back"],
        ),
    ],
)
def test_deployments(restores, statuses, expected):
    states = [
        Deployment(id="d", restores=restores, status=DeploymentStatus(each)) for each in statuses.split()
    ]
    assert life(states) == expected


@pytest.mark.parametrize(
    ("phases", "outcome"),
    [
        ("waiting copying copying stopping finishing installing retiring done", "moved"),
        ("copying waiting waiting", "failed"),
        ("waiting copying failed failed", "failed"),
        ("waiting copying", "cancelled"),
    ],
)
def test_moves(phases, outcome):
    states = [DataMove(id="m", phase=MovePhase(each)) for each in phases.split()]
    assert life(states) == ["a move of data starts", outcome]


def test_restores():
    step = RestoreStep(kind=StepKind.VOLUME, name="db")
    begun = Restore(subject="volume db", backup="b", run="1", steps=(step,))
    resumed = replace(begun, run="2", steps=(replace(step, done=True),))
    assert life([begun, begun], _restore) == ["a restore starts", "aborted"]
    told = life([begun, replace(begun, waits="why"), resumed], _restore)
    assert told == ["a restore starts", "a restore has stopped", "a restore is resumed", "restored"]


async def test_a_restore_that_fails_in_shoald(caplog):
    caplog.set_level(logging.INFO)
    with pytest.raises(Conflict):
        async with logged_restore("managers"):
            raise Conflict("no")
    assert [vars(each).get("outcome") for each in caplog.records] == [None, "failed"]
