"""What `shoal deploy` and `shoal stack deploy` share: images' digests, secrets' commands and plans."""
