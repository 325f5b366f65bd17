"""These problems announce the end of the root CA and of users' tokens. Pure."""

import shlex
from collections.abc import Iterator
from functools import partial

from cluster.objects import RootCA, User
from cluster.pki.validity import ROOT_NOTICE, end_of, root_fault, utc
from cluster.seams import SECOND
from cluster.values.problem import Area, Kind, Level, Problem
from manager.ca.root import signing
from manager.explain.formatting import sentence, span
from manager.problems.snapshot import Detector, Snapshot

_DAY = 24 * 3600 * SECOND
ROOT_URGENT = 7 * _DAY
TOKEN_NOTICE = 21 * _DAY
"""A token's end is announced so long before, but only in the last quarter of its life."""
SHORT_LIVED = 28 * _DAY
"""A token that was made for less than this is meant to end."""
EXPIRED_SHOWN = 7 * _DAY

ROOT_EXPIRES = Kind(
    "root-ca-expires",
    "cluster",
    Area.QUORUM,
    Level.WARNING,
    meaning=f"The root CA ends within {ROOT_NOTICE // _DAY} days, or is not valid now. It is critical from "
    f"{ROOT_URGENT // _DAY} days before its end.",
    cure="Run `docker swarm ca --rotate`, with `--ca-cert` and `--ca-key` for a root of your own.",
    ended="The root CA is no longer near its end.",
    critical_from=1,
)
TOKEN_EXPIRES = Kind(
    "token-expires",
    "user",
    Area.CLUSTER,
    Level.WARNING,
    meaning=f"A token that was made for {SHORT_LIVED // _DAY} days or more is in the last quarter of its "
    f"life and ends within {TOKEN_NOTICE // _DAY} days, or has ended in the last {EXPIRED_SHOWN // _DAY}. A "
    "user who is restricted to stacks sees it for users of the same stacks.",
    cure="An admin makes the next with `shoal user token NAME`, or removes the user.",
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
            "If `date -u` on the managers is wrong, set their clocks. Otherwise run "
            "`docker swarm ca --rotate --detach` on the leader. If there is none, first run "
            "`docker swarm init --force-new-cluster` on one manager."
        )
        yield problem(sentence(f"{fault}, so no node can connect"), advice, severity=2)
    elif fault := root_fault(root.certificate, now):
        advice = (
            "On each node whose `docker info` shows an error, run the command that "
            "`docker swarm join-token worker` prints now; it keeps its id. Remove the nodes that are gone."
        )
        yield problem(sentence(f"{fault}, and some nodes don't have the new one yet"), advice, severity=2)
    elif (first := min(end, end_of(next_root))) - now < ROOT_NOTICE:
        text = f"The root CA expires in {span(first - now)}, at {utc(first)}. Then no node can connect."
        waiting = "Its rotation waits for nodes: bring back or remove those that `shoal node ls` shows down."
        advice = ROOT_EXPIRES.cure if first == end_of(next_root) else waiting
        yield problem(text, advice, severity=int(first - now < ROOT_URGENT))


def _of_token(user: User, now: int) -> Iterator[Problem]:
    left, notice = user.expires_at - now, min(TOKEN_NOTICE, user.lifetime // 4)
    if user.token and user.lifetime >= SHORT_LIVED and -EXPIRED_SHOWN < left < notice:
        when, name = f"expires in {span(left)}," if left > 0 else "expired", shlex.quote(user.name)
        yield Problem(
            f"token/{user.name}",
            f"The token of user {user.name} {when} at {utc(user.expires_at)}.",
            f"An admin replaces it with `shoal user token {name}`, or runs `shoal user rm {name}`.",
            severity=int(left <= 0),
            kind=TOKEN_EXPIRES,
            subject=user.name,
        )


DETECTOR = Detector((ROOT_EXPIRES, TOKEN_EXPIRES), _detect)
