"""What the Python tests and the benchmarks share. Tests/README.md describes its parts."""
