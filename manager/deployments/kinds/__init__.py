"""Each kind of step has a module that drafts, applies, judges and undoes it (`steps.Kind`)."""
