"""Sync volumes (`replication=sync`) are mirrored between two nodes by DRBD."""
