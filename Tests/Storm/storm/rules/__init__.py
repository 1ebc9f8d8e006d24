"""The rules. Each takes a history, and yields its violations. None does I/O."""
