"""Restart a quick daemon as `systemctl restart shoald` does. A playground's host has no systemd."""

from tests.support.cluster import Cluster
from tests.support.quick_timers import STAND_INS

_SYSTEMCTL = f"""
mkdir -p {STAND_INS}; cd {STAND_INS}
cat >systemctl <<'END'
#!/bin/sh
[ "$1" != list-jobs ] || echo 1 shoald.service restart running | tee {STAND_INS}/answer
END
chmod +x systemctl
"""


def restart_announced(cluster: Cluster, host: str) -> None:
    """The managers then wait a minute for the node. With a manager, a slow machine needs half of that."""
    place = cluster.playground
    place.run(host, ["sh", "-ec", _SYSTEMCTL]).check_returncode()
    try:
        place.restart_daemon(host)
        assert place.run(host, ["cat", f"{STAND_INS}/answer"]).stdout, "shoald has not asked systemd"
    finally:
        place.run(host, ["rm", "-r", STAND_INS]).check_returncode()
