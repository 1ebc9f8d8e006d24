"""`globus setup --config`, the checks of logins, and what an operator reads when the emulated Globus refuses a call."""

import json

import httpx
import pytest

from globus.test_globus_commands import OTHER, START_SECONDS, check, configure, failed_step
from testkit.certificates import Authority
from testkit.clients.globus_commands import change, register
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.nodes import TOKENS, serving, write_configuration
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

DOMAIN = ("--login-domain", "anl.gov")
MODEL = ("--scheduler", "pbs", "--model", "m", "--account", "a", "--queue", "q", "--environment", "/e")


class Site:
    def __init__(self, folder, globus):
        self.globus, self.secret = globus, folder / "secret"
        self.secret.touch(0o600)
        self.secret.write_text(SECRET)
        self.path = write_configuration(folder, Authority("tests", folder / "ca").issue("other", "o1"), "tests")
        self.api = f"http://{json.loads(self.path.read_text())['listen']['api']}"

    def setup(self, *options, client=CLIENT, code=0):
        before = self.path.read_text()
        result = run("globus", "setup", "--config", self.path, "--client-id", client, "--secret-file", self.secret,
                     "--auth-url", self.globus.url, *options)
        assert result.returncode == code, result
        assert code == 0 or self.path.read_text() == before
        return result.stdout + result.stderr

    def models(self, token):
        return httpx.get(f"{self.api}/v1/models", headers={"Authorization": f"Bearer {token}"})


@pytest.fixture
def globus(tmp_path):
    users = [{"username": name, "sub": sub, "tokens": [{"token": f"token-of-{name}", "client": CLIENT}]}
             for name, sub in [("ann@anl.gov", ENDPOINT), ("eve@example.org", OTHER)]]
    clients = [{"id": client, "secret": SECRET} for client in (CLIENT, OTHER)]
    with emulation(tmp_path, users=users, clients=clients) as running:
        yield running


@pytest.fixture
def site(tmp_path, globus):
    return Site(tmp_path, globus)


def test_only_the_named_domain_logs_in_and_no_user_is_blamed_for_the_client(site):
    assert "--login-domain" in site.setup(code=2)
    assert "is unchanged" in site.setup("--login-domain", "a b", code=2)
    site.setup(*DOMAIN)
    assert "says already" in site.setup("--login-domain", "*", code=1)
    with serving(site.path) as (_, log):
        wait_for("the node", lambda: site.models(TOKENS["user"]).is_success, START_SECONDS)
        site.globus.fault(match={"route": "token"}, status=400, body={"error": "unauthorized_client"})
        assert site.models("token-of-ann@anl.gov").status_code == 503
        wait_for("the log", lambda: "unauthorized_client" in log.read_text(), START_SECONDS)
        assert site.models("token-of-ann@anl.gov").status_code == 200
        assert site.models("token-of-eve@example.org").status_code == 403


def test_a_site_with_only_logins_is_checked(site):
    site.setup(*DOMAIN)
    steps = check(site.path)
    assert [step["step"] for step in steps] == ["scope", "introspect", "groups"] and "no token" not in str(steps)
    for route, call in [("introspect", "POST /v2/oauth2/token/introspect"), ("groups", "GET /v2/groups/my_groups")]:
        site.globus.fault(match={"route": route}, status=403, body={"message": "not today"}, times=2)
        doctor = run("doctor", "--config", site.path)
        assert doctor.returncode == 1
        for text in (failed_step(site.path)["says"], doctor.stdout):
            assert call in text and "403 (not today)" in text
    site.globus.fault(match={"route": "token"}, status=400, body={"error": "invalid_scope"}, times=3)
    assert all("no token" in step["says"] for step in check(site.path)[1:])


@pytest.mark.parametrize("style, more", [("job", ()), ("task", ("--status-endpoint", OTHER))])
def test_setup_writes_the_entry_once_it_has_the_endpoint(site, style, more):
    assert "repeat this command with --endpoint" in site.setup(*DOMAIN, *MODEL, "--style", style)
    assert "UUID of" not in site.path.read_text()
    options = (*DOMAIN, *MODEL, "--style", style, "--endpoint", ENDPOINT, *more)
    site.setup(*options)
    assert f'style: "{style}"' in site.path.read_text() and run("check", site.path).returncode == 0
    assert (site.path.parent / "globus/m.json").exists() == (style == "job")
    assert "nothing has changed" in site.setup(*options)
    assert "--replace" in site.setup(*options, "--start-for", "hub", code=1)
    assert 'sites: ["hub"]' in site.setup(*options, "--start-for", "hub", "--replace")


def test_setup_keeps_other_settings_and_replaces_no_client_unasked(site):
    login = {"clientId": CLIENT, "secretFile": "secret", "policies": [ENDPOINT], "services": {"noProxy": ["kept.org"]}}
    change(site.path, lambda fields: fields.update(authentication={"globus": login}))
    site.path.write_text(f"// A comment.\n{site.path.read_text()}")
    assert " add ORG/MODEL" in site.setup("--scheduler", "slurm"), "the style is job by default"
    assert "--replace" in site.setup(client=OTHER, code=1)
    site.setup("--replace", client=OTHER)
    assert all(text in site.path.read_text() for text in ("// A comment.", ENDPOINT, "kept.org"))
    assert [step["of"] for step in check(site.path)[:2]] == [f"client {CLIENT}", f"client {OTHER}"]


def test_setup_names_the_step_that_globus_refuses(site):
    site.globus.fault(match={"route": "create_client"}, status=403, body={"message": "no children"})
    said = site.setup(*DOMAIN, code=1)
    assert all(text in said for text in ("POST /v2/api/clients", "403 (no children)", "--native-client-id"))


def test_register_and_check_name_the_call_that_fails(tmp_path, globus):
    path = configure(tmp_path, globus, 9)
    globus.fault(match={"route": "register"}, status=422, body={"message": "no meta"})
    assert "POST /v3/functions answered 422: no meta" in run("globus", "register", "--config", path).stderr
    register(path)
    change(path, lambda fields: fields["globusCompute"].update(clientId=OTHER))
    assert "register --force" in failed_step(path)["advice"]


@pytest.mark.parametrize("options, mode", [("--seed 1", 0o644), ("--hf_token=secret", 0o600)])
def test_the_endpoints_user_can_read_all_but_secrets(site, options, mode):
    folder = site.path.parent / "globus"
    folder.parent.chmod(0o700)
    arguments = [*DOMAIN, *MODEL, "--style", "job", f"--server-options={options}"]
    assert f"{folder.parent} is private" in site.setup(*arguments)
    assert [path.stat().st_mode & 0o777 for path in (folder.parent, folder, folder / "m.json")] == [0o700, 0o755, mode]
    folder.chmod(0o700)
    assert f"{folder} is private" in site.setup(*arguments)
