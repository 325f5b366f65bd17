"""Builds the JSON of GET /nodes."""

from base64 import b64encode

from cluster.api.spec_json import spec_json
from cluster.engine_json.base import Json, meta, omitempty
from cluster.objects import CSIDriver, Node
from cluster.pki.root_ca import split
from cluster.states import NodeState, Role


def node_json(node: Node, *, leader: bool = False, reachability: str = "unknown") -> Json:
    """Return a node's JSON. Leadership and reachability (unknown, unreachable, reachable) come from Raft."""
    result = meta(node)
    result["Spec"] = spec_json(node.spec)
    description = node.description
    engine: Json = {"EngineVersion": description.engine.version}
    plugins = [{"Type": kind, "Name": name} for kind, name in description.engine.plugins]
    engine |= omitempty(Labels=dict(description.engine.labels), Plugins=plugins)
    resources: Json = {
        "NanoCPUs": description.resources.nano_cpus,
        "MemoryBytes": description.resources.memory_bytes,
    }
    if description.resources.generic_resources:
        resources["GenericResources"] = spec_json(description.resources.generic_resources)
    result["Description"] = {
        "Hostname": description.hostname,
        "Platform": {
            "Architecture": description.platform.architecture,
            "OS": description.platform.os,
        },
        "Resources": resources,
        "Engine": engine,
        "TLSInfo": {
            "TrustRoot": next(iter(split(node.tls.trust_root)), ""),
            "CertIssuerSubject": b64encode(node.tls.issuer_subject).decode(),
            "CertIssuerPublicKey": b64encode(node.tls.issuer_public_key).decode(),
        },
    }
    if description.csi_drivers:
        result["Description"]["CSIInfo"] = [_driver_json(each) for each in description.csi_drivers]
    result["Status"] = {"State": node.status.state.value, "Addr": node.status.address}
    is_restarting = description.restarting and node.status.state is NodeState.READY
    result["Status"] |= omitempty(Message="shoald is restarting" if is_restarting else node.status.message)
    if node.manager_status is not None and node.role is Role.MANAGER:
        result["ManagerStatus"] = {
            **omitempty(Leader=leader),
            "Reachability": reachability,
            "Addr": node.manager_status.address,
        }
    return result


def _driver_json(driver: CSIDriver) -> Json:
    shown: Json = {"PluginName": driver.name, "NodeID": driver.node_id}
    shown |= omitempty(MaxVolumesPerNode=driver.most)
    if driver.topology:
        shown["AccessibleTopology"] = {"Segments": dict(driver.topology)}
    return shown
