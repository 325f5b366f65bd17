"""Notification channels that keep failing, or that a restore has paused, are problems."""

from cluster.objects.notifications import Told
from cluster.values.problem import Area, Kind, Level, Problem
from manager.problems.snapshot import Detector, Snapshot
from manager.store import View

FAILING = Kind(
    "channel-failing",
    "channel",
    Area.CLUSTER,
    Level.WARNING,
    "Three deliveries in a row to a notification channel have failed. The other channels are notified.",
    "Run `shoal notify ls` to see the server's error. Fix the cause, or add the channel again with another "
    "URL. Then run `shoal notify test NAME`.",
    "Notification channel {subject} no longer fails.",
    admins_only=True,
)
PAUSED = Kind(
    "channels-paused",
    "cluster",
    Area.CLUSTER,
    Level.WARNING,
    "Notifications are paused because the cluster was restored from a backup.",
    "Once the original cluster is permanently shut down, run `shoal notify resume`.",
    "No notification channel is paused any more.",
    admins_only=True,
)


def channel_key(name: str) -> str:
    """Return the key of a channel's problem."""
    return f"channel/{name}"


def channel_problems(view: View) -> list[Problem]:
    """Describe each failing channel, and the paused ones together."""
    cluster = view.cluster()
    channels = cluster.channels if cluster else ()
    problems = [
        Problem(
            channel_key(each.name),
            f"Notification channel {each.name} keeps failing: {each.error.rstrip('.')}.",
            f"To try the channel again, run `shoal notify test {each.name}`.",
            # Its server's reason may echo what tasks printed.
            plain=f"Notification channel {each.name} keeps failing." if each.include_output else "",
            kind=FAILING,
            subject=each.name,
        )
        for each in channels
        if each.error
    ]
    if paused := ", ".join(each.name for each in channels if each.paused):
        text = f"Notification channels are paused, because the cluster was restored (channels: {paused})."
        problems.append(Problem("channels/paused", text, PAUSED.cure, kind=PAUSED))
    return problems


def _outcome(snapshot: Snapshot, told: Told) -> str:
    cluster = snapshot.view.cluster()
    gone = told.subject and cluster and all(each.name != told.subject for each in cluster.channels)
    return f"Notification channel {told.subject} was removed." if gone else ""


DETECTOR = Detector((FAILING, PAUSED), lambda at: () if at.who else channel_problems(at.view), _outcome)
