"""A request header asks the managers to refuse a change that would start a service on an empty volume."""

HEADER = "X-Shoal-Empty-Volumes"
REFUSE = "refuse"
"""Without this value in the header, such a change is made with a warning, as Docker's clients expect."""
ALLOW = "allow"
"""With this one, a replicated volume may also begin empty beside a local volume of its name."""
FLAG = "--allow-empty-volumes"
HOW_TO_CONFIRM = f"Nothing was changed. To continue anyway, add {FLAG}"
