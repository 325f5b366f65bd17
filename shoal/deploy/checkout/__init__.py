"""The client gathers facts about its checkout of a project here."""
