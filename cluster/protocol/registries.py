"""The leader asks registries through its node, which has their certificates, mirrors and helpers."""

from cluster.objects.base import Record


class RegistryQuestion(Record, frozen=True):
    """The node asks for an image's digest with exactly this login, by a HEAD request."""

    image: str
    login: str = ""
    use_helper: bool = False  # the node's credential helper may stand in for the login
    team_stack: str = ""  # a team asks, so the helper serves only the repositories granted to this stack
    outside_only: bool = False  # the user may not reach the node's loopback and link-local addresses


class RegistryAnswer(Record, frozen=True):
    """An answer has the digest or an error. `denied`: the registry has refused the login."""

    digest: str = ""
    denied: bool = False
    error: str = ""
    missing: bool = False  # the registry has accepted the login, and lacks the image


NO_ANSWER = RegistryAnswer(error="the leader's node did not answer")
