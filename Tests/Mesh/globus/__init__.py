"""Models behind Globus Compute, against its emulation."""
