"""What becomes of tasks and volumes whose node is down."""
