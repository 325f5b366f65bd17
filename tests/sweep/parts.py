"""The parts of the sweep: what CI does not run. Each may take 30 minutes on two cores, after its set-up."""

from typing import NamedTuple

BUDGET_MINUTES = 30
BUDGET_CPU_SECONDS = 3000


class Need(NamedTuple):
    """Something that the machine must have for a part."""

    name: str
    probe: str
    """A shell command that succeeds if the machine has it."""


class Part(NamedTuple):
    """Tests that pass or fail together. Commands are shell lines, run in the clone."""

    name: str
    command: str
    needs: tuple[Need, ...] = ()
    setup: str = ""
    """Fills caches. Its time does not count against the budget."""
    files: tuple[str, ...] = ()
    """The test files that the command runs without naming them, or patterns for the pages that it reads."""


def _program(name: str, package: str = "") -> Need:
    return Need(f"the package {package or name}", f"command -v {name}")


DEBOOTSTRAP = _program("debootstrap")
QEMU_ARM = _program("qemu-system-aarch64", "qemu-system-arm")
CHROMIUM = _program("chromedriver", "chromium-driver")
MICROMAMBA = Need("micromamba", "command -v micromamba")
CRIU = Need("a CRIU that passes `criu check`", 'test -n "$(./setup/criu)"')
MANUAL = ("README.md", "docs/*.md")
RUN = ".venv/bin/python -m tests.run"
RECORDS = "build/sweep/records"
STORIES = f".venv/bin/python -m tests.compare.behaviour --records {RECORDS}"


def _tier_3(folder: str, *tests: str) -> str:
    return f"{RUN} --tier 3 " + " ".join(f"{folder}/{test}" for test in tests)


def _apps(name: str, *subjects: str) -> Part:
    return Part(name, _tier_3("tests/apps", *(f"test_{subject}.py" for subject in subjects)))


def _lives(name: str, *applications: str) -> Part:
    command = _tier_3("tests/apps/real", "test_lives.py")
    return Part(f"lives-{name}", f"{command} -k '{' or '.join(applications)}'", (MICROMAMBA,))


def _disasters(application: str, *needs: Need) -> Part:
    command = _tier_3("tests/apps/real/disasters", "test_one_host.py", "test_three_hosts.py")
    return Part(f"disasters-{application}", f"{command} -k {application}", needs)


def _manual(*functions: str) -> list[str]:
    return [f"test_manual.py::{function}" for function in functions]


def _machines(debian: str) -> list[Part]:
    """Return the parts that run on machines of one Debian release.

    Both releases boot the same kernel, so Debian 12 gets only what depends on a release's own programs.
    """
    release = f"SHOAL_MACHINES_DEBIAN={debian}"

    def part(subject: str, *tests: str, variables: tuple[str, ...] = ()) -> Part:
        name = f"{subject}-debian{debian}"
        command = " ".join((release, *variables, _tier_3("tests/machines", *tests)))
        return Part(name, command, (DEBOOTSTRAP,), f"{release} .venv/bin/python -m tests.machines.image")

    random_faults = "test_sync_faults.py::test_random_faults_lose_no_acknowledged_row"
    resync = "test_sync_faults.py::test_a_node_that_was_away_for_a_minute_gets_only_what_has_changed"
    on_both = [
        part("systemd", "test_machines.py"),
        part("updates", "test_updates.py", "test_versions.py"),
        part(
            "install",
            *_manual(
                "test_a_user_without_root_comes_from_another_machine",
                "test_shoal_is_kept_out_of_a_firewall",
                "test_bare_machines_become_a_cluster_over_ssh",
                "test_machines_move_from_docker",
            ),
        ),
        part(
            "upgrade",
            *_manual(
                "test_an_upgrade_from_the_clone",
                "test_an_upgrade_from_a_manager",
                "test_an_upgrade_warns_of_replaced_tasks_and_its_advice_keeps_them",
                "test_upgrades_from_a_manager_with_debian_packages",
            ),
        ),
    ]
    if debian == "12":
        return on_both
    return [
        *on_both,
        part("cloud", "test_cloud.py", "test_shutdown.py"),
        part("accidents", "test_accidents.py"),
        part("ansible", *_manual("test_ansible_makes_and_changes_a_cluster")),
        part("tutorial", "test_tutorial.py"),
        part("drbd-life", "test_sync_life.py"),
        part("drbd-disks", "test_sync_disks.py"),
        part("drbd-resync", "test_trio.py", resync),
        part("drbd-faults", random_faults, variables=("SEED=1", "FAULTS=15")),
    ]


PARTS = (
    Part("pythons", "make unit-pythons", (MICROMAMBA,), "make pythons"),
    Part("seeds", _tier_3("tests/simulator", "test_seeds.py::test_a_further_seed_keeps_every_promise")),
    Part(
        "recovery-seeds",
        _tier_3("tests/simulator", "test_seeds.py::test_a_database_recovers_in_a_further_seed"),
    ),
    Part("planted-bugs", _tier_3("tests/simulator", "test_seeds.py::test_a_planted_bug_is_seen")),
    Part(
        "nightly",
        _tier_3(
            "tests",
            "apps/test_large_backup.py",
            "chaos/test_engine.py",
            "playground/clients/test_prometheus.py",
            "playground/support_bundle/test_planted_secrets.py",
            "playground/test_ansible.py",
            "playground/test_encryption.py",
            "playground/test_full_disk.py",
            "playground/test_restore_undo.py",
            "playground/test_tutorial.py",
            "roots/test_debian_13.py",
            "unit/backup/test_passphrase_change.py",
        ),
        files=MANUAL,
    ),
    Part("upgrades", _tier_3("tests/playground", "test_upgrade.py", "test_restored_nodes.py")),
    Part(
        "long-faults",
        _tier_3(
            "tests",
            "host/backup/test_full_store.py",
            "playground/test_image_backups.py",
            "playground/test_lost_host.py",
            "playground/test_restore_leaders.py",
            "playground/test_scheduled_backups.py",
            "playground/test_stale_backups.py",
            "playground/test_disk_space.py",
            "playground/test_failures.py",
        ),
    ),
    Part(
        "further-faults",
        _tier_3(
            "tests",
            "apps/test_no_copies.py",
            "playground/test_ansible_changes.py",
            "playground/test_crash.py",
            "playground/test_floating_address.py",
            "playground/test_graphs.py",
            "playground/test_least_privilege.py",
            "playground/test_maintenance.py",
            "playground/test_replicated_volumes.py",
            "playground/test_routing_mesh.py",
        ),
    ),
    Part(
        "administration",
        _tier_3(
            "tests",
            "chaos/test_chaos.py",
            "playground/test_autolock.py",
            "playground/test_ca.py",
            "playground/test_certificates.py",
            "playground/test_cluster_volumes.py",
            "playground/test_doctor.py",
            "playground/test_fault_reports.py",
            "playground/test_ingress_switch.py",
            "playground/test_membership.py",
        ),
    ),
    Part(
        "clients",
        _tier_3(
            "tests/playground",
            "clients/test_ansible_modules.py",
            "test_beside_compose.py",
            "test_migrate.py",
            "test_remote_access.py",
            "test_revision_history.py",
            "test_web_page.py",
        ),
        (CHROMIUM,),
    ),
    Part(
        "swarm",
        f'rm -rf {RECORDS} && mkdir {RECORDS} && {STORIES} --dockerd "$(./setup/dockerd)" && {STORIES}',
        (_program("runc"), _program("iptables"), _program("tini-static", "tini"), MICROMAMBA),
        "./setup/dockerd",
        files=("tests/compare/behaviour/__main__.py", "docs/reference/compatibility.md"),
    ),
    Part("manual", _tier_3("tests/playground", "test_manual.py", "test_manual_story.py")),
    Part(
        "further-stories",
        _tier_3(
            "tests",
            "apps/test_everyday.py",
            "host/netplane/test_cloud.py",
            "host/netplane/test_faults.py",
            "host/playground/test_lifecycle.py",
            "playground/clients/test_logs_over_nodes.py",
            "playground/clients/test_swarms.py",
            "playground/test_http_ingress.py",
            "playground/test_local_volumes.py",
            "playground/test_placement.py",
            "playground/test_recovery.py",
            "playground/test_stacks.py",
        ),
    ),
    Part(
        "accidents",
        _tier_3(
            "tests/playground/accidents",
            "test_certificate_dates.py",
            "test_clones.py",
            "test_exhaustion.py",
            "test_kept_address.py",
            "test_moves.py",
        ),
    ),
    _apps("apps-copies", "convert_faults", "copy_faults", "import_faults", "plain_folder"),
    _apps("apps-failover", "failover", "lone_manager", "operations"),
    _apps("apps-outages", "outages", "postgres_ha"),
    _apps("apps-restores", "restore", "dump_restore"),
    Part("apps-large-volume", f"MEBIBYTES=1024 {RUN} --tier 2 tests/apps/test_plain_volume.py"),
    # At this scale, the SQLite file is too large to be compared whole in a pause.
    Part("apps-large-backup", f"BACKUP_SCALE=0.14 {RUN} --tier 3 tests/apps/test_large_backup.py"),
    Part(
        "front-door",
        _tier_3("tests/apps/real", "test_front_door.py", "test_to_https.py"),
        (MICROMAMBA, CHROMIUM),
    ),
    Part(
        "databases",
        _tier_3("tests/apps/real", "test_databases.py", "test_loads.py", "test_logins.py"),
        (MICROMAMBA,),
    ),
    Part("major-upgrades", _tier_3("tests", "apps/real/test_major_upgrade.py"), (MICROMAMBA,)),
    Part(
        "projects",
        _tier_3(
            "tests",
            "apps/real/test_checkouts.py",
            "apps/real/test_etcd.py",
            "apps/real/test_synapse.py",
            "host/manager/test_clients_and_checkouts.py",
            "playground/test_tunnels.py",
        ),
        (MICROMAMBA,),
    ),
    _lives("postgres", "django", "synapse"),
    _lives("others", "wordpress", "rabbitmq", "sqlite"),
    _disasters("django"),
    _disasters("wordpress"),
    _disasters("rabbitmq", MICROMAMBA),
    _disasters("sqlite"),
    Part(
        "criu",
        "make test-criu",
        (CRIU,),
        files=("tests/playground/test_live_migration.py", "tests/playground/test_checkpoints.py"),
    ),
    *(
        Part(
            f"minimal-debian{debian}",
            f".venv/bin/python -m tests.roots {suite} --output build/sweep/minimal-debian{debian}.txt",
            (DEBOOTSTRAP,),
            files=("tests/roots/__main__.py", "tests/unit/monitoring/test_monitoring.py"),
        )
        for debian, suite in (("13", "trixie"), ("12", "bookworm"))
    ),
    *_machines("13"),
    *_machines("12"),
    Part(
        "arm64",
        _tier_3("tests/machines", "test_arm.py"),
        (DEBOOTSTRAP, QEMU_ARM),
        ".venv/bin/python -m tests.machines.image arm",
    ),
)
