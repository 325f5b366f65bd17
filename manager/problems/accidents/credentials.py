"""Warns before the root CA or a user's token expires. Pure."""

import shlex
from collections.abc import Iterator
from functools import partial

from cluster.objects import RootCA, User
from cluster.pki.validity import ROOT_NOTICE, end_of, root_fault, utc
from cluster.seams import SECOND
from cluster.values.problem import Area, Kind, Level, Problem
from cluster.values.quantities import span
from manager.ca.root import signing
from manager.explain.formatting import sentence
from manager.problems.snapshot import Detector, Snapshot

_DAY = 24 * 3600 * SECOND
ROOT_URGENT = 7 * _DAY
TOKEN_NOTICE = 21 * _DAY
"""How long before a token expires the warning starts, at most a quarter of the token's lifetime."""
SHORT_LIVED = 28 * _DAY
"""Tokens with a shorter lifetime are meant to expire, so they cause no warning."""
EXPIRED_SHOWN = 7 * _DAY

ROOT_EXPIRES = Kind(
    "root-ca-expires",
    "cluster",
    Area.QUORUM,
    Level.WARNING,
    meaning=f"The cluster's root CA certificate expires within {ROOT_NOTICE // _DAY} days, or is currently "
    f"not valid. The problem becomes critical {ROOT_URGENT // _DAY} days before the certificate expires.",
    cure="Run `docker swarm ca --rotate`. To use your own root CA, add `--ca-cert` and `--ca-key`.",
    ended="The root CA is no longer about to expire.",
    critical_from=1,
)
TOKEN_EXPIRES = Kind(
    "token-expires",
    "user",
    Area.CLUSTER,
    Level.WARNING,
    meaning=f"A user's token expires within {TOKEN_NOTICE // _DAY} days, or expired in the last "
    f"{EXPIRED_SHOWN // _DAY} days. Only tokens issued for {SHORT_LIVED // _DAY} days or more are reported, "
    "and not before the last quarter of their lifetime. Users who are restricted to stacks see this "
    "problem only for users of the same stacks.",
    cure="As an admin, issue a new token with `shoal user token NAME`, or remove the user.",
    ended="The token of user {subject} is no longer about to expire.",
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    if (cluster := snapshot.view.cluster()) is None:
        return
    if cluster.root_ca.certificate:
        yield from _of_root(cluster.root_ca, snapshot.now)
    for user in cluster.users:
        if not snapshot.who or {*user.stacks} == {*snapshot.who}:
            yield from _of_token(user, snapshot.now)


def _of_root(root: RootCA, now: int) -> Iterator[Problem]:
    problem = partial(Problem, "root-ca", kind=ROOT_EXPIRES, subject="root CA")
    end, next_root = end_of(root.certificate), signing(root).certificate
    if fault := root_fault(next_root, now):
        advice = (
            "If `date -u` on the managers is wrong, set their clocks. Otherwise run `docker swarm ca "
            "--rotate --detach` on the leader. If there is no leader, first run `docker swarm init "
            "--force-new-cluster` on one manager."
        )
        yield problem(sentence(f"{fault}, so no node can connect"), advice, severity=2)
    elif fault := root_fault(root.certificate, now):
        advice = (
            "On each node whose `docker info` shows an error, run the command that `docker swarm "
            "join-token worker` prints now. The node keeps its ID. Remove the nodes that no longer exist."
        )
        yield problem(sentence(f"{fault}, and some nodes don't have the new one yet"), advice, severity=2)
    elif (first := min(end, end_of(next_root))) - now < ROOT_NOTICE:
        text = (
            f"The root CA expires in {span(first - now)}, at {utc(first)}. After that, no node can connect."
        )
        waiting = (
            "The CA rotation waits for nodes that are down. Find them with `shoal node ls`, and start or "
            "remove them."
        )
        advice = ROOT_EXPIRES.cure if first == end_of(next_root) else waiting
        yield problem(text, advice, severity=int(first - now < ROOT_URGENT))


def _of_token(user: User, now: int) -> Iterator[Problem]:
    left, notice = user.expires_at - now, min(TOKEN_NOTICE, user.lifetime // 4)
    if user.token and user.lifetime >= SHORT_LIVED and -EXPIRED_SHOWN < left < notice:
        when, name = f"expires in {span(left)}," if left > 0 else "expired", shlex.quote(user.name)
        yield Problem(
            f"token/{user.name}",
            f"The token of user {user.name} {when} at {utc(user.expires_at)}.",
            f"As an admin, issue a new token with `shoal user token {name}`, or remove the user with `shoal "
            f"user rm {name}`.",
            severity=int(left <= 0),
            kind=TOKEN_EXPIRES,
            subject=user.name,
        )


DETECTOR = Detector((ROOT_EXPIRES, TOKEN_EXPIRES), _detect)
