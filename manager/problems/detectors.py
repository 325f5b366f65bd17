"""This is the one list of detectors, and so of all kinds of problems."""

from manager.problems import (
    backups,
    certificates,
    channels,
    data_moves,
    failures,
    floating,
    images,
    local_data,
    managers,
    networks,
    nodes,
    quotas,
    releases,
    services,
    traffic,
    volumes,
)
from manager.problems.accidents import clones, crashes, credentials, memory, reserved_host, rewinds, skew

DETECTORS = (
    managers.DETECTOR,
    failures.DETECTOR,
    credentials.DETECTOR,
    crashes.DETECTOR,
    nodes.DETECTOR,
    clones.DETECTOR,
    rewinds.DETECTOR,
    skew.DETECTOR,
    volumes.DETECTOR,
    volumes.ILLEGAL_CHANGES,
    local_data.DETECTOR,
    data_moves.DETECTOR,
    backups.DETECTOR,
    networks.DETECTOR,
    floating.DETECTOR,
    channels.DETECTOR,
    images.DETECTOR,
    releases.DETECTOR,
    services.DETECTOR,
    memory.DETECTOR,
    traffic.DETECTOR,
    reserved_host.DETECTOR,
    certificates.DETECTOR,
    quotas.DETECTOR,
)
KINDS = {kind.name: kind for detector in DETECTORS for kind in detector.kinds}
