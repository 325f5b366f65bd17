"""The enforcer reconciles sandboxes' filters, and the host's lists of tasks, with the records.

It runs in the plane's worker thread. What the kernel holds is remembered, so that a task's coming or going
changes a few elements of sets.
"""

import logging
import socket
from dataclasses import dataclass

from netplane.errors import NetworkError
from netplane.kernel.netlink import conntrack, nft
from netplane.kernel.netlink.wire import NetlinkError, NetlinkSocket
from netplane.model import SandboxRecord, is_internal
from netplane.networks.records import ClusterRecords, Touched
from netplane.policy import rules as policy_rules
from netplane.policy.filters import Filter, Filters, admits_udp, loses_udp_callers
from netplane.rules.table import HostTable
from netplane.rules.walls import TeamLink

log = logging.getLogger("shoal.netplane")


@dataclass
class _Guarded:
    """A task's sandbox has the filter `held`, unless `known` is False: then the kernel may hold any."""

    record: SandboxRecord
    rules: NetlinkSocket | None
    known: bool
    held: Filter | None = None


class Enforcer:
    """The enforcer manages the filters of tasks' sandboxes; other containers have no filter."""

    def __init__(self, records: ClusterRecords, host: HostTable) -> None:
        self._records = records
        self._host = host
        self._tasks: dict[str, _Guarded] = {}

    def adopt(self, record: SandboxRecord, rules: NetlinkSocket | None) -> None:
        """Take over a sandbox of an earlier run; its filter stays until its service's record is here."""
        if record.spec.service_id or record.spec.stack:
            self._tasks[record.sandbox.id] = _Guarded(record, rules, known=False)

    def put(self, record: SandboxRecord, rules: NetlinkSocket | None) -> None:
        """Write the filter of a sandbox that is new, or whose networks changed."""
        if not record.spec.service_id and not record.spec.stack:  # a build's step has only a stack
            return
        task = self._tasks.setdefault(record.sandbox.id, _Guarded(record, rules, known=True))
        task.record, task.rules = record, rules
        filters = Filters(self._records)
        self._follow(task, filters)
        self._tell_host(filters)

    def remove(self, sandbox_id: str) -> None:
        """Forget a sandbox."""
        if self._tasks.pop(sandbox_id, None) is not None:
            self.follow_teams()

    def follow_teams(self) -> None:
        """Tell the host's table which sandboxes are teams' now."""
        self._tell_host(Filters(self._records))

    def apply(self, touched: Touched) -> None:
        """Update the filters for the touched records. Raises NetworkError only after trying all."""
        filters = Filters(self._records)
        failure: NetworkError | None = None
        for task in self._tasks.values():
            if not task.known or not touched.networks.isdisjoint(task.record.networks):
                try:
                    self._follow(task, filters)
                except NetworkError as error:
                    failure = error
        self._tell_host(filters)
        if failure is not None:
            raise failure

    def restore(self, sandbox_id: str) -> None:
        """Rewrite a sandbox's filter after another program changed its tables."""
        task = self._tasks.get(sandbox_id)
        if task is not None and task.rules is not None and task.held is not None:
            _write_whole(task, task.rules, task.held)

    def _tell_host(self, filters: Filters) -> None:
        sandboxes = [each.record for each in self._tasks.values()]
        links = [
            TeamLink(stack, each)
            for sandbox in sandboxes
            if (stack := self._records.team_of(sandbox))
            for each in sandbox.interfaces
            if not each.kind
        ]
        self._host.tell_teams(filters.teams(sandboxes), links)
        # This node's own tasks must not wait for their records.
        own = (
            each.address
            for sandbox in sandboxes
            for each in sandbox.interfaces
            if each.ingress and is_internal(sandbox.interfaces)
        )
        self._host.tell_internal({*own, *self._records.internal_tasks.values()})

    def _follow(self, task: _Guarded, filters: Filters) -> None:
        if task.rules is None:
            return
        if self._records.service_of(task.record) is None and (task.held is not None or not task.known):
            return  # a task whose service is removed, or not heard of yet, is not opened up
        held, wanted = task.held, filters.of(task.record)
        if task.known and held == wanted:
            return
        if task.known and held is not None and wanted is not None and held.shape == wanted.shape:
            try:
                if messages := policy_rules.change(held, wanted):
                    nft.commit(task.rules, messages)
            except NetlinkError as error:
                log.warning("network policy of sandbox %s: %s; rewriting it", task.record.sandbox.id, error)
            else:
                task.held = wanted
                if loses_udp_callers(held, wanted):
                    _end_udp_flows(task.record, task.rules, wanted)
                return
        _write_whole(task, task.rules, wanted)


def _write_whole(task: _Guarded, rules: NetlinkSocket, wanted: Filter | None) -> None:
    ipv6 = any(each.address6 for each in task.record.interfaces)
    task.known = False
    nft.commit(rules, policy_rules.whole(wanted, had_ipv6=ipv6 or bool(task.held and task.held.shape.ipv6)))
    task.known, task.held = True, wanted
    if wanted is not None and wanted.shape.rules:
        _end_udp_flows(task.record, rules, wanted)


def _end_udp_flows(record: SandboxRecord, rules: NetlinkSocket, held: Filter) -> None:
    """Delete the conntrack entries of inbound UDP flows that the policy would drop: they never close."""
    own = {address for each in record.interfaces for address in (each.address, each.address6)}
    families = (socket.AF_INET, socket.AF_INET6) if held.shape.ipv6 else (socket.AF_INET,)
    try:
        inbound = (
            each
            for each in conntrack.udp_flows(rules, families)
            if str(each.asked) in own and str(each.client) not in own
        )
        conntrack.delete(
            rules, [each for each in inbound if not admits_udp(held, str(each.client), each.port)]
        )
    except NetworkError as error:
        log.warning("UDP flows to sandbox %s may outlast its network policy: %s", record.sandbox.id, error)
