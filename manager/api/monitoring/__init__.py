"""Routes of health, problems, events, logs and notifications."""
