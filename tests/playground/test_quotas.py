"""A stack's quota holds against docker's own command, and its default limits reach the kernel."""

from pathlib import Path

import pytest

from tests.support.cluster import Cluster

pytestmark = pytest.mark.playground

STACK = "services: {web: {image: busybox, command: sleep infinity, stop_grace_period: 0s}}"
LIMITS = (
    "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes pids.max pids/pids.max 2>/dev/null; true"
)


def test_a_stack_has_default_limits_and_no_more_than_its_quota(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "stack.yaml"
    file.write_text(STACK)
    quota = {"Bounds": {"Tasks": 2}, "DefaultLimits": {"MemoryBytes": 64 << 20, "Pids": 50}}
    assert cluster.curl("host1", "POST", "/shoal/quotas/shop", quota)[0] == 200
    try:
        deploy = ("stack", "deploy", "--detach", "--resolve-image", "never", "-c", str(file), "shop")
        cluster.docker(*deploy)
        (task,) = cluster.running("shop_web", 1)
        assert cluster.enter(task, LIMITS).split() == [str(64 << 20), "50"]
        cluster.docker(*deploy)
        assert "PreviousSpec" not in cluster.inspect("service", "shop_web")
        refusal = cluster.refused("service", "scale", "--detach", "shop_web=3")
        assert "tasks: 2 more needed, 1 of 2 left" in refusal
    finally:
        cluster.curl("host1", "DELETE", "/shoal/quotas/shop")
