"""Stand-ins for inference servers, which run in the process of the test."""
