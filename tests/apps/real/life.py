"""The events of an application's life. Each happens under traffic, and must lose no acknowledged write."""

import itertools
import re
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from tests.apps.real.application import Defect, Edit
from tests.apps.real.project import DEPLOY, Project, version_of
from tests.apps.real.traffic import Outcome, Traffic, Visit, Visits
from tests.apps.stack import soon

_CANCEL_ADVICE = re.compile(r"`(shoal cancel[^`]*)`")


class Life:
    """After a failed request the life goes on, so that one run shows them all; `complaints` has them."""

    def __init__(self, project: Project, rate: float) -> None:
        self.project = project
        self.application = project.application
        self.cluster = project.cluster
        self.traffic = Traffic(project, rate)
        self.complaints: list[str] = []
        self._versions = itertools.count(2)
        self._good_versions = [1]
        """The last one should serve."""
        self._upgrades: list[Edit] = []

    def live(self, good_releases: int, defects: Iterable[Defect] = Defect) -> None:
        """Go through every event, with a bad release for each defect."""
        try:
            self.first_deployment()
            for defect in defects:
                self.bad_release(defect)
            self.database_upgrade()
            for service in dict.fromkeys((self.application.server, self.application.database)):
                self.crash(service)
            self.reboot()
            self.drain()
            for _ in range(good_releases):
                self.good_release()
            self.rollback()
        except BaseException:
            self._show_state()
            raise
        assert not self.complaints, "\n".join(self.complaints)

    # --- planned events: no new request may fail ----------------------------------------------------------

    def first_deployment(self) -> None:
        self.project.install()
        with self._planned("after the first deployment"):
            self._assert_last_good_version_serves()

    def good_release(self) -> None:
        version = next(self._versions)
        self.project.check_out(self.application.version(version), *self._upgrades)
        with self._planned("a good release"):
            self.project.run(DEPLOY)
            self._good_versions.append(version)
            self._assert_last_good_version_serves()

    def database_upgrade(self) -> None:
        before = self.project.task(self.application.database)
        self._upgrades.append(self.application.upgrade)
        self.project.check_out(self.application.version(self._good_versions[-1]), *self._upgrades)
        with self._planned("a database upgrade"):
            self.project.run(DEPLOY)
        assert self.project.task(self.application.database)["ID"] != before["ID"]

    def drain(self) -> None:
        """Drain the server's host, and then the database's if that is another one."""
        services = (self.application.server, self.application.database)
        for host in dict.fromkeys(map(self.project.host, services)):
            with self._planned(f"a drain of {host}"):
                self.project.run(f"shoal node update --availability drain {host}")
                soon(f"{host} runs nothing", lambda host=host: not self.cluster.client(host).api.containers())
                self._await_all_services()
            self.project.run(f"shoal node update --availability active {host}")

    def rollback(self) -> None:
        with self._planned("a rollback"):
            self.project.run("shoal rollback --yes")
            self._good_versions.pop()
            self._assert_last_good_version_serves()

    # --- accidents: requests may fail, but the site must come back ----------------------------------------

    def bad_release(self, defect: Defect) -> None:
        """The command must fail and leave the last good release serving.

        The release that crashes also brings the one-way upgrades, which must stay. Shoal does not end a
        silent task that has data, so the owner of that release types the cancel command that it prints.
        """
        upgrades = self.application.one_way_upgrades if defect is Defect.CRASH else {}
        self._upgrades += upgrades.values()
        version = self.application.version(next(self._versions))
        self.project.check_out(version, *self._upgrades, self.application.defects[defect])
        cancelled = False

        def cancel_if_advised(line: str) -> None:
            nonlocal cancelled
            if defect is Defect.SILENCE and not cancelled and (advice := _CANCEL_ADVICE.search(line)):
                cancelled = True
                self.project.run(advice[1])

        with self._event(f"a release that {defect.value}"):
            result = self.project.attempt(DEPLOY, cancel_if_advised)
            assert result.code == (1 if cancelled else 3), result.output
            self._assert_last_good_version_serves()
        for service, upgrade in upgrades.items():
            image = self.project.task(service)["Spec"]["ContainerSpec"]["Image"]
            assert f"image: {image}" == upgrade.new, result.output

    def crash(self, service: str) -> None:
        """Kill the service's program. Once its successor is on a node, new requests must wait for it."""
        task, name = self.project.task(service), self.project.full_name(service)
        host, pid = self.cluster.host_of(task), self.cluster.container(task)["State"]["Pid"]

        def has_successor() -> bool:
            others = [each for each in self.cluster.tasks(name) if each["ID"] != task["ID"]]
            return any(each["Status"]["State"] in ("ready", "starting", "running") for each in others)

        with self._event(f"a crash of {service}") as visits:
            self.cluster.playground.run(host, ["sh", "-c", f"kill -KILL {pid}"]).check_returncode()
            soon(f"{service} has a successor", has_successor)
            noticed = time.time()
            self._await_all_services()
        refused = [visit for visit in visits.having(Outcome.FAILED) if visit.answer.sent > noticed]
        self._complain(f"requests failed while {service} was restarted", refused)

    def reboot(self) -> None:
        """The database's host loses its power, and boots at once."""
        database = self.application.database
        task = self.project.task(database)
        host = self.cluster.host_of(task)
        with self._event(f"a reboot of {host}"):
            self.cluster.playground.kill(host)
            self.cluster.playground.start(host)
            soon("the database is back", lambda: self.project.task(database)["ID"] != task["ID"])
            self._await_all_services()

    # --- what holds for all events ------------------------------------------------------------------------

    @contextmanager
    def _event(self, name: str) -> Iterator[Visits]:
        begun = time.monotonic()
        try:
            with self.traffic.flowing() as visits:
                yield visits
                visits.await_steady()
        finally:
            print(f"{self.application.name}, {name} ({time.monotonic() - begun:.0f} s): {visits.summary()}")
        self._assert_last_good_version_serves()
        # A queue's worker may be behind.
        soon(f"{name}: every acknowledged write is stored", lambda: self.traffic.lost_writes() == [])

    @contextmanager
    def _planned(self, name: str) -> Iterator[None]:
        begun = time.time()
        with self._event(name) as visits:
            yield
        self._complain(f"{name}: new requests failed", visits.having(Outcome.FAILED))
        lost = visits.having(Outcome.LOST_CONNECTION)
        if lost and (errors := self.application.failed_connects(self.project, begun)):
            self._complain(f"{name}: requests failed, and so did a new connection: {errors[0]}", lost)

    def _complain(self, what: str, visits: list[Visit]) -> None:
        if visits:
            self.complaints.append("\n  ".join([f"{what} ({len(visits)}), such as", *map(str, visits[:5])]))
            print(self.complaints[-1])

    def _assert_last_good_version_serves(self) -> None:
        for address in self.project.addresses:
            answer = self.project.ask(self.application.front_page, address)
            assert version_of(answer) == self._good_versions[-1], answer

    def _services(self) -> list[str]:
        services = self.cluster.client().api.services()
        return [each["Spec"]["Name"].removeprefix(self.project.full_name("")) for each in services]

    def _await_all_services(self) -> None:
        for service in soon("the services are listed", self._services):
            self.project.task(service)

    def _show_state(self) -> None:
        self.project.attempt(f"timeout 30 shoal stack ps --no-trunc {self.application.name}")
        self.project.attempt("timeout 30 shoal compose logs --tail 20")
        print(self.cluster.troubles())
