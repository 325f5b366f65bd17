"""The leader tells webhooks, chats and mailboxes when problems begin and end."""
