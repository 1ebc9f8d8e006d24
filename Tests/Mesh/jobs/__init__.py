"""Servers in jobs of Slurm and PBS, with stand-ins for the schedulers."""
