"""`shoal exec`, `cp` and `forward` reach a task on host3 through the manager on host2."""

import fcntl
import os
import signal
import socket
import struct
import termios
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, eventually
from tests.support.tunnels import ECHO, begun, ending, exchange, line, local_port, ran

pytestmark = pytest.mark.playground

THERE = ("--constraint", "node.hostname==host3")


@pytest.fixture
def cluster(healthy: Cluster) -> Cluster:
    """Three managers: the streams pass a follower."""
    return healthy


def test_a_command_has_input_signals_and_an_exit_code_and_ends_with_its_client(cluster: Cluster) -> None:
    (task,) = cluster.run("web", *THERE)
    script = "echo $(id -u) $PWD $A; wc -c; echo oh >&2; exit 7"
    options = ("-u", "33", "-w", "/etc", "-e", "A=b c")
    said = ran(cluster, "exec", *options, "web.1", "sh", "-c", script, data=bytes(5 << 20))
    assert said == (7, b"33 /etc b c\n5242880\n", "oh\n")
    code, _, errors = ran(cluster, "exec", task["ID"][:12], "nothing")
    assert code == 127
    assert "can't run nothing" in errors

    with open("/dev/zero", "rb") as endless:  # a signal overtakes input that the command does not read
        script = "trap 'exit 9' TERM; sh -c 'echo up; exec sleep 1000' & wait"  # it is there by then
        with begun(cluster, "exec", "web", "sh", "-c", script, stdin=endless) as client:
            assert line(client) == "up"
            client.send_signal(signal.SIGTERM)
            assert client.wait(30) == 9

    with begun(cluster, "exec", "web", "sh", "-c", "trap '' HUP; sleep 1001 & echo up; sleep 1001") as client:
        assert line(client) == "up"
    eventually("its processes are gone", lambda: "sleep 100" not in cluster.enter(task, "ps"))

    with begun(cluster, "exec", "web", "sh", "-c", "echo up; sleep 1000") as client:
        assert line(client) == "up"
        cluster.docker("service", "rm", "web")
        code, errors = ending(client)
        assert code == 1
        assert "has ended" in errors


def test_a_shell_has_the_terminal_and_its_size(cluster: Cluster) -> None:
    cluster.run("web", *THERE)
    ours, theirs = os.openpty()

    def shows(typed: bytes, wanted: bytes) -> None:
        os.write(ours, typed)
        seen = b""
        while wanted not in seen:
            seen += os.read(ours, 4096)

    try:
        fcntl.ioctl(ours, termios.TIOCSWINSZ, struct.pack("HHHH", 31, 97, 0, 0))
        before = termios.tcgetattr(theirs)
        with begun(cluster, "exec", "web", stdin=theirs, stdout=theirs) as client:
            shows(b"", b"# ")
            shows(b"stty size\r", b"31 97")
            fcntl.ioctl(ours, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 120, 0, 0))
            shows(b"until stty size | grep ^40; do sleep 0.1; done\r", b"40 120")
            os.write(ours, b"exit 4\r")
            assert ending(client) == (4, "")
        assert termios.tcgetattr(theirs) == before
    finally:
        os.close(ours)
        os.close(theirs)


def test_files_go_both_ways_and_only_whole(cluster: Cluster, tmp_path: Path) -> None:
    (task,) = cluster.run("web", *THERE)
    content, site = os.urandom(3 << 20), tmp_path / "site"
    (site / "deep").mkdir(parents=True)
    (site / "deep" / "ä b").write_bytes(content)
    (site / "link").symlink_to("deep/ä b")
    for source in (f"{site}", f"{site}", f"{site}/deep/."):  # as /pages, into it, and only the content
        assert ran(cluster, "cp", source, "web:/pages") == (0, b"", "")
    assert cluster.enter(task, "ls -A /pages | cat").splitlines()[:3] == ["deep", "link", "site"]
    assert ran(cluster, "cp", "web:/pages", f"{tmp_path}/back") == (0, b"", "")
    assert (tmp_path / "back" / "site" / "link").readlink() == Path("deep/ä b")
    assert (tmp_path / "back" / "ä b").read_bytes() == content
    assert ran(cluster, "cp", "-L", "web:/pages/link", f"{tmp_path}/")[0] == 0
    assert not (tmp_path / "link").is_symlink()
    assert "has no /nothing" in ran(cluster, "cp", "web:/nothing", str(tmp_path))[2]

    archive = ran(cluster, "cp", "web:/pages/deep", "-")[1]
    code, _, errors = ran(cluster, "cp", "-", "web:/pages", data=archive[: 2 << 20])
    assert code, errors
    assert cluster.enter(task, "ls -A /pages/deep | wc -l; cat /pages/deep/* | wc -c") == f"1\n{len(content)}"


def test_connections_are_forwarded_and_follow_an_update(cluster: Cluster) -> None:
    page = (
        "hostname > /index.html; httpd -p 127.0.0.1:80 -h /; exec "
        + " ".join(ECHO[1:-1])
        + " 'cat; hostname'"
    )
    (old,) = cluster.run("web", *THERE, "--hostname", "old", "--", "sh", "-c", page)
    eventually("it listens", lambda: ":7 " in cluster.enter(old, "netstat -ltn"))
    with begun(cluster, "forward", "0:web:7", "0:web:80", "0:web:9") as client:
        echo, http, closed = local_port(client), local_port(client), local_port(client)
        assert exchange(http, b"GET / HTTP/1.0\r\n\r\n").endswith(b"old\n")
        with pytest.raises(OSError, match=r"reset|not connected"):
            exchange(closed)
        held = [socket.create_connection(("127.0.0.1", http)) for _ in range(140)]  # more than one tunnel's
        with ThreadPoolExecutor(4) as pool:
            answers = list(pool.map(lambda n: exchange(echo, b"%d " % n), range(20)))
        assert answers == [b"%d old\n" % n for n in range(20)]
        for sock in held:
            with sock, sock.makefile("rb") as answer:
                sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
                assert answer.read().endswith(b"old\n")
        cluster.update("web", "--hostname", "new")
        eventually("the new task answers", lambda: answer_of(echo) == b"new\n")
        cluster.docker("service", "rm", "web")
        code, errors = ending(client)
        assert code == 1
        assert "can't connect to port 9 of task web.1." in errors
        assert "no service or task web" in errors


def answer_of(port: int) -> bytes:
    try:
        return exchange(port)
    except OSError:  # the task runs, and does not listen yet
        return b""


def test_a_team_enters_its_own_tasks_with_their_power_while_it_has_the_right(
    cluster: Cluster, tmp_path: Path
) -> None:
    shop = ("--label", "com.docker.stack.namespace=shop")
    cluster.create("shop_agent", *shop, "--network", "host")
    cluster.create("other")
    (task,) = cluster.run("shop_web", *shop, "--user", "33", *THERE)
    cluster.running("shop_agent", 1)
    setup = "mkdir -m 777 /open; echo hidden > /open/root; chmod 640 /open/root"
    assert ran(cluster, "exec", "-u", "0", "shop_web", "sh", "-c", setup)[0] == 0
    made = ran(cluster, "user", "create", "tina", "--role=deployer", "--stack=shop", "--allow=exec,cp")
    tina = {"token": made[1].decode().strip()}
    try:
        assert "it takes the right forward" in ran(cluster, "forward", "0:shop_web:80", **tina)[2]
        assert "no service or task other" in ran(cluster, "exec", "other", "true", **tina)[2]
        assert "it has the network host" in ran(cluster, "exec", "shop_agent", "true", **tina)[2]
        assert "only an admin" in ran(cluster, "exec", "-u", "0", "shop_web", "true", **tina)[2]
        assert ran(cluster, "exec", "shop_web", "mysql -pword", **tina)[0] == 127
        assert "Permission denied" in ran(cluster, "cp", "shop_web:/open/root", str(tmp_path), **tina)[2]
        (tmp_path / "file").write_text("mine")
        assert "Permission denied" in ran(cluster, "cp", f"{tmp_path}/file", "shop_web:/etc", **tina)[2]
        assert ran(cluster, "cp", "-a", f"{tmp_path}/file", "shop_web:/open", **tina) == (0, b"", "")
        assert cluster.enter(task, "stat -c %u /open/file") == "33"
        with begun(cluster, "exec", "shop_web", "sh", "-c", "echo up; sleep 1000", **tina) as client:
            assert line(client) == "up"
            assert ran(cluster, "user", "update", "tina", "--allow", "cp")[0] == 0
            code, errors = ending(client)
            assert code == 1
            assert "revoked" in errors
        eventually("its process is gone", lambda: "sleep 1000" not in cluster.enter(task, "ps"))
        records = cluster.curl("host3", "GET", '/shoal/audit?filters=%7B"user":%5B"tina"%5D%7D')[1]
        uses = [(each["Action"], each["Differences"][-1].startswith("refused")) for each in records]
        refused = [(action, True) for action in ("forward", "exec", "exec", "exec", "exec", "cp", "cp")]
        assert "pword" not in str(records)
        assert uses == [*refused, ("cp", False), ("exec", False)]
    finally:
        cluster.curl("host1", "DELETE", "/shoal/users/tina")


@pytest.mark.long
def test_a_service_that_does_not_run_has_its_volumes_reached(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "compose.yml").write_text(
        """
        name: idle
        services:
          app:
            image: busybox
            pull_policy: never
            init: true
            restart: always
            command: sh -c 'cat /data/app.yaml && exec sleep 1000'
            volumes: ["./files:/data"]
            user: "33"
        """
    )

    def compose(*words: str, token: str = "") -> tuple[int, bytes, str]:
        return ran(cluster, "compose", *words, cwd=tmp_path, token=token)

    script = "chown 33 /data; echo made > /data/made; ln -s /etc /data/etc; umask 077; echo key > /data/key"
    assert compose("run", "-u", "0", "app", "sh", "-c", script)[0] == 0
    assert compose("fetch")[0] == 0
    assert [each.name for each in (tmp_path / "files").iterdir()] == ["made"]
    assert compose("cp", "app:/data/key", "key")[0] == 0
    assert (tmp_path / "key").read_text() == "key\n"
    for outside in ("app:/tmp/key", "app:/data/etc/key"):
        assert "is in no volume" in compose("cp", "key", outside)[2]

    made = ran(cluster, "user", "create", "ida", "--role=viewer", "--stack=idle", "--allow=run,cp")
    try:
        ida = made[1].decode().strip()
        assert "Permission denied" in compose("cp", "app:/data/key", "-", token=ida)[2]
        assert compose("cp", "key", "app:/data/put", token=ida)[0] == 0
        assert compose("run", "app", "stat", "-c", "%u", "/data/put", token=ida)[:2] == (0, b"33\n")
    finally:
        ran(cluster, "user", "rm", "ida")

    assert compose("up", "-d")[0] == 1
    assert compose("run", "app", "cp", "/data/put", "/data/app.yaml")[0] == 0
    eventually("the service recovers", lambda: compose("exec", "app", "cat", "/data/app.yaml")[1] == b"key\n")
