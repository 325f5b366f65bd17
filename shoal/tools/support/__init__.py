"""`shoal support-bundle` collects what a bug report needs. Only what an allow-list names gets into it."""
