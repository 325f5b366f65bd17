"""A database keeps its passwords in its data, whatever its service's variables say later."""
