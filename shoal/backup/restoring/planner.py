"""Asks this node's manager to compare a backup with the cluster's current state.

`manager.restores.planning` has the manager's side.
"""

import asyncio

from manager.api.routes import RESTORE_PLAN
from manager.restores.planning.encoding import decoded_proposal, encoded_question
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.questions import Question
from shoal.backup.node import Manager

PLAN_SECONDS = 300.0


async def ask(proxy: Manager, question: Question, saved: Saved) -> Proposal:
    """Send a planning request (`question`) to the manager, and return the proposed restore.

    `question` contains a draft proposal. The result is that draft with the manager's additions, such as
    steps, warnings and obstacles. `saved` has the manifests and states of the backups that the restore reads.
    Raises ShoalError.
    """
    body = await asyncio.to_thread(encoded_question, question, saved)
    answer = await proxy.post_bytes(RESTORE_PLAN, body, timeout=PLAN_SECONDS)
    return await asyncio.to_thread(decoded_proposal, answer)
