"""The leader tells webhooks and chats when problems begin and end."""
