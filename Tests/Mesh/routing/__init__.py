"""Which site and model get a request, and where it goes after a failure."""
