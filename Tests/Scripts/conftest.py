"""Tests of the project's scripts."""

import pathlib
import sys

import pytest

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "Mesh"))
pytest.register_assert_rewrite("checkout")

from checkout import Checkout  # noqa: E402

pytest_plugins = ["isolation"]


@pytest.fixture
def checkout(tmp_path: pathlib.Path) -> Checkout:
    return Checkout(tmp_path)
