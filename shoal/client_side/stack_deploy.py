"""The client's own `shoal stack deploy` writes the stack, and may wait for it."""

from shoal.cli.progress import wait_for_services
from shoal.client.engine.requests import Engine
from shoal.client.probation import Probation
from shoal.client_side.deploy import Deployment, Options
from shoal.client_side.interference import check_untouched
from shoal.compose.stack import Stack


def deploy_from_client(engine: Engine, stack: Stack, options: Options, *, quiet: bool) -> None:
    """Deploy; with `options.read_back`, wait until the services have converged. Raises ShoalError."""
    deployment = Deployment(engine, stack, options)
    deployment.run()
    if options.read_back:
        unproven = Probation(engine).lasts
        wait_for_services(engine, deployment.awaited, quiet=quiet, timeout=options.timeout, unproven=unproven)
        check_untouched(engine, stack.namespace, deployment.written)
