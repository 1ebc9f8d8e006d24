"""Operating a node: commands, monitoring, reloads, replicas, stored state and bad days."""
