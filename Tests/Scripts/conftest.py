"""Tests of the project's scripts."""

import pathlib

import pytest

pytest.register_assert_rewrite("checkout")

from checkout import Checkout  # noqa: E402

pytest_plugins = ["testkit.isolation"]


@pytest.fixture
def checkout(tmp_path: pathlib.Path) -> Checkout:
    return Checkout(tmp_path)
