"""Stand-ins for the other services that a node talks to."""
