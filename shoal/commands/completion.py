"""`shoal completion` prints shell completion scripts."""

import click

from shoal.cli.output import print_data
from shoal.tools.install.shell_files import completion as script


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print a completion script for SHELL; for bash: `source <(shoal completion bash)`."""
    print_data(script(context.find_root().command, shell) + "\n")
