"""This table declares each route of the manager's API: for the manager's router, and for shoald.

Handlers are named and not imported, so that shoald reads the table without loading them.
"""

from enum import Enum, auto
from typing import NamedTuple

from cluster.api.rules import ADMIN, DEPLOYER, OPERATOR, VIEWER, Rule

FORWARDED = "X-Shoal-Forwarded-By"
"""A manager sets this header on a request that it forwards to the leader."""
NOT_DONE = "X-Shoal-Not-Done"
"""An error with this header says that the request has had no effect."""


class Where(Enum):
    """A route is answered by the manager that is asked, or by the leader."""

    LEADER = auto()
    """The leader answers: for writes, and for what only it knows."""
    PREFER_LEADER = auto()
    """The leader answers, unless the client asks for this manager's own state."""
    LOGS = auto()
    """The leader answers, unless the client follows: that stream has to outlast an election."""
    LOCAL = auto()
    """This manager answers, unless it can't keep up with the leader."""
    ALWAYS_LOCAL = auto()
    """This manager answers, also without a quorum."""


class Route(NamedTuple):
    """shoald forwards a route to its manager for callers whom `rule` allows.

    Without a rule it forwards nothing: its own handler of the path has the rule, and asks the manager.
    `handler` is `module:name` in `manager.api`.
    """

    method: str
    path: str
    rule: Rule | None
    where: Where
    handler: str


ROUTES = (
    Route("GET", "/_ping", None, Where.ALWAYS_LOCAL, "app:ping"),
    Route("GET", "/events", None, Where.LOCAL, "events:events"),
    Route("GET", "/swarm", VIEWER, Where.LOCAL, "swarm:inspect_swarm"),
    Route("GET", "/swarm/unlockkey", ADMIN, Where.LOCAL, "swarm:unlock_key"),
    Route("POST", "/swarm/update", ADMIN, Where.LEADER, "swarm:update_swarm"),
    Route("GET", "/shoal/cluster/diagnosis", None, Where.LEADER, "diagnosis:cluster_diagnosis"),
    Route("GET", "/shoal/cluster/health", VIEWER, Where.ALWAYS_LOCAL, "health:cluster_health"),
    Route("GET", "/shoal/cluster/format", VIEWER, Where.LOCAL, "finalize:show_format"),
    Route("POST", "/shoal/cluster/finalize", ADMIN, Where.LEADER, "finalize:finalize"),
    Route("POST", "/shoal/cluster/backup", ADMIN, Where.ALWAYS_LOCAL, "backup:take_backup"),
    Route("GET", "/shoal/backup", OPERATOR, Where.LOCAL, "scheduled_backups:inspect_backups"),
    Route("GET", "/shoal/backup/volumes", VIEWER, Where.LOCAL, "volume_backups:list_volumes"),
    Route("DELETE", "/shoal/backup", ADMIN, Where.LEADER, "scheduled_backups:remove_settings"),
    Route("POST", "/shoal/backup/runs", ADMIN, Where.LEADER, "scheduled_backups:ask_for_run"),
    Route("POST", "/shoal/backup/settings", None, Where.LEADER, "scheduled_backups:set_settings"),
    Route("POST", "/shoal/backup/claim", None, Where.LEADER, "scheduled_backups:claim_run"),
    Route("POST", "/shoal/backup/runs/{id}/result", None, Where.LEADER, "scheduled_backups:end_run"),
    Route("GET", "/shoal/overview", None, Where.LEADER, "overview:overview"),
    Route("GET", "/shoal/trends", VIEWER, Where.PREFER_LEADER, "trends:show_trends"),
    Route("GET", "/nodes", VIEWER, Where.LOCAL, "nodes:list_nodes"),
    Route("GET", "/nodes/{id}", VIEWER, Where.LOCAL, "nodes:inspect_node"),
    Route("POST", "/nodes/{id}/update", OPERATOR, Where.LEADER, "nodes:update_node"),
    Route("DELETE", "/nodes/{id}", OPERATOR, Where.LEADER, "nodes:delete_node"),
    Route("GET", "/services", VIEWER, Where.LOCAL, "services:list_services"),
    Route("GET", "/services/{id}", VIEWER, Where.LOCAL, "services:inspect_service"),
    Route("POST", "/services/create", DEPLOYER, Where.LEADER, "services:create_service"),
    Route("POST", "/services/{id}/update", DEPLOYER, Where.LEADER, "services:update_service"),
    Route("DELETE", "/services/{id}", DEPLOYER, Where.LEADER, "services:delete_service"),
    Route("POST", "/shoal/services/batch", DEPLOYER, Where.LEADER, "service_batch:write_services"),
    Route("GET", "/services/{id}/logs", VIEWER, Where.LOGS, "logs:service_logs"),
    Route("GET", "/shoal/logs", VIEWER, Where.LEADER, "log_search:search_logs"),
    Route("GET", "/shoal/services/{id}/explain", VIEWER, Where.PREFER_LEADER, "explain:service_explanation"),
    Route("POST", "/shoal/services/{id}/promote", DEPLOYER, Where.LEADER, "rollouts:promote"),
    Route("POST", "/shoal/services/{id}/abort", DEPLOYER, Where.LEADER, "rollouts:abort"),
    Route("POST", "/shoal/services/{id}/run", VIEWER, Where.LEADER, "one_offs:create_one_off"),
    Route("DELETE", "/shoal/runs/{id}", VIEWER, Where.LEADER, "one_offs:remove_one_off"),
    Route("GET", "/tasks", VIEWER, Where.LOCAL, "tasks:list_tasks"),
    Route("GET", "/tasks/{id}", VIEWER, Where.LOCAL, "tasks:inspect_task"),
    Route("GET", "/tasks/{id}/logs", VIEWER, Where.LOGS, "logs:task_logs"),
    Route("GET", "/shoal/tasks/{id}/explain", VIEWER, Where.LOCAL, "explain:task_explanation"),
    Route("POST", "/shoal/tasks/{id}/move", OPERATOR, Where.LEADER, "task_moves:move_task"),
    Route("GET", "/networks", None, Where.LOCAL, "networks:list_networks"),
    Route("GET", "/networks/{id}", None, Where.LOCAL, "networks:inspect_network"),
    Route("POST", "/networks/create", None, Where.LEADER, "networks:create_network"),
    Route("DELETE", "/networks/{id}", None, Where.LEADER, "networks:delete_network"),
    Route("POST", "/shoal/networks/rotate-keys", OPERATOR, Where.LEADER, "network_encryption:rotate_keys"),
    Route("GET", "/shoal/network/trace", None, Where.LEADER, "trace:network_trace"),
    Route("GET", "/secrets", VIEWER, Where.LOCAL, "payloads:SECRETS.index"),
    Route("GET", "/secrets/{id}", VIEWER, Where.LOCAL, "payloads:SECRETS.inspect"),
    Route("POST", "/secrets/create", DEPLOYER, Where.LEADER, "payloads:SECRETS.create"),
    Route("POST", "/secrets/{id}/update", DEPLOYER, Where.LEADER, "payloads:SECRETS.update"),
    Route("DELETE", "/secrets/{id}", DEPLOYER, Where.LEADER, "payloads:SECRETS.delete"),
    Route("POST", "/shoal/secrets/{id}/versions", DEPLOYER, Where.LEADER, "payloads:SECRETS.add_version"),
    Route("GET", "/configs", VIEWER, Where.LOCAL, "payloads:CONFIGS.index"),
    Route("GET", "/configs/{id}", VIEWER, Where.LOCAL, "payloads:CONFIGS.inspect"),
    Route("POST", "/configs/create", DEPLOYER, Where.LEADER, "payloads:CONFIGS.create"),
    Route("POST", "/configs/{id}/update", DEPLOYER, Where.LEADER, "payloads:CONFIGS.update"),
    Route("DELETE", "/configs/{id}", DEPLOYER, Where.LEADER, "payloads:CONFIGS.delete"),
    Route("POST", "/shoal/configs/{id}/versions", DEPLOYER, Where.LEADER, "payloads:CONFIGS.add_version"),
    Route("POST", "/shoal/versions", DEPLOYER, Where.LEADER, "payloads:add_versions"),
    Route("GET", "/volumes", None, Where.LOCAL, "volumes:list_volumes"),
    Route("GET", "/volumes/{id:.+}", None, Where.LOCAL, "volumes:inspect_volume"),
    Route("POST", "/volumes/create", None, Where.LEADER, "volumes:create_volume"),
    Route("PUT", "/volumes/{id:.+}", None, Where.LEADER, "volumes:update_volume"),
    Route("DELETE", "/volumes/{id:.+}", None, Where.LEADER, "volumes:delete_volume"),
    Route("GET", "/shoal/volumes", VIEWER, Where.LOCAL, "replicated_volumes:list_volumes"),
    Route("GET", "/shoal/volumes/{name}", VIEWER, Where.LOCAL, "replicated_volumes:inspect_volume"),
    Route("POST", "/shoal/volumes/{name}/failover", OPERATOR, Where.LEADER, "replicated_volumes:fail_over"),
    Route(
        "POST", "/shoal/volumes/{name}/acknowledge", OPERATOR, Where.LEADER, "replicated_volumes:acknowledge"
    ),
    Route("POST", "/shoal/volumes/{name}/resize", OPERATOR, Where.LEADER, "sync_volumes:resize"),
    Route("POST", "/shoal/volumes/{name}/verify", OPERATOR, Where.LEADER, "sync_volumes:verify"),
    Route("POST", "/shoal/volumes/{name}/repair", OPERATOR, Where.LEADER, "sync_volumes:repair"),
    Route("GET", "/shoal/images", VIEWER, Where.LOCAL, "images:list_images"),
    Route("GET", "/shoal/images/inspect", None, Where.LOCAL, "images:inspect_image"),
    Route("POST", "/shoal/images/baseline", None, Where.LEADER, "builds:find_baseline"),
    Route("POST", "/shoal/images/find", None, Where.LEADER, "builds:find_images"),
    Route("POST", "/shoal/images/publish", None, Where.LEADER, "images:publish"),
    Route("POST", "/shoal/plan", DEPLOYER, Where.LOCAL, "plan:make_plan"),
    Route("POST", "/shoal/stacks/{stack}/lease", DEPLOYER, Where.LEADER, "deployments:take_lease"),
    Route("DELETE", "/shoal/stacks/{stack}/lease", DEPLOYER, Where.LEADER, "deployments:release_lease"),
    Route(
        "GET", "/shoal/stacks/{stack}/addresses", VIEWER, Where.PREFER_LEADER, "deployments:list_addresses"
    ),
    Route("GET", "/shoal/history", VIEWER, Where.LOCAL, "history:list_versions"),
    Route("GET", "/shoal/history/state", VIEWER, Where.LOCAL, "history:inspect_state"),
    Route("GET", "/shoal/history/changes", VIEWER, Where.LOCAL, "history:compare"),
    Route("POST", "/shoal/rollback", DEPLOYER, Where.LEADER, "rollback:roll_back"),
    Route("POST", "/shoal/rollback/plan", DEPLOYER, Where.LOCAL, "rollback:plan_rollback"),
    Route("POST", "/shoal/builds/{stack}", None, Where.LEADER, "builds:admit_build"),
    Route("GET", "/shoal/audit", OPERATOR, Where.LOCAL, "audit:list_records"),
    Route("GET", "/shoal/ingress", OPERATOR, Where.LOCAL, "ingress:inspect_ingress"),
    Route("GET", "/shoal/ingress/logs", ADMIN, Where.LEADER, "ingress_log:access_log"),
    Route("POST", "/shoal/ingress/update", ADMIN, Where.LEADER, "ingress:update_ingress"),
    Route("GET", "/shoal/ingress/addresses", VIEWER, Where.LEADER, "floating:list_addresses"),
    Route("POST", "/shoal/ingress/addresses", ADMIN, Where.LEADER, "floating:add_address"),
    Route("DELETE", "/shoal/ingress/addresses/{address}", ADMIN, Where.LEADER, "floating:remove_address"),
    Route("GET", "/shoal/certificates", VIEWER, Where.PREFER_LEADER, "certificates:list_certificates"),
    Route("POST", "/shoal/certificates/retry", DEPLOYER, Where.LEADER, "certificates:retry"),
    Route("GET", "/shoal/notifications", ADMIN, Where.LEADER, "notifications:list_channels"),
    Route("POST", "/shoal/notifications", ADMIN, Where.LEADER, "notifications:add_channel"),
    Route("POST", "/shoal/notifications/{name}/test", ADMIN, Where.LEADER, "notifications:try_channel"),
    Route("DELETE", "/shoal/notifications/{name}", ADMIN, Where.LEADER, "notifications:remove_channel"),
    Route("GET", "/shoal/backup/restore/record", None, Where.LOCAL, "restore:show"),
    Route("POST", "/shoal/backup/restore/record", None, Where.LEADER, "restore:change"),
    Route("GET", "/shoal/quotas", VIEWER, Where.LOCAL, "quotas:list_quotas"),
    Route("POST", "/shoal/quotas/{stack}", ADMIN, Where.LEADER, "quotas:set_quota"),
    Route("DELETE", "/shoal/quotas/{stack}", ADMIN, Where.LEADER, "quotas:delete_quota"),
    Route("POST", "/shoal/users/create", ADMIN, Where.LEADER, "users:create_user"),
    Route("POST", "/shoal/users/{name:[^/]+}/update", ADMIN, Where.LEADER, "users:update_user"),
    Route("POST", "/shoal/users/{name:[^/]+}/token", ADMIN, Where.LEADER, "users:renew_token"),
    Route("DELETE", "/shoal/users/{name:[^/]+}", ADMIN, Where.LEADER, "users:delete_user"),
    Route("GET", "/shoal/users", ADMIN, Where.PREFER_LEADER, "users:list_users"),
)
