"""The only manager boots with empty state files, names them, and serves its data."""

import pytest

from tests.support.cluster import eventually, playground

pytestmark = pytest.mark.playground

FILES = (
    "engine-id",
    "swarm/state.json",
    "swarm/certificates/node.crt",
    "swarm/certificates/node.key",
    "swarm/certificates/ca.crt",
    "network/networks.json",
    "images/images.json",
    "volumes/disk/volume.json",
)


def test_a_node_with_empty_state_files_serves_again(docker_command, archive, tmp_path):
    (tmp_path / "table").write_text("rows")
    options = f"volume-opt=type=none,volume-opt=o=bind,volume-opt=device={tmp_path}"
    with playground(hosts=1, managers=1) as node:
        node.load(archive)
        (task,) = node.run("db", "--restart-delay", "0s", "--mount", f"src=disk,dst=/d,{options}")
        node.docker("network", "create", "own")
        run = ("run", "--pull", "never", "--network", "own")
        node.docker(*run, "--name", "box", "-v", "/v", "busybox", "sh", "-c", "echo kept | tee /v/f /f")
        box, host = node.inspect("container", "box"), node.playground.host("host1")
        records = [f"containers/{each['Id']}/container.json" for each in (box, node.container(task))]
        node.playground.kill("host1")
        for name in (*FILES, *records, "swarm/users.json"):
            (host.data / name).write_bytes(b"")
        node.playground.start("host1")

        eventually("the manager answers", lambda: node.attempt("node", "ls").returncode == 0)
        assert node.enter(node.replaced("db", task), "cat /d/table").strip() == "rows"
        log = host.log.read_text()
        assert not [name for name in (*FILES, *records) if name not in log]
        assert records[0] in node.refused("volume", "prune", "--force")
        assert (host.data / "containers" / box["Id"] / "upper/f").read_text() == "kept\n"
        listing, moving = node.refused("volume", "prune", "--force").split("`")[1::2]
        (anonymous,) = node.docker(*listing.split()[1:], "--quiet").split()
        node.docker(*run, "--name", "box", "-v", f"{anonymous}:/v", "busybox", "true")
        node.playground.run("host1", moving.split()[1:])
        node.docker("volume", "prune", "--force")
        assert node.docker(*run, "--volumes-from", "box", "busybox", "cat", "/v/f") == "kept"
