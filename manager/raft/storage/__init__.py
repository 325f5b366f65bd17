"""What Raft keeps on disk: the log, snapshots, their keys, and the fence."""
