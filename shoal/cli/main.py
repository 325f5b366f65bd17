"""This is the entry point of `shoal`; it imports a command's module only when the command is called."""

import importlib
import io
import sys
from pathlib import Path
from typing import NoReturn

import click

from cluster.errors import InvalidArgument, ShoalError
from shoal.cli import systems
from shoal.cli.output import drop_unwritable_output, eprint, eprint_lines
from shoal.cli.session import Session
from shoal.version import version_option

_COMMANDS = {
    "audit": ("shoal.commands.access.audit", "audit", "Show the audit log: who changed what."),
    "backup": ("shoal.commands.backups.backup", "backup", "Manage scheduled backups."),
    "certificate": (
        "shoal.commands.networks.certificate",
        "certificate",
        "Manage the HTTPS certificates of services.",
    ),
    "cluster": (
        "shoal.commands.cluster.cluster",
        "cluster",
        "Check the managers, and back up their state.",
    ),
    "completion": ("shoal.commands.completion", "completion", "Print a shell's completion script."),
    "config": ("shoal.commands.payloads", "config", "Manage configs: files for services."),
    "cp": ("shoal.commands.tasks.cp", "cp", "Copy files between this machine and a task on any node."),
    "demo": ("shoal.tools.demo.main", "demo", "Run a demo cluster on this machine, step by step."),
    "deploy": ("shoal.deploy.command", "deploy", "Build and deploy the Compose project in this folder."),
    "doctor": (
        "shoal.tools.doctor.commands",
        "doctor",
        "Check this machine or the cluster, and suggest fixes.",
    ),
    "exec": ("shoal.commands.tasks.exec", "execute", "Run a command or a shell in a task on any node."),
    "forward": ("shoal.commands.tasks.forward", "forward", "Forward a local port to a task on any node."),
    "history": (
        "shoal.commands.stacks.history",
        "history",
        "Show the revision history of services and stacks.",
    ),
    "image": ("shoal.commands.engine.image", "image", "Manage images on this node."),
    "info": (
        "shoal.commands.engine.system",
        "info",
        "Show the engine's settings and its role in the cluster.",
    ),
    "ingress": (
        "shoal.commands.networks.ingress",
        "ingress",
        "Manage the HTTP ingress (reverse proxy) of the cluster.",
    ),
    "install": (
        "shoal.tools.install.commands",
        "install",
        "Install Shoal as a systemd service, or upgrade it.",
    ),
    "logs": ("shoal.commands.engine.system", "logs", "Show the logs of a container."),
    "migrate": ("shoal.tools.migrate.commands", "migrate", "Migrate a Docker swarm to Shoal."),
    "network": ("shoal.commands.networks.network", "network", "Manage networks."),
    "node": ("shoal.commands.cluster.node", "node", "Manage the nodes of the cluster."),
    "plan": ("shoal.commands.stacks.plan", "plan", "Preview a change (dry run)."),
    "notify": ("shoal.commands.cluster.notify", "notify", "Manage notifications of problems."),
    "playground": ("shoal.tools.playground.commands", "playground", "Run a test cluster on this machine."),
    "ps": ("shoal.commands.engine.system", "ps", "List the containers on this node."),
    "quota": ("shoal.commands.access.quota", "quota", "Manage resource quotas of stacks."),
    "release": (
        "shoal.commands.services.release",
        "release",
        "Manage canary deployments and rolling updates.",
    ),
    "restore": ("shoal.commands.restore", "restore", "Restore volumes, stacks, the managers or the cluster."),
    "rollback": ("shoal.commands.stacks.rollback", "rollback", "Roll back services to an earlier revision."),
    "run": ("shoal.commands.tasks.run", "run", "Run a one-off command with the settings of a service."),
    "secret": (
        "shoal.commands.payloads",
        "secret",
        "Manage secrets: passwords, keys and the like for services.",
    ),
    "service": (
        "shoal.commands.services.service",
        "service",
        "Manage services: containers that the cluster keeps running.",
    ),
    "stack": ("shoal.commands.stacks.stack", "stack", "Manage stacks: the services of a Compose file."),
    "swarm": ("shoal.commands.cluster.swarm", "swarm", "Manage the cluster: create, join, leave, unlock."),
    "system": ("shoal.commands.engine.dial", "system", "Serve remote clients on a node."),
    "task": ("shoal.commands.services.explain", "task", "Explain and move tasks, also by live migration."),
    "uninstall": ("shoal.tools.install.commands", "uninstall", "Remove Shoal's systemd service."),
    "top": ("shoal.commands.top.commands", "top", "Show live resource usage and problems of the cluster."),
    "upgrade": ("shoal.tools.upgrade.commands", "upgrade", "Perform a rolling upgrade of the cluster."),
    "user": ("shoal.commands.access.user", "user", "Manage users, roles and tokens (RBAC)."),
    "version": (
        "shoal.commands.engine.system",
        "version",
        "Show the versions of this command and of the engine.",
    ),
    "volume": (
        "shoal.commands.volume",
        "volume",
        "Manage replicated volumes: copies, failovers, export, import.",
    ),
}
_LIST_NAMES = ("ls", "list", "ps", "services")


class LazyGroup(click.Group):
    """This group imports its commands on use, so that help and completion start fast."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all commands, sorted."""
        return sorted(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command of that name, or None."""
        if cmd_name not in _COMMANDS:
            return None
        module, attribute, summary = _COMMANDS[cmd_name]
        if cmd_name in systems.LINUX_ONLY and not systems.is_linux():
            return systems.stand_in(cmd_name, summary)
        command: click.Command = getattr(importlib.import_module(module), attribute)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command that the arguments name. A list runs without the rest of its group."""
        if len(args) > 1 and args[1] in _LIST_NAMES:
            lists = importlib.import_module("shoal.commands.listing.lists")
            if group := lists.group_for(args[0], args[1]):
                return args[0], group, args[1:]
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of commands into the help, without importing them."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, help_text) for name, (_, _, help_text) in sorted(_COMMANDS.items())])


_file = click.Path(path_type=Path, dir_okay=False)


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "-H",
    "--host",
    help="The engine: unix:///path, ssh://user@host or tcp://host:port, or several managers with commas "
    "between them (default SHOAL_HOST, DOCKER_HOST).",
)
@click.option("-c", "--context", "docker_context", help="The docker context to use (default DOCKER_CONTEXT).")
@click.option(
    "--tlsverify",
    is_flag=True,
    envvar="DOCKER_TLS_VERIFY",
    help="Use TLS, and check the engine's certificate.",
)
@click.option("--tlscacert", type=_file, help="The CA that signed the engine's certificate.")
@click.option("--tlscert", type=_file, help="The client's certificate.")
@click.option("--tlskey", type=_file, help="The client's key.")
@click.option(
    "--stale",
    is_flag=True,
    help="Read this manager's own state at once, even without a quorum; it may be out of date.",
)
@version_option("shoal")
@click.pass_context
def shoal(
    context: click.Context,
    host: str | None,
    docker_context: str | None,
    tlsverify: bool,
    tlscacert: Path | None,
    tlscert: Path | None,
    tlskey: Path | None,
    stale: bool,
) -> None:
    """Run containers on a cluster of machines, as Docker Swarm does."""
    session = Session(host, tlsverify, None, tlscacert, tlscert, tlskey, stale)
    session.context = docker_context
    context.obj = session
    context.call_on_close(session.print_staleness)


def main(arguments: list[str] | None = None) -> NoReturn:
    """Run `shoal`. An error becomes one line on standard error.

    Exits with 0 on success, 1 when the engine or the machine refuses, 2 for a command line that can't be
    meant as written, 130 after Ctrl-C.
    """
    try:
        status = shoal.main(args=arguments, prog_name="shoal", standalone_mode=False)
    except click.ClickException as error:
        shown = io.StringIO()
        error.show(shown)
        for line in shown.getvalue().removesuffix("\n").split("\n"):
            eprint(line.expandtabs())
        sys.exit(error.exit_code)
    except (click.Abort, KeyboardInterrupt):
        sys.exit(130)
    except BrokenPipeError:
        sys.stderr.close()  # the reader, such as `head`, has seen enough
        sys.exit(0)
    except ShoalError as error:
        eprint_lines(f"shoal: {error}")
        drop_unwritable_output()
        sys.exit(2 if isinstance(error, InvalidArgument) else 1)
    sys.exit(status if isinstance(status, int) else 0)


if __name__ == "__main__":
    main()
