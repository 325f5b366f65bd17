"""These pure functions turn the cluster's objects into the Engine API's JSON.

dockerd marshals Go structs, so a key is either always there or left out when empty. Specs are written by
`cluster.api.spec_json`; the objects around them are written out by hand.
"""

from cluster.engine_json.base import Json as Json
from cluster.engine_json.base import NetworkOf as NetworkOf
from cluster.engine_json.cluster import cluster_json as cluster_json
from cluster.engine_json.cluster import config_json as config_json
from cluster.engine_json.cluster import secret_json as secret_json
from cluster.engine_json.cluster import tls_info_json as tls_info_json
from cluster.engine_json.networks import network_json as network_json
from cluster.engine_json.networks import swarm_network_json as swarm_network_json
from cluster.engine_json.nodes import node_json as node_json
from cluster.engine_json.services import endpoint_json as endpoint_json
from cluster.engine_json.services import service_json as service_json
from cluster.engine_json.tasks import task_json as task_json
from cluster.engine_json.tasks import task_status_json as task_status_json
from cluster.engine_json.tasks import tasks_json as tasks_json
from cluster.engine_json.volumes import volume_json as volume_json
