"""Real nodes under random faults, and a checker for what their clients saw. See docs/internals/storm.md."""
