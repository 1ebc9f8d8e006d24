"""Tests of the storm's parts that need no node. scripts/storm runs the storm itself."""

pytest_plugins = ["testkit.isolation"]
