"""`shoal doctor` checks what a machine lacks to run Shoal, and says how to get it."""
