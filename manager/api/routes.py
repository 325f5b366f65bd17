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
RESTORE_PLAN = "/shoal/backup/restore/plan"
"""Its body has the states of backups, so the manager's own socket does not limit its size."""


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


_DEPLOYMENTS = "/shoal/stacks/{stack}/deployments"
_MAINTENANCE = "/shoal/stacks/{stack}/maintenance"
_VARIABLES = "/shoal/stacks/{stack}/variables"
ROUTES = (
    Route("GET", "/_ping", None, Where.ALWAYS_LOCAL, "app:ping"),
    Route("GET", "/events", None, Where.LOCAL, "monitoring.events:events"),
    Route("GET", "/swarm", VIEWER, Where.LOCAL, "membership.swarm:inspect_swarm"),
    Route("GET", "/swarm/unlockkey", ADMIN, Where.LOCAL, "membership.swarm:unlock_key"),
    Route("POST", "/swarm/update", ADMIN, Where.LEADER, "membership.swarm:update_swarm"),
    Route("GET", "/shoal/cluster/diagnosis", None, Where.LEADER, "monitoring.health:cluster_diagnosis"),
    Route("GET", "/shoal/cluster/health", VIEWER, Where.ALWAYS_LOCAL, "monitoring.health:cluster_health"),
    Route("GET", "/shoal/cluster/format", VIEWER, Where.LOCAL, "membership.finalize:show_format"),
    Route("POST", "/shoal/cluster/finalize", ADMIN, Where.LEADER, "membership.finalize:finalize"),
    Route("POST", "/shoal/cluster/backup", ADMIN, Where.ALWAYS_LOCAL, "storage.backup:take_backup"),
    Route("GET", "/shoal/backup", OPERATOR, Where.LOCAL, "storage.scheduled_backups:inspect_backups"),
    Route("GET", "/shoal/backup/volumes", VIEWER, Where.LOCAL, "storage.scheduled_backups:list_volumes"),
    Route("DELETE", "/shoal/backup", ADMIN, Where.LEADER, "storage.scheduled_backups:remove_settings"),
    Route("POST", "/shoal/backup/runs", ADMIN, Where.LEADER, "storage.scheduled_backups:ask_for_run"),
    Route("DELETE", "/shoal/backup/runs", ADMIN, Where.LEADER, "storage.scheduled_backups:cancel_runs"),
    Route("PUT", "/shoal/backup/runs/{id}", None, Where.LEADER, "storage.scheduled_backups:note_progress"),
    Route("POST", "/shoal/backup/settings", None, Where.LEADER, "storage.scheduled_backups:set_settings"),
    Route(
        "POST",
        "/shoal/backup/settings/passphrase",
        None,
        Where.LEADER,
        "storage.backup_passphrase:switch_passphrase",
    ),
    Route("POST", "/shoal/backup/accept", ADMIN, Where.LEADER, "storage.backup_ancestry:accept"),
    Route("GET", "/shoal/backup/ancestry", None, Where.LOCAL, "storage.backup_ancestry:show"),
    Route("POST", "/shoal/backup/ancestry", None, Where.LEADER, "storage.backup_ancestry:note_comparison"),
    Route("POST", "/shoal/backup/claim", None, Where.LEADER, "storage.scheduled_backups:claim_run"),
    Route("POST", "/shoal/backup/runs/{id}/result", None, Where.LEADER, "storage.scheduled_backups:end_run"),
    Route("GET", "/shoal/overview", None, Where.LEADER, "monitoring.overview:overview"),
    Route("GET", "/shoal/problems", VIEWER, Where.LEADER, "monitoring.problems:list_problems"),
    Route("GET", "/shoal/trends", VIEWER, Where.PREFER_LEADER, "monitoring.trends:show_trends"),
    Route("GET", "/nodes", VIEWER, Where.LOCAL, "membership.nodes:list_nodes"),
    Route("GET", "/nodes/{id}", VIEWER, Where.LOCAL, "membership.nodes:inspect_node"),
    Route("POST", "/nodes/{id}/update", OPERATOR, Where.LEADER, "membership.nodes:update_node"),
    Route("DELETE", "/nodes/{id}", OPERATOR, Where.LEADER, "membership.nodes:delete_node"),
    Route("GET", "/services", VIEWER, Where.LOCAL, "workloads.services:list_services"),
    Route("GET", "/services/{id}", VIEWER, Where.LOCAL, "workloads.services:inspect_service"),
    Route("POST", "/services/create", DEPLOYER, Where.LEADER, "workloads.services:create_service"),
    Route("POST", "/services/{id}/update", DEPLOYER, Where.LEADER, "workloads.services:update_service"),
    Route("DELETE", "/services/{id}", DEPLOYER, Where.LEADER, "workloads.services:delete_service"),
    Route("POST", "/shoal/services/batch", DEPLOYER, Where.LEADER, "workloads.service_batch:write_services"),
    Route("GET", "/services/{id}/logs", VIEWER, Where.LOGS, "monitoring.logs:service_logs"),
    Route("GET", "/shoal/logs", VIEWER, Where.LEADER, "monitoring.log_search:search_logs"),
    Route(
        "GET",
        "/shoal/services/{id}/explain",
        VIEWER,
        Where.PREFER_LEADER,
        "workloads.explain:service_explanation",
    ),
    Route(
        "GET", "/shoal/services/{id}/readiness", VIEWER, Where.LOCAL, "workloads.readiness:service_readiness"
    ),
    Route("POST", "/shoal/services/{id}/promote", DEPLOYER, Where.LEADER, "workloads.rollouts:promote"),
    Route("POST", "/shoal/services/{id}/abort", DEPLOYER, Where.LEADER, "workloads.rollouts:abort"),
    Route("DELETE", "/shoal/services/{id}/logins", DEPLOYER, Where.LEADER, "registries.logins:forget"),
    Route("POST", "/shoal/stacks/{stack}/pulls", DEPLOYER, Where.LEADER, "workloads.pulls:pull"),
    Route("POST", "/shoal/services/{id}/stop", DEPLOYER, Where.LEADER, "workloads.stopping:stop"),
    Route("POST", "/shoal/services/{id}/start", DEPLOYER, Where.LEADER, "workloads.stopping:start"),
    Route("POST", "/shoal/services/{id}/restart", DEPLOYER, Where.LEADER, "workloads.stopping:restart"),
    Route("POST", "/shoal/services/{id}/run", VIEWER, Where.LEADER, "workloads.one_offs:create_one_off"),
    Route("DELETE", "/shoal/runs/{id}", VIEWER, Where.LEADER, "workloads.one_offs:remove_one_off"),
    Route("GET", "/tasks", VIEWER, Where.LOCAL, "workloads.tasks:list_tasks"),
    Route("GET", "/tasks/{id}", VIEWER, Where.LOCAL, "workloads.tasks:inspect_task"),
    Route("GET", "/tasks/{id}/logs", VIEWER, Where.LOGS, "monitoring.logs:task_logs"),
    Route(
        "GET", "/shoal/tasks/{id}/explain", VIEWER, Where.PREFER_LEADER, "workloads.explain:task_explanation"
    ),
    Route("POST", "/shoal/tasks/{id}/move", OPERATOR, Where.LEADER, "workloads.task_moves:move_task"),
    Route("GET", "/networks", None, Where.LOCAL, "networking.networks:list_networks"),
    Route("GET", "/networks/{id}", None, Where.LOCAL, "networking.networks:inspect_network"),
    Route("POST", "/networks/create", None, Where.LEADER, "networking.networks:create_network"),
    Route("DELETE", "/networks/{id}", None, Where.LEADER, "networking.networks:delete_network"),
    Route("POST", "/shoal/networks/rotate-keys", OPERATOR, Where.LEADER, "networking.networks:rotate_keys"),
    Route("GET", "/shoal/network/trace", None, Where.LEADER, "networking.trace:network_trace"),
    Route("GET", "/secrets", VIEWER, Where.LOCAL, "workloads.payloads:SECRETS.index"),
    Route("GET", "/secrets/{id}", VIEWER, Where.LOCAL, "workloads.payloads:SECRETS.inspect"),
    Route("POST", "/secrets/create", DEPLOYER, Where.LEADER, "workloads.payloads:SECRETS.create"),
    Route("POST", "/secrets/{id}/update", DEPLOYER, Where.LEADER, "workloads.payloads:SECRETS.update"),
    Route("DELETE", "/secrets/{id}", DEPLOYER, Where.LEADER, "workloads.payloads:SECRETS.delete"),
    Route(
        "POST",
        "/shoal/secrets/{id}/versions",
        DEPLOYER,
        Where.LEADER,
        "workloads.payloads:SECRETS.add_version",
    ),
    Route("GET", "/configs", VIEWER, Where.LOCAL, "workloads.payloads:CONFIGS.index"),
    Route("GET", "/configs/{id}", VIEWER, Where.LOCAL, "workloads.payloads:CONFIGS.inspect"),
    Route("POST", "/configs/create", DEPLOYER, Where.LEADER, "workloads.payloads:CONFIGS.create"),
    Route("POST", "/configs/{id}/update", DEPLOYER, Where.LEADER, "workloads.payloads:CONFIGS.update"),
    Route("DELETE", "/configs/{id}", DEPLOYER, Where.LEADER, "workloads.payloads:CONFIGS.delete"),
    Route(
        "POST",
        "/shoal/configs/{id}/versions",
        DEPLOYER,
        Where.LEADER,
        "workloads.payloads:CONFIGS.add_version",
    ),
    Route("POST", "/shoal/versions", DEPLOYER, Where.LEADER, "workloads.payloads:add_versions"),
    Route("GET", "/volumes", None, Where.LOCAL, "storage.volumes:list_volumes"),
    Route("GET", "/volumes/{id:.+}", None, Where.LOCAL, "storage.volumes:inspect_volume"),
    Route("POST", "/volumes/create", None, Where.LEADER, "storage.volumes:create_volume"),
    Route("PUT", "/volumes/{id:.+}", None, Where.LEADER, "storage.volumes:update_volume"),
    Route("DELETE", "/volumes/{id:.+}", None, Where.LEADER, "storage.volumes:delete_volume"),
    Route("GET", "/shoal/nodes/{id}/drain", VIEWER, Where.LOCAL, "storage.data:forecast_drain"),
    Route("POST", "/shoal/data/abandon", DEPLOYER, Where.LEADER, "storage.data:abandon_data"),
    Route("POST", "/shoal/local-volumes/catalog", None, Where.LOCAL, "storage.local_volumes:join_listings"),
    Route("POST", "/shoal/local-volumes/permit", None, Where.LOCAL, "storage.local_volumes:permit_change"),
    Route("POST", "/shoal/local-volumes/follow", None, Where.LEADER, "storage.local_volumes:follow_change"),
    Route("GET", "/shoal/volumes", VIEWER, Where.LOCAL, "storage.replicated_volumes:list_volumes"),
    Route("GET", "/shoal/volumes/{name}", VIEWER, Where.LOCAL, "storage.replicated_volumes:inspect_volume"),
    Route(
        "POST",
        "/shoal/volumes/{name}/failover",
        OPERATOR,
        Where.LEADER,
        "storage.replicated_volumes:fail_over",
    ),
    Route(
        "POST",
        "/shoal/volumes/{name}/acknowledge",
        OPERATOR,
        Where.LEADER,
        "storage.replicated_volumes:acknowledge",
    ),
    Route("POST", "/shoal/volumes/{name}/resize", OPERATOR, Where.LEADER, "storage.sync_volumes:resize"),
    Route("POST", "/shoal/volumes/{name}/verify", OPERATOR, Where.LEADER, "storage.sync_volumes:verify"),
    Route("POST", "/shoal/volumes/{name}/repair", OPERATOR, Where.LEADER, "storage.sync_volumes:repair"),
    Route("GET", "/shoal/images", VIEWER, Where.LOCAL, "workloads.images:list_images"),
    Route("GET", "/shoal/images/inspect", None, Where.LOCAL, "workloads.images:inspect_image"),
    Route("POST", "/shoal/images/baseline", None, Where.LEADER, "workloads.builds:find_baseline"),
    Route("POST", "/shoal/images/find", None, Where.LEADER, "workloads.builds:find_images"),
    Route("POST", "/shoal/images/publish", None, Where.LEADER, "workloads.images:publish"),
    Route("POST", "/shoal/plan", DEPLOYER, Where.LOCAL, "workloads.plan:make_plan"),
    Route("POST", "/shoal/stacks/{stack}/lease", DEPLOYER, Where.LEADER, "workloads.deployments:take_lease"),
    Route(
        "DELETE", "/shoal/stacks/{stack}/lease", DEPLOYER, Where.LEADER, "workloads.deployments:release_lease"
    ),
    Route(
        "GET",
        "/shoal/stacks/{stack}/addresses",
        VIEWER,
        Where.PREFER_LEADER,
        "workloads.deployments:list_addresses",
    ),
    Route("GET", "/shoal/stacks/{stack}", VIEWER, Where.LOCAL, "workloads.stacks:inspect_stack"),
    Route("GET", "/shoal/stacks", VIEWER, Where.LOCAL, "workloads.stacks:list_stacks"),
    Route("POST", "/shoal/stacks/{stack}/verdict", VIEWER, Where.LOCAL, "workloads.stacks:judge_checkout"),
    Route("GET", _MAINTENANCE, VIEWER, Where.LOCAL, "workloads.maintenance:inspect_maintenance"),
    Route("POST", _MAINTENANCE, DEPLOYER, Where.LEADER, "workloads.maintenance:switch_maintenance"),
    Route("GET", _VARIABLES, VIEWER, Where.LOCAL, "workloads.variables:list_names"),
    Route("GET", _VARIABLES + "/values", DEPLOYER, Where.LOCAL, "workloads.variables:list_values"),
    Route("POST", _VARIABLES, DEPLOYER, Where.LEADER, "workloads.variables:update"),
    Route("POST", _DEPLOYMENTS, DEPLOYER, Where.LEADER, "workloads.releases:deploy"),
    Route("GET", _DEPLOYMENTS, VIEWER, Where.LOCAL, "workloads.releases:list_releases"),
    Route("GET", _DEPLOYMENTS + "/{number}", VIEWER, Where.LOCAL, "workloads.releases:inspect_release"),
    Route("POST", _DEPLOYMENTS + "/{number}/cancel", DEPLOYER, Where.LEADER, "workloads.releases:cancel"),
    Route("POST", "/shoal/stacks/{stack}/rollback", DEPLOYER, Where.LEADER, "workloads.releases:roll_back"),
    Route("POST", "/shoal/stacks/{stack}/removal", DEPLOYER, Where.LEADER, "workloads.removals:remove_stack"),
    Route("GET", "/shoal/stacks/{stack}/removal", VIEWER, Where.LOCAL, "workloads.removals:inspect_removal"),
    Route("GET", "/shoal/expiries", VIEWER, Where.LOCAL, "workloads.removals:list_expiries"),
    Route("GET", "/shoal/history", VIEWER, Where.LOCAL, "workloads.history:list_versions"),
    Route("GET", "/shoal/history/state", VIEWER, Where.LOCAL, "workloads.history:inspect_state"),
    Route("GET", "/shoal/history/changes", VIEWER, Where.LOCAL, "workloads.history:compare"),
    Route("POST", "/shoal/rollback", DEPLOYER, Where.LEADER, "workloads.rollback:roll_back"),
    Route("POST", "/shoal/rollback/plan", DEPLOYER, Where.LOCAL, "workloads.rollback:plan_rollback"),
    Route("POST", "/shoal/builds/{stack}", None, Where.LEADER, "workloads.builds:admit_build"),
    Route("GET", "/shoal/audit", OPERATOR, Where.LOCAL, "security.audit:list_records"),
    Route("GET", "/shoal/ingress", OPERATOR, Where.LOCAL, "networking.ingress:inspect_ingress"),
    Route("GET", "/shoal/ingress/logs", ADMIN, Where.LEADER, "networking.ingress:access_log"),
    Route("POST", "/shoal/ingress/update", ADMIN, Where.LEADER, "networking.ingress:update_ingress"),
    Route("GET", "/shoal/ingress/addresses", VIEWER, Where.LEADER, "networking.floating:list_addresses"),
    Route("POST", "/shoal/ingress/addresses", ADMIN, Where.LEADER, "networking.floating:add_address"),
    Route(
        "DELETE",
        "/shoal/ingress/addresses/{address}",
        ADMIN,
        Where.LEADER,
        "networking.floating:remove_address",
    ),
    Route(
        "GET", "/shoal/certificates", VIEWER, Where.PREFER_LEADER, "networking.certificates:list_certificates"
    ),
    Route("GET", "/shoal/certificates/web", None, Where.LEADER, "networking.certificates:for_web_port"),
    Route("POST", "/shoal/certificates/retry", DEPLOYER, Where.LEADER, "networking.certificates:retry"),
    Route("GET", "/shoal/notifications", ADMIN, Where.LEADER, "monitoring.notifications:list_channels"),
    Route("POST", "/shoal/notifications", ADMIN, Where.LEADER, "monitoring.notifications:add_channel"),
    Route(
        "POST",
        "/shoal/notifications/{name}/test",
        ADMIN,
        Where.LEADER,
        "monitoring.notifications:try_channel",
    ),
    Route(
        "POST",
        "/shoal/notifications/{name}/resume",
        ADMIN,
        Where.LEADER,
        "monitoring.notifications:resume_channel",
    ),
    Route(
        "DELETE",
        "/shoal/notifications/{name}",
        ADMIN,
        Where.LEADER,
        "monitoring.notifications:remove_channel",
    ),
    Route("GET", "/shoal/backup/restore/last", ADMIN, Where.LOCAL, "storage.restore:show_last"),
    Route("GET", "/shoal/backup/restore/record", None, Where.LOCAL, "storage.restore:show"),
    Route("POST", "/shoal/backup/restore/record", None, Where.LEADER, "storage.restore:change"),
    Route("POST", RESTORE_PLAN, None, Where.ALWAYS_LOCAL, "storage.restore_plan:plan"),
    Route("POST", "/shoal/backup/restore/rehearsal", None, Where.LEADER, "storage.restore_checks:rehearse"),
    Route("POST", "/shoal/backup/restore/members", None, Where.LEADER, "storage.restore_checks:members"),
    Route("POST", "/shoal/backup/restore/advance", None, Where.LEADER, "storage.restore:advance"),
    Route("POST", "/shoal/backup/restore/heartbeat", None, Where.LEADER, "storage.restore:note_heartbeat"),
    Route("POST", "/shoal/backup/restore/claim", None, Where.LEADER, "storage.restore:claim"),
    Route("POST", "/shoal/backup/restore/upgrade", None, Where.LEADER, "storage.restore:note_upgrade"),
    Route("POST", "/shoal/backup/restore/end", None, Where.LEADER, "storage.restore:end"),
    Route("GET", "/shoal/backup/restore/results/{run}", None, Where.LOCAL, "storage.restore:show_result"),
    Route("POST", "/shoal/backup/restore/reversal", None, Where.LEADER, "storage.restore_undoing:reverse"),
    Route("GET", "/shoal/backup/restore/undo-plan", None, Where.LOCAL, "storage.restore_undoing:plan_undo"),
    Route(
        "GET",
        "/shoal/backup/restore/specs/{stack}",
        None,
        Where.LOCAL,
        "storage.restore_undoing:earlier_specs",
    ),
    Route("POST", "/shoal/backup/restore/migrations", None, Where.LEADER, "storage.restore:list_migrations"),
    Route("GET", "/shoal/quotas", VIEWER, Where.LOCAL, "security.quotas:list_quotas"),
    Route("POST", "/shoal/quotas/{stack}", ADMIN, Where.LEADER, "security.quotas:set_quota"),
    Route("DELETE", "/shoal/quotas/{stack}", ADMIN, Where.LEADER, "security.quotas:delete_quota"),
    Route("POST", "/shoal/users/create", ADMIN, Where.LEADER, "security.users:create_user"),
    Route("POST", "/shoal/users/{name:[^/]+}/update", ADMIN, Where.LEADER, "security.users:update_user"),
    Route("POST", "/shoal/users/{name:[^/]+}/token", ADMIN, Where.LEADER, "security.users:renew_token"),
    Route("DELETE", "/shoal/users/{name:[^/]+}", ADMIN, Where.LEADER, "security.users:delete_user"),
    Route("GET", "/shoal/users", ADMIN, Where.PREFER_LEADER, "security.users:list_users"),
)
