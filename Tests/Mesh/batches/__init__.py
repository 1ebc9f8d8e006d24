"""Batches and tables, by the routes, the commands and the users' page."""
