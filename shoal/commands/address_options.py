"""These flags set a node's addresses in every command that makes it a member of a cluster."""

from cluster.defaults import CLUSTER_PORT
from shoal.cli.forms import one, options

address_options = options(
    one("--advertise-addr", "The address that other nodes reach this one at", default=""),
    one(
        "--listen-addr",
        "The address to listen on for other nodes",
        default=f"0.0.0.0:{CLUSTER_PORT}",
        show_default=True,
    ),
    one("--data-path-addr", "The address for traffic between containers, if it is another one", default=""),
)
