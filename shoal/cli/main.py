"""This is the entry point of `shoal`; it imports a command's module only when the command is called."""

import importlib
import io
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import click

from cluster.errors import InvalidArgument, ShoalError
from shoal.cli.forms import flag, one
from shoal.cli.output import drop_unwritable_output, eprint, eprint_lines
from shoal.cli.session import ARGUMENTS, Session, environment_option
from shoal.version import version_option

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

_SECTIONS = {
    "Your application": {
        "deploy": ("commands.stacks.deploy", "Build and deploy the Compose project in this folder."),
        "compose": (
            "commands.project.compose",
            "Run Compose's verbs for this folder's project on the cluster.",
        ),
        "status": (
            "commands.project.status",
            "Show the project's release, addresses, services and problems.",
        ),
        "logs": ("commands.engine.system", "Show the logs of a service, or of a container."),
        "env": ("commands.project.env", "Keep the values of a project's variables in the cluster."),
        "maintenance": ("commands.project.maintenance", "Show visitors a maintenance page, or end that."),
        "releases": ("commands.stacks.releases", "List the releases of a stack: its deployments."),
        "rollback": (
            "commands.stacks.rollback",
            "Roll back a stack to an earlier release.",
        ),
        "cancel": ("commands.stacks.releases", "Cancel the running deployment of a stack."),
        "exec": ("commands.tasks.exec", "Run a command or a shell in a task on any node."),
        "run": ("commands.tasks.run", "Run a one-off command with the settings of a service."),
        "cp": ("commands.tasks.cp", "Copy files between this machine and a task on any node."),
        "forward": ("commands.tasks.forward", "Forward a local port to a task on any node."),
        "init": ("commands.project.init", "Write a Compose file for the Dockerfile in this folder."),
        "top": ("commands.top.commands", "Show live resource usage and problems of the cluster."),
    },
    "Stacks, services and their data": {
        "stack": ("commands.stacks.stack", "Manage stacks: the services of a Compose file."),
        "service": (
            "commands.services.service",
            "Manage services: containers that the cluster keeps running.",
        ),
        "task": ("commands.services.explain", "Explain and move tasks, also by live migration."),
        "canary": ("commands.services.release", "List, promote and abort canaries."),
        "plan": ("commands.stacks.plan", "Preview a change (dry run)."),
        "history": ("commands.stacks.history", "Show the revision history of services and stacks."),
        "volume": ("commands.volumes.volume", "Manage the volumes of all nodes: export, import, failovers."),
        "secret": ("commands.payloads", "Manage secrets: passwords, keys and the like for services."),
        "config": ("commands.payloads", "Manage files that services mount (not their variables)."),
        "network": ("commands.networks.network", "Manage networks."),
        "ingress": ("commands.networks.ingress", "Manage the HTTP ingress (reverse proxy) of the cluster."),
        "certificate": ("commands.networks.certificate", "Manage the HTTPS certificates of services."),
    },
    "The cluster": {
        "web": ("commands.cluster.web", "Switch the web page on, and print a link that logs in."),
        "node": ("commands.cluster.node", "Manage the nodes of the cluster."),
        "swarm": ("commands.cluster.swarm", "Manage the cluster: create, join, leave, unlock."),
        "cluster": ("commands.cluster.cluster", "Check the managers, and back up their state."),
        "doctor": ("tools.doctor.commands", "Check this machine or the cluster, and suggest fixes."),
        "support-bundle": ("tools.support.commands", "Write an archive for a bug report, without secrets."),
        "upgrade": ("tools.upgrade.commands", "Perform a rolling upgrade of the cluster."),
        "backup": ("commands.backups.backup", "Manage scheduled backups."),
        "restore": ("commands.restore", "Restore volumes, stacks, the managers or the cluster."),
        "user": ("commands.access.user", "Manage users, roles and tokens (RBAC)."),
        "quota": ("commands.access.quota", "Manage resource quotas of stacks."),
        "audit": ("commands.access.audit", "Show the audit log: who changed what."),
        "notify": ("commands.cluster.notify", "Manage notifications of problems."),
        "migrate": ("tools.migrate.commands", "Move a cluster from Docker Swarm to Shoal."),
    },
    "This machine": {
        "demo": ("tools.demo.main", "Run a demo cluster on this machine, step by step."),
        "playground": ("tools.playground.commands", "Run a test cluster on this machine."),
        "install": ("tools.install.commands", "Install Shoal as a systemd service, or upgrade it."),
        "uninstall": ("tools.install.commands", "Remove Shoal's systemd service."),
        "ps": ("commands.engine.system", "List the containers on this node."),
        "image": ("commands.engine.image", "Manage images on this node."),
        "info": ("commands.engine.system", "Show the engine's settings and its role in the cluster."),
        "system": ("commands.engine.dial", "Serve remote clients on a node."),
        "version": ("commands.engine.system", "Show the versions of this command and of the engine."),
        "completion": ("commands.completion", "Print a shell's completion script."),
    },
}
"""Help shows the commands in this order. Each is defined under its name in that module of shoal."""
_COMMANDS = {name: entry for section in _SECTIONS.values() for name, entry in section.items()}
_LIST_NAMES = ("ls", "list", "ps", "services")


class LazyGroup(click.Group):
    """This group imports its commands on use, so that help and completion start fast."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and keep them for advice that repeats the command."""
        ctx.meta[ARGUMENTS] = tuple(args)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> object:
        """Run the command. An error is printed when the options are gone, so its advice gets them here."""
        try:
            return super().invoke(ctx)
        except ShoalError as error:
            from shoal.cli.advised import addressed

            error.args = (addressed(str(error)),)
            raise

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all commands, sorted."""
        return sorted(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command of that name, or None."""
        entry = _COMMANDS.get(cmd_name)
        if entry is None:
            return None
        module, summary = entry
        if module.startswith("tools."):
            from shoal.cli import systems

            if cmd_name in systems.LINUX_ONLY and not systems.is_linux():
                return systems.stand_in(cmd_name, summary)
        attribute = "execute" if cmd_name == "exec" else cmd_name.replace("-", "_")
        command: click.Command = getattr(importlib.import_module(f"shoal.{module}"), attribute)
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
        width = max(map(len, _COMMANDS))
        for heading, section in _SECTIONS.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), summary) for name, (_, summary) in section.items()])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> "list[CompletionItem]":
        """Return the commands and options that begin so, without importing the commands."""
        from click.shell_completion import CompletionItem

        names = [name for name in self.list_commands(ctx) if name.startswith(incomplete)]
        options = click.Command.shell_complete(self, ctx, incomplete)
        return [*(CompletionItem(name, help=_COMMANDS[name][1]) for name in names), *options]


_file = click.Path(path_type=Path, dir_okay=False)


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@one(
    "-H --host",
    "The engine: unix:///path, ssh://user@host or tcp://host:port, or several managers with commas "
    "between them (default SHOAL_HOST, DOCKER_HOST)",
)
@one("-c --context docker_context", "The docker context to use (default DOCKER_CONTEXT)")
@environment_option
@flag("--tlsverify", "Use TLS, and check the engine's certificate", envvar="DOCKER_TLS_VERIFY")
@one("--tlscacert", "The CA that signed the engine's certificate", _file)
@one("--tlscert", "The client's certificate", _file)
@one("--tlskey", "The client's key", _file)
@flag("--stale", "Read this manager's own state at once, even without a quorum; it may be out of date")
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
    session.context, session.project = docker_context, context.ensure_object(Session).project
    context.obj = session
    context.call_on_close(session.print_staleness)


def main(arguments: list[str] | None = None) -> NoReturn:
    """Run `shoal`. An error becomes one line on standard error.

    Exits with 0 on success, 1 when the engine or the machine refuses, 2 for a command line that can't be
    meant as written, 130 after Ctrl-C.
    """
    shell, _, request = os.environ.get("_SHOAL_COMPLETE", "").partition("_")
    if request == "complete":
        sys.exit(importlib.import_module("shoal.commands.completion").answer(shoal, shell))
    try:
        status = shoal.main(args=arguments, prog_name="shoal", standalone_mode=False)
    except click.ClickException as error:
        from shoal.cli.suggestions import with_suggestions

        shown = io.StringIO()
        with_suggestions(error).show(shown)
        for line in shown.getvalue().removesuffix("\n").split("\n"):
            eprint(line.expandtabs())
        sys.exit(error.exit_code)
    except (click.Abort, KeyboardInterrupt):
        sys.exit(130)
    except BrokenPipeError:
        sys.stderr.close()  # the reader, such as `head`, has seen enough
        sys.exit(0)
    except ShoalError as error:
        from shoal.cli.typed_command import with_command

        eprint_lines(f"shoal: {with_command(error, sys.argv[1:] if arguments is None else arguments)}")
        drop_unwritable_output()
        sys.exit(2 if isinstance(error, InvalidArgument) else 1)
    sys.exit(status if isinstance(status, int) else 0)


if __name__ == "__main__":
    main()
