"""The README, the demo and the manual are true, and tests see nothing of the machine."""
