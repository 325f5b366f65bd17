"""What the machine's programs and its Python can do."""
