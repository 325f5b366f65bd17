"""A node keeps free space on its disk, and tells the managers when it can't."""
