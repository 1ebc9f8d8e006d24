"""Real OpenID providers from Debian. scripts/check-openid installs them and runs these tests."""

import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "Mesh"))

pytest_plugins = ["isolation"]
