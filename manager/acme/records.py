"""These functions say how an attempt changes the records of the cluster object. Pure."""

from collections.abc import Collection, Container, Iterable, Mapping
from hashlib import sha256

from msgspec.structs import replace

from cluster.objects.acme import AcmeName, AcmeOrder, AcmeState
from cluster.seams import SECOND
from manager.acme import limits
from manager.acme.decide import Failure
from manager.acme.errors import NotPublished, Refused, Unanswered
from manager.certificate_status import ACCOUNT

DNS_PROPAGATION = 3600 * SECOND
"""For so long after the leader saw a record change, the authority may still get the old one."""
WRONG_CLOCK = 48 * 3600 * SECOND
"""A failure that lies further in the future was dated by a clock with which certificates fail."""
_MAX_REASON, _MAX_REASONS = 500, 200_000
"""A reason has at most so many characters, and all of them together so many: they are in one object."""


def record_of(state: AcmeState, host: str) -> AcmeName:
    """Return a name's record, or an empty one."""
    return next((each for each in state.names if each.host == host), AcmeName(host=host))


def placed(state: AcmeState, host: str, order: AcmeOrder, now: int) -> AcmeState:
    """Note an order, so that whoever leads next completes it and places no other."""
    orders = record_of(state, ACCOUNT).orders
    if limits.is_limited(state.directory):
        orders = limits.ORDERS.spent(orders, now)
    account = AcmeName(host=ACCOUNT, orders=orders, retry_after=record_of(state, ACCOUNT).retry_after)
    return _with(state, replace(record_of(state, host), order=order), account)


def issued(state: AcmeState, host: str, now: int) -> AcmeState:
    """Note that a name has its certificate, which ends its order and its failures."""
    name = _only_limits(record_of(state, host))
    if limits.is_limited(state.directory):
        name = replace(name, certificates=limits.CERTIFICATES.spent(name.certificates, now))
    return _with(state, name)


def failed(state: AcmeState, host: str, error: Exception, reason: str, now: int) -> AcmeState:
    """Note a failed attempt. The order stays unless the authority has refused it for good."""
    name = record_of(state, host)
    pause = Failure(name.failures + 1, now, reason, answered=not isinstance(error, Unanswered))
    name = replace(name, failures=pause.times, failed_at=now, reason=reason, retry_at=pause.over)
    if name.failures >= limits.MAX_FAILURES and limits.is_limited(state.directory):
        name = replace(name, retry_at=now + limits.PAUSE_AT_MAX_FAILURES)
    elif name.dns_changed_at and now < name.dns_changed_at + DNS_PROPAGATION:
        name = _with_early_retry(name)
    if not isinstance(error, Refused):
        return _with(state, name)
    if error.retry_after:
        name = replace(name, retry_after=now + error.retry_after)
    elif name.order is not None and not isinstance(error, Unanswered | NotPublished):
        spent = limits.VALIDATIONS.spent(name.validations, now) if limits.is_limited(state.directory) else 0
        name = replace(name, order=None, validations=spent)
    if error.of_account and error.retry_after and host != ACCOUNT:
        account = record_of(state, ACCOUNT)
        return _with(
            state, name, replace(account, failed_at=now, reason=reason, retry_after=name.retry_after)
        )
    return _with(state, name)


def registered(state: AcmeState) -> AcmeState:
    """Note that there is an account, which ends its failures."""
    return _with(state, _only_limits(record_of(state, ACCOUNT)))


def retried(state: AcmeState, hosts: Container[str], now: int) -> AcmeState:
    """End Shoal's own back-off for these names, and for the account."""
    waiting = (each for each in state.names if each.failures and (each.host in hosts or each.host == ACCOUNT))
    return _with(state, *(replace(each, retry_at=now) for each in waiting))


def retried_early(state: AcmeState, hosts: Container[str]) -> AcmeState:
    """Shorten Shoal's own back-off for these names."""
    return _with(state, *(_with_early_retry(each) for each in state.names if each.host in hosts))


def dns_digest(addresses: Collection[str]) -> str:
    """Return a short text that stands for a name's addresses, in any order."""
    return sha256(" ".join(sorted(addresses)).encode()).hexdigest()[:12]


def resolved(state: AcmeState, answers: Mapping[str, Collection[str]], now: int) -> AcmeState:
    """Note the addresses of failed names, and shorten the back-off of those that now lead somewhere else."""
    noted = []
    for name in (each for each in state.names if each.failures and each.host in answers):
        digest = dns_digest(answers[name.host])
        has_moved = bool(answers[name.host]) and name.dns_digest not in ("", digest)
        after = replace(_with_early_retry(name), dns_changed_at=now) if has_moved else name
        noted.append(replace(after, dns_digest=digest))
    return _with(state, *noted)


def tidied(state: AcmeState, hosts: Container[str], now: int) -> AcmeState:
    """Drop what no longer matters. Of a name that no service has, the limits stay for their time."""
    names = (
        each if each.host in hosts or each.host == ACCOUNT else _only_limits(each) for each in state.names
    )
    return replace(state, names=tuple(_redated(each, now) for each in names if _matters(each, now)))


def _redated(name: AcmeName, now: int) -> AcmeName:
    """Correct what a clock that was ahead has dated. A pause that the authority asked for keeps its length.

    A clock that was days ahead is the likely cause of the attempt and of its failure, which so ends.
    """
    if name.failed_at > now + WRONG_CLOCK:
        asked = name.retry_after - name.failed_at
        name = replace(_only_limits(name), order=name.order, retry_after=now + asked if asked > 0 else 0)
    return replace(
        name,
        retry_after=0 if name.retry_after > now + WRONG_CLOCK + limits.MAX_RETRY_AFTER else name.retry_after,
        validations=limits.VALIDATIONS.redated(name.validations, now),
        certificates=limits.CERTIFICATES.redated(name.certificates, now),
        orders=limits.ORDERS.redated(name.orders, now),
    )


def _with_early_retry(name: AcmeName) -> AcmeName:
    return replace(name, retry_at=limits.early_retry_at(name))


def _matters(name: AcmeName, now: int) -> bool:
    until = max(name.retry_after, name.validations, name.certificates, name.orders)
    return name.order is not None or name.failures > 0 or until > now


def _only_limits(name: AcmeName) -> AcmeName:
    return replace(
        name, order=None, failures=0, failed_at=0, reason="", retry_at=0, dns_digest="", dns_changed_at=0
    )


def _with(state: AcmeState, *changed: AcmeName) -> AcmeState:
    names = {each.host: each for each in (*state.names, *changed)}
    kept = [each for host, each in sorted(names.items()) if each != AcmeName(host=host)]
    return replace(state, names=tuple(_shortened(kept)))


def _shortened(names: list[AcmeName]) -> Iterable[AcmeName]:
    most = min(_MAX_REASON, _MAX_REASONS // (sum(bool(each.reason) for each in names) or 1))
    return (replace(each, reason=each.reason[:most]) if len(each.reason) > most else each for each in names)
