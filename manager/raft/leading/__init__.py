"""What only Raft's leader does: it appends, replicates, changes members and hands over."""
