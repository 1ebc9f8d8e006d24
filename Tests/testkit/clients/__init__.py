"""Ways to use a node: commands, HTTP, the mesh port and a browser."""
