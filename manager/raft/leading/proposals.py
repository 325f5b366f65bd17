"""Appends proposals to the log, and passes committed entries to the state machine.

Replaces pysyncobj's queue: see D11 in docs/concepts/raft.md.
"""

import logging
from collections import deque
from collections.abc import Callable

from pysyncobj import FAIL_REASON

from manager.raft.alarm import Kick
from manager.raft.delivery import Apply, Call, Delivery, Passed, Waiter
from manager.raft.errors import NotLeader, OutcomeUnknown
from manager.raft.hooks import Engine
from manager.raft.leading.hand_over import HandOver
from manager.raft.leading.stepping_aside import SteppingAside
from manager.raft.members import Members
from manager.raft.membership import REGULAR, parse_change
from manager.raft.storage.disk_reserve import Urgency

log = logging.getLogger("shoal.raft")

OUTCOME_WAIT = 3
"""A deposed leader waits this many maximum election timeouts to learn the outcome of its last entries."""


class Proposals:
    """This class tracks proposals until they commit or fail, and answers every waiter once."""

    def __init__(
        self,
        core: Engine,
        delivery: Delivery,
        members: Members,
        hand_over: HandOver,
        stepping_aside: SteppingAside,
        on_leadership: Callable[[bool, int], None],
        kick: Kick,
    ) -> None:
        """Args: on_leadership: is told in which term this node begins or ceases to lead."""
        self._core = core
        self._delivery = delivery
        self._members = members
        self._hand_over = hand_over
        self._stepping_aside = stepping_aside
        self._on_leadership = on_leadership
        self._kick = kick
        self._waiting: deque[tuple[bytes, Waiter, Urgency]] = deque()
        self._under_way: dict[Waiter, tuple[int, int]] = {}
        """These are the index and the term of each entry whose outcome is open."""
        self._deadlines: dict[Waiter, float] = {}
        """These say when to give up on the entries of terms that have ended."""
        self._announced = False

    # -- into the log

    def propose(self, entry: bytes, waiter: Waiter, urgency: Urgency = Urgency.NONE) -> None:
        """Append a state machine's entry to the log, if this node leads."""
        self._waiting.append((REGULAR + entry, waiter, urgency))
        self._kick()

    def take(self) -> None:
        """Append the waiting proposals to the log, or refuse them."""
        if self._hand_over.under_way or not (self._waiting or self._stepping_aside.concerned):
            return
        leads = self._core.leads()
        no_room = self._stepping_aside.no_room() if leads else None
        if no_room is not None and not self._stepping_aside.room.full:
            self.fail_under_way(str(no_room))  # they may wait for very long
        while self._waiting:
            command, waiter, urgency = self._waiting.popleft()
            if not leads:
                self._delivery.resolve(waiter, None, NotLeader(self._core.leader_id()))
            elif no_room is not None and not self._stepping_aside.admit(len(command), urgency):
                self._delivery.resolve(waiter, None, no_room)
            else:
                self.append(command, waiter)

    def append(self, command: bytes, waiter: Waiter) -> None:
        """Append an entry of this leader's."""
        core = self._core
        index, term = core.journal().last_index() + 1, core.raftCurrentTerm
        core.journal().add(command, index, term)
        self._under_way[waiter] = index, term

        def committed(result: object, reason: int) -> None:
            if waiter not in self._under_way:
                return
            del self._under_way[waiter]
            if reason != FAIL_REASON.SUCCESS:  # another leader's entry was committed in its place
                self._delivery.resolve(waiter, None, NotLeader(core.leader_id()))
            elif isinstance(result, Apply):
                result.waiter = waiter
            else:
                self._delivery.resolve(waiter, None)

        core.waiting()[index].append((term, committed))

    def deposed(self) -> None:
        """Begin to wait for the next leader, which either commits or drops the uncommitted proposals."""
        deadline = self._core.now() + OUTCOME_WAIT * self._core.conf.raftMaxTimeout
        self._deadlines = dict.fromkeys(self._under_way, deadline) | self._deadlines

    def settle(self) -> None:
        """Fail the proposals of ended terms that can't commit any more, or whose outcome stays unknown."""
        if not self._deadlines:
            return
        core, journal = self._core, self._core.journal()
        applied = core.raftLastApplied
        applied_term = journal.entry(applied)[2] if applied >= journal.first_index() else 0
        self._deadlines = {each: at for each, at in self._deadlines.items() if each in self._under_way}
        for waiter, deadline in self._deadlines.items():
            index, term = self._under_way[waiter]
            if index > applied and term < applied_term:  # terms never fall along a log
                self._delivery.resolve(waiter, None, NotLeader(core.leader_id()))
            elif index <= applied or core.now() >= deadline:  # a snapshot does not say what it covers
                self._delivery.resolve(waiter, None, OutcomeUnknown())
            else:
                continue
            del self._under_way[waiter]
        if not self._under_way:
            core.waiting().clear()

    def fail_under_way(self, *reason: str) -> None:
        """Fail all uncommitted proposals with OutcomeUnknown."""
        failed, self._under_way = self._under_way, {}
        for waiter in failed:
            self._delivery.resolve(waiter, None, OutcomeUnknown(*reason))

    def refuse_waiting(self) -> None:
        """Refuse the waiting proposals with NotLeader, as this node is stopping."""
        while self._waiting:
            self._delivery.resolve(self._waiting.popleft()[1], None, NotLeader(None))

    # -- out of it

    def committed(self, command: bytes) -> object:
        """Pass a committed entry on. What is returned here goes to the call-back of `append`."""
        core = self._core
        index: int = core.raftLastApplied + 1
        if command[:1] == REGULAR:
            item = Apply(index, command[1:])
            self._delivery.put(item)
            return item
        self._delivery.put(Passed(index))
        change = parse_change(command)
        if change is not None:
            self._members.commit(change)
            log.info("managers changed", extra={"change": change.kind, "peer": change.node_id})
        elif index == core.no_op_index() and core.leads():
            # Everything earlier leaders committed has been handed over before this.
            self._announced = True
            self._announce(True)
        return None

    def announce_end(self) -> None:
        """Announce that this node no longer leads, if its leadership was announced."""
        if self._announced:
            self._announced = False
            self._announce(False)

    def _announce(self, leads: bool) -> None:
        term = self._core.raftCurrentTerm
        self._delivery.put(Call(lambda: self._on_leadership(leads, term)))
