"""Tests of the storm's parts that need no node. scripts/storm runs the storm itself."""

import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "Mesh"))

pytest_plugins = ["isolation"]
