"""Start a member of etcd. One without data has forgotten its votes, so it joins as a new member."""

import json
import os
import socket
import subprocess
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

NAME = socket.gethostname()
PEERS = {name: f"http://{name}:2380" for name in ("etcd-1", "etcd-2", "etcd-3")}
OTHERS = [name for name in PEERS if name != NAME]
DATA = Path("/data/etcd")
WITNESS = DATA / "witness"
"""Each start renews this empty file. Copying it keeps its modification time, but not its change time."""


def member_ids() -> dict[str, int]:
    """Return the members' ids by their addresses; nothing if the others don't know of a cluster that ran."""
    for name in OTHERS:
        socket.gethostbyname(name)  # a member that does not run may be the one that knows
    for name in OTHERS:
        with suppress(OSError), urllib.request.urlopen(f"http://{name}:2380/members", timeout=5) as answer:
            members = json.load(answer)
            if any(each.get("clientURLs") for each in members):
                return {each["peerURLs"][0]: each["id"] for each in members}
    return {}


def join() -> str:
    """Take the place of the member that had this name, if there is a cluster. Return the cluster's state."""
    if not (ids := member_ids()):
        if any(DATA.parent.glob("etcd-before-*")):
            raise ConnectionError("they have not started the cluster yet")
        return "new"
    member = ["etcdctl", "--endpoints", ",".join(f"{name}:2379" for name in OTHERS), "member"]
    if PEERS[NAME] in ids:
        subprocess.run([*member, "remove", f"{ids[PEERS[NAME]]:x}"], check=True)
    subprocess.run([*member, "add", NAME, "--peer-urls", PEERS[NAME]], check=True)
    return "existing"


def was_copied() -> bool:
    """Return whether the data was restored or moved since this member last started."""
    return WITNESS.exists() and WITNESS.stat().st_ctime > WITNESS.stat().st_mtime + 1


# A backup copies the members at different moments. The two older copies could elect a leader that lacks what
# the newest has committed. So one member joins anew: the other two need each other's vote, and the newer
# of them wins.
if NAME == "etcd-3" and was_copied():
    DATA.rename(f"{DATA}-before-{time.time():.0f}")
state = "existing" if (DATA / "member/wal").exists() else ""
while not state:
    try:
        state = join()
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"waiting for {' and '.join(OTHERS)}: {error}", flush=True)
        time.sleep(1)  # the other members may start later

DATA.mkdir(mode=0o700, exist_ok=True)
WITNESS.touch()
options = {
    "name": NAME,
    "data-dir": DATA,
    "listen-peer-urls": "http://0.0.0.0:2380",
    "listen-client-urls": "http://0.0.0.0:2379",
    "initial-advertise-peer-urls": PEERS[NAME],
    "advertise-client-urls": f"http://{NAME}:2379",
    "initial-cluster": ",".join(f"{name}={url}" for name, url in PEERS.items()),
    "initial-cluster-state": state,
    "auto-compaction-retention": "1h",
}
os.execvp("etcd", ["etcd", *(f"--{key}={value}" for key, value in options.items())])  # noqa: S606
