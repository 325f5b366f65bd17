"""A project's pages and headers reach its visitors, and its maintenance outlasts deployments and restarts."""

from pathlib import Path

import pytest

from tests.manual.blocks import block
from tests.manual.reader import at_a_host
from tests.support.cluster import eventually, playground
from tests.support.haproxy import daemon_with_haproxy

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]

COMPOSE = """\
name: blog
services:
  web:
    image: busybox
    pull_policy: never
    init: true
    command: sh -c "mkdir /www; echo hello > /www/index.html; exec httpd -f -p 80 -h /www"
    ports: ["8080:80"]
    x-shoal:
      http:
        host: blog.test
        compress: true
        error-page: ./error.html
        headers: {X-Frame-Options: DENY}
"""
DEPLOY = "shoal deploy --yes 2>&1"


def test_a_site_in_maintenance(archive: Path, tmp_path: Path) -> None:
    with daemon_with_haproxy() as daemon, playground(hosts=1, managers=1, daemon=daemon) as cluster:

        def shows(text: str) -> None:
            curl = ("curl", "-si", "-m5", "--compressed", "-HHost: blog.test", cluster.address("host1"))
            eventually(text, lambda: text in cluster.from_client(*curl).stdout)

        cluster.load(archive)
        reader = at_a_host(cluster.playground, tmp_path)
        try:
            reader.run(f"cat > compose.yml <<'END'\n{COMPOSE}END\n")
            reader.run("(seq 25000; echo '<p>first {{message}}') > error.html")
            reader.run(f"shoal ingress enable && {DEPLOY}")
            shows("content-encoding: gzip")
            reader.run(block("docs/how-to/ingress.md", "shoal maintenance on").text)
            said = reader.run("shoal maintenance on --message 'a < b' 2>&1")
            assert "does not cover the published ports of blog_web: 8080" in said
            shows("<p>first a &lt; b")
            shows("x-frame-options: DENY")
            visits = "(while sleep 0.3; do curl -so /dev/null -H 'Host: blog.test' 127.0.0.1; done) &"
            said = reader.run(f"sed -i s/first/second/ error.html\n{visits}\n{DEPLOY}\nkill $!")
            assert "Stack blog is in maintenance" in said
            shows("<p>second a &lt; b")
            status = reader.run("shoal status")
            assert "Stack blog is in maintenance" in status
            assert "No problems." in status
            reader.run("shoal rollback --yes")
            shows("<p>first a &lt; b")
            reader.close()
            cluster.playground.kill("host1")
            cluster.playground.start("host1")
            cluster.wait_ready(1)
            shows("<p>first a &lt; b")
            (tmp_path / "again").mkdir()
            reader = at_a_host(cluster.playground, tmp_path / "again")
            reader.run(status.split("`")[1])
            shows("hello")
        finally:
            reader.close()
