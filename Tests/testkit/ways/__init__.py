"""The table of Tests/Mesh/rules/test_ways_and_rules.py: every way into a node against every rule."""
