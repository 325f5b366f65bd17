"""Lost input or output never ends in exit code 0, and a lost tunnel names its cause."""

import errno
from queue import SimpleQueue
from unittest.mock import MagicMock, Mock

import pytest

from cluster.errors import ShoalError
from shoal.client.engine.errors import EngineError, Unreachable
from shoal.client.engine.tunnel import Lost
from shoal.client.engine.tunnel_loss import cause
from shoal.commands.tasks import run, terminal

WHOLE = {"begun": True, "ended": True, "delivered": True}


def attend(monkeypatch, progress, terminals, code=0):
    """Lose the first tunnel when the input has got so far, and end the command on the second."""
    outcomes = Mock(side_effect=[Lost("lost"), code])

    def converse(_channel, source, **_):
        vars(source).update(progress)
        return outcomes()

    monkeypatch.setattr(run, "_attach", MagicMock())
    monkeypatch.setattr(run, "converse", converse)
    monkeypatch.setattr(run.os, "isatty", lambda descriptor: descriptor in terminals)
    return run._attend(Mock(), "task", False)


@pytest.mark.parametrize(
    ("progress", "terminals", "message"),
    [
        ({"begun": True}, (1, 2), "input was lost"),
        ({"begun": True, "ended": True}, (1, 2), "input was lost"),
        ({"dropped": True}, (0, 1, 2), "input was lost"),
        ({}, (1, 2), "input was cut off"),
        (WHOLE, (2,), "output may have been lost"),
        (WHOLE, (1,), "output may have been lost"),
    ],
)
def test_run_fails_after_a_loss(monkeypatch, progress, terminals, message):
    with pytest.raises(ShoalError, match=message):
        attend(monkeypatch, progress, terminals)


def test_the_exit_code_passes_if_it_hides_no_loss(monkeypatch):
    assert attend(monkeypatch, WHOLE, (1, 2)) == 0
    assert attend(monkeypatch, {}, (0, 1, 2)) == 0
    assert attend(monkeypatch, WHOLE, (), code=7) == 7


def test_unreadable_input_is_not_its_end(monkeypatch):
    monkeypatch.setattr(terminal, "_read", Mock(side_effect=[b"half", OSError(errno.EIO, "I/O error")]))
    channel, events = Mock(), SimpleQueue()
    terminal._type(terminal.Input(channel), False, events)
    assert "can't read" in str(events.get_nowait())
    channel.send.assert_not_called()


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (Unreachable("no engine answers"), "the manager went away"),
        (EngineError(401, "unknown token"), "your access was revoked"),
        ({"Rights": ["cp"], "Stacks": []}, "your right exec was revoked"),
        ({"Rights": ["exec"], "Stacks": ["blog"]}, "its stack was revoked"),
        ({"Rights": ["exec"], "Stacks": ["shop"]}, "the manager answers"),
    ],
)
def test_a_lost_tunnel_has_its_cause(answer, message):
    assert message in cause(Mock(get=Mock(side_effect=[answer])), "shop_web.1", "exec")
