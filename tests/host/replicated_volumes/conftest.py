"""Nodes whose disk images are unmounted after each test."""

import pytest

from shoal.tools.install.remains import unmount_below
from shoal.tools.playground.namespaces import MS_SHARED
from tests.host.replicated_volumes.nodes import Node
from worker.syscalls import MS_BIND, mount


@pytest.fixture
def node(tmp_path):
    """Makes a node by name; with `size`, on a disk of its own that is so small."""
    nodes = {}
    # Shared, as a host's mounts are: namespaces that other tests make meanwhile let go of the images, too.
    mount(str(tmp_path), str(tmp_path), "", MS_BIND)
    mount("", str(tmp_path), "", MS_SHARED)

    def make(name, size=""):
        (root := tmp_path / name).mkdir()
        if size:
            mount("tmpfs", str(root), "tmpfs", data=f"size={size}")
        return Node(root, name, nodes)

    yield make
    unmount_below(tmp_path)
