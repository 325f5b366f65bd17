"""A write's registry login is ranked among those that its service has, by the registry's answers. Pure."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from cluster.protocol.registries import NO_ANSWER, RegistryAnswer
from cluster.values.logins import account_of, chained, registry_of

MAX_LOGINS = 20
"""A service keeps so many logins for one registry."""
_MAX_REFUSED = 3
"""So many of them may be refused ones. Each is a failed attempt at the registry in every test."""
_MAX_CHAIN_BYTES = 60 << 10
"""Nodes refuse a login of more than 64 KiB."""


class Candidates(NamedTuple):
    """A service has its `own` logins for the registry of `image`, and may have those that are `shared` by
    its stack and `offered` by the client."""

    image: str
    own: tuple[str, ...]
    shared: tuple[str, ...]
    offered: tuple[str, ...]

    @property
    def kept(self) -> list[str]:
        """Return the logins that the cluster has already."""
        return list(dict.fromkeys((*self.own, *self.shared)))

    @property
    def new(self) -> list[str]:
        """Return the logins that only the client has."""
        return [login for login in self.offered if login not in self.kept]

    @property
    def to_test(self) -> list[str]:
        """Return all logins if one may displace another, and none otherwise."""
        every = [*self.kept, *self.new]
        is_settled = not self.shared and self.offered in ((), self.own[:1])
        return [] if is_settled or not self.kept or len(every) == 1 else every


class Choice(NamedTuple):
    """The nodes try these `logins` in order. `change` is for the plan. The texts name no account."""

    logins: tuple[str, ...]
    change: str = ""
    warning: str = ""


def choose(candidates: Candidates, answers: Mapping[str, RegistryAnswer], service: str) -> Choice:
    """Rank a service's candidates. `answers` has the registry's answer for each login that was tested."""
    kept, new = candidates.kept, candidates.new
    accepted = {login for login, answer in answers.items() if answer.digest}
    refused = {login for login, answer in answers.items() if answer.denied}
    # If no login passes, the registry may be refusing the leader's address and not the new login.
    useless = refused if accepted else set()
    proven = [login for login in new if login in accepted]
    unproven = [login for login in new if login not in accepted and login not in useless]
    ranked = [login for login in (*proven, *kept[:1], *unproven, *kept[1:]) if login not in useless]
    ranked += [login for login in kept if login in useless][:_MAX_REFUSED]
    while len(ranked) > MAX_LOGINS or (len(ranked) > 1 and len(chained(ranked)) > _MAX_CHAIN_BYTES):
        ranked.remove(_most_dispensable(ranked, useless))
    warnings = [_warning(candidates, ranked, answers)]
    if dropped := set(kept) - set(ranked) - useless:
        warnings.append(
            f"the service has too many logins for {registry_of(ranked[0])}, so Shoal removed {len(dropped)} "
            f"that may still work. To store your login again, run `shoal service refresh-auth {service}`"
        )
    return Choice(tuple(ranked), _change(candidates, ranked), "; ".join(filter(None, warnings)))


def _most_dispensable(ranked: Sequence[str], useless: Collection[str]) -> str:
    """Return the login that makes room: a refused one, or else neither of the first two.

    Tokens of CI jobs come in series under one account, and a login that has lasted is likely to last. So the
    account with the most logins loses its newest one.
    """
    counts = Counter(map(account_of, ranked))
    dispensable = [login for login in ranked if login in useless] or ranked[2:] or ranked[1:]
    return max(dispensable, key=lambda login: counts[account_of(login)])


def _change(candidates: Candidates, ranked: Sequence[str]) -> str:
    own = candidates.own
    if tuple(ranked) == own:
        return ""
    whose = "your" if ranked[0] in candidates.offered else "the stack's"
    registry = registry_of(ranked[0])
    if not own:
        return f"{whose} login for {registry} is stored"
    if ranked[0] == own[0]:
        return f"the main login for {registry} is unchanged, but the fallback logins change"
    return f"{whose} login for {registry} is tried first, and the previously stored login is a fallback"


def _warning(candidates: Candidates, ranked: Sequence[str], answers: Mapping[str, RegistryAnswer]) -> str:
    if not candidates.new or (login := candidates.new[0]) == ranked[0]:
        return ""
    registry, image = registry_of(login), candidates.image.partition("@")[0]
    verdict = "was refused" if answers.get(login, NO_ANSWER).denied else "could not be tested"
    fate = "is kept only as a fallback" if login in ranked else "is not stored"
    return (
        f"your login for {registry} {verdict} for {image}, and {fate}. The service uses a login that the "
        "cluster stored earlier"
    )
