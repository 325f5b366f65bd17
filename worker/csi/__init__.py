"""Provides cluster volumes on a node through Container Storage Interface (CSI) drivers."""

from worker.csi.volumes import CSIVolumes

__all__ = ["CSIVolumes"]
