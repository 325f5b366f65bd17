"""Jobs: services whose tasks run to completion, once or by a schedule."""
