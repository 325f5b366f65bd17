"""How a volume's files are copied: rsync, reflinks, and the streams between nodes."""
