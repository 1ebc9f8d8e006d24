"""Chat, batches and bursts on the same servers. See Benchmarks/README.md."""
