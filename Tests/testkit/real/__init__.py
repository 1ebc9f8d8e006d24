"""Real schedulers and inference servers. The scripts `check-*` install them, and only their suites may use them."""
