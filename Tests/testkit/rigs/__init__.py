"""Real nodes in the arrangements that tests need, with their networks and clocks."""
