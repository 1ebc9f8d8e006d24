"""Real OpenID providers from Debian. scripts/check-openid installs them and runs these tests."""

pytest_plugins = ["testkit.isolation"]
