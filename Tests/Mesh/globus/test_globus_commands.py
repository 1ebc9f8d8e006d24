"""`meshnode globus register` and `check`, against the emulation of Globus: real functions in real Python processes."""

import json
import pathlib
import re

import globus_sdk.gare
import httpx
import pytest

from testkit.certificates import Authority
from testkit.clients.globus_commands import CHAT, CHECK_SECONDS, COMPUTE, change, client_token, register
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import ROOT, run
from testkit.rigs.nodes import TOKENS, serving, write_configuration
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, Emulation, emulation

OTHER = "33333333-3333-4333-8333-333333333333"
NAMES = ["meshnode_inference", "meshnode_status"]
START_SECONDS = 20


def configure(folder: pathlib.Path, globus: Emulation, server: int, endpoint: str = ENDPOINT, secret: str = SECRET,
              **backend: object) -> pathlib.Path:
    identity = Authority("tests", folder / "ca").issue("other", "o1")
    secret_file = folder / "secret"
    secret_file.write_text(secret)
    secret_file.chmod(0o600)
    services = {"auth": globus.url, "groups": globus.url, "compute": globus.url}
    model = {"id": CHAT_MODEL, "backend": {
        "kind": "globusCompute", "endpoint": endpoint, "server": {"url": f"http://127.0.0.1:{server}"}, **backend}}
    return write_configuration(
        folder, identity, "tests", models=[model],
        globusCompute={"clientId": CLIENT, "secretFile": str(secret_file), "services": services})


def with_login(path: pathlib.Path, globus: Emulation, **more: object) -> pathlib.Path:
    login = {"clientId": CLIENT, "secretFile": str(path.with_name("secret")), "services": {"auth": globus.url, "groups": globus.url}}
    change(path, lambda fields: fields.update(models=[], authentication={"globus": {**login, **more}}))
    return path


def call_api(path: pathlib.Path, route: str, body: dict | None = None, headers: dict | None = None) -> httpx.Response:
    return httpx.request("POST" if body else "GET", f"http://{json.loads(path.read_text())['listen']['api']}{route}", json=body,
                         headers=headers or {"Authorization": f"Bearer {TOKENS['user']}"}, timeout=CHECK_SECONDS)


@pytest.fixture
def globus(tmp_path: pathlib.Path):
    with emulation(tmp_path) as running:
        yield running


def check(path: pathlib.Path, code: int = 0) -> list[dict]:
    result = run("globus", "check", "--config", path, "--json", "--timeout-seconds", "30", seconds=CHECK_SECONDS)
    assert result.returncode == code, result
    answer = json.loads(result.stdout)
    assert answer["ok"] == (code == 0)
    return answer["steps"]


def failed_step(path: pathlib.Path) -> dict:
    """The only step that failed: what makes no sense after it is not tried."""
    steps = check(path, code=1)
    assert [step["ok"] for step in steps] == [True] * (len(steps) - 1) + [False], steps
    assert steps[-1]["advice"], steps[-1]
    return steps[-1]


def test_register(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    path = configure(tmp_path, globus, stub.port)
    first = register(path)
    assert list(first) == NAMES and all(function["new"] for function in first.values())
    kept = tmp_path / "other-o1-state/globus-functions.json"
    assert kept.stat().st_mode & 0o777 == 0o600
    assert {function["id"] for function in first.values()} == set(json.loads(kept.read_text()).values())
    again = register(path)
    assert {name: function["id"] for name, function in again.items()} == {
        name: function["id"] for name, function in first.items()}
    assert not any(function["new"] for function in again.values())
    anew = register(path, "--force", "--public")
    assert all(anew[name]["new"] and anew[name]["id"] != first[name]["id"] for name in NAMES)
    plain = run("globus", "register", "--config", path)
    assert plain.returncode == 0 and all(function["id"] in plain.stdout for function in anew.values())


def test_functions_from_before_0_5_are_refused_until_they_are_renewed(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    """The node does not replace them by itself, because an endpoint may not allow the new ones yet."""
    path = configure(tmp_path, globus, stub.port, status={"endpoint": ENDPOINT})
    ids = {name: function["id"] for name, function in register(path).items()}
    kept = tmp_path / "other-o1-state/globus-functions.json"
    former = {"02729af103a64f68b4f8e25c2e09ea34b4f383c70f5e1b32c028301f1e671d57": ids["meshnode_inference"],
              "36d4598c4f384f9bdbbd6a55a73ef59fa94ab590edb03e43aff2e19d694a88af": ids["meshnode_status"]}
    kept.write_text(json.dumps(former))

    def findings() -> list[str]:
        node = f"http://{json.loads(path.read_text())['listen']['api']}"
        status = json.loads(run("status", "--json", "--node", node, token=TOKENS["operator"]).stdout)
        return [json.dumps(finding) for finding in status["findings"] if finding["name"] != "certificate"]

    with serving(path) as (_, log):
        wait_for("the refusal", lambda: "run meshnode globus register" in log.read_text(), START_SECONDS)
        [finding] = wait_for("a finding", findings, START_SECONDS)
        assert call_api(path, "/v1/chat/completions", CHAT).status_code == 503
        assert "meshnode_inference, meshnode_status" in finding and "run meshnode globus register" in finding
        assert "before 0.5" in failed_step(path)["says"]
        assert json.loads(kept.read_text()) == former

        assert all(function["new"] for function in register(path).values())
        wait_for("an answer", lambda: call_api(path, "/v1/chat/completions", CHAT).is_success, START_SECONDS)
        assert not any("globus register" in finding for finding in findings())
    assert former.items() <= json.loads(kept.read_text()).items()


def test_check(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    path = configure(tmp_path, globus, stub.port)
    register(path)
    steps = check(path)
    assert [step["step"] for step in steps] == ["token", "endpoint", "functions", "task", "inference"]
    assert "NOT reached" in steps[3]["says"], "no node runs"
    assert "cannot use the style job" in steps[3]["says"]
    assert "answers 200" in steps[4]["says"]
    plain = run("globus", "check", "--config", path, seconds=CHECK_SECONDS)
    assert plain.returncode == 0, plain
    assert [line.split()[:2] for line in plain.stdout.splitlines()] == [["ok", step["step"]] for step in steps]
    assert SECRET not in plain.stdout + plain.stderr


def test_check_beside_the_node(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    """The node registers its functions by itself, and the function finds its way back to it."""
    path = configure(tmp_path, globus, stub.port)
    kept = tmp_path / "other-o1-state/globus-functions.json"
    with serving(path):
        wait_for("the node has registered its functions", kept.exists, START_SECONDS)
        assert "streamed to this node" in check(path)[4]["says"]
        assert not register(path)["meshnode_inference"]["new"]

        old = register(path)["meshnode_inference"]["id"]
        register(path, "--force")
        httpx.delete(f"{globus.url}/v2/functions/{old}", headers=client_token(globus, COMPUTE)).raise_for_status()
        wait_for("the node uses the new id", lambda: call_api(path, "/v1/chat/completions", CHAT).is_success, START_SECONDS)


def test_register_waits_for_the_rate_limit(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    path, token = configure(tmp_path, globus, stub.port), client_token(globus, COMPUTE)
    url = f"{globus.url}/v2/functions/{register(path)['meshnode_status']['id']}"
    wait_for("the limit", lambda: any(httpx.get(url, headers=token).status_code == 429 for _ in range(30)), START_SECONDS)
    assert register(path, "--force")["meshnode_status"]["new"]


@pytest.mark.parametrize("route", ["status", "allowed_functions", "submit", "batch_status"])
def test_check_waits_for_the_rate_limit(tmp_path: pathlib.Path, globus: Emulation, stub: Stub, route: str):
    path = configure(tmp_path, globus, stub.port)
    register(path)
    globus.fault(match={"route": route}, status=429, times=1, retryAfter=1)
    assert all(step["ok"] for step in check(path))
    assert 429 in [request["status"] for request in globus.requests()]


def test_check_finds_a_callback_that_leads_elsewhere(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    path = configure(tmp_path, globus, stub.port)
    change(path, lambda fields: fields["globusCompute"].update(callbackURL=globus.url))
    register(path)
    with serving(path):
        step = failed_step(path)
    assert "did not reach this node" in step["says"] and "callbackURL" in step["advice"]


def test_check_runs_every_function(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    path = configure(tmp_path, globus, stub.port, status={}, batch={"directories": [str(tmp_path)]})
    register(path)
    steps = {step["step"]: step["says"] for step in check(path)}
    assert steps["status"] == "running" and "the batch function runs" in steps["batches"]
    assert f"{CLIENT}@clients.auth.globus.org" in steps["token"]
    assert failed_step(configure(tmp_path, globus, stub.port, status={"function": OTHER}))["step"] == "status"


@pytest.mark.parametrize("status, body, shown", [
    (422, {"reason": "Ignoring start request for untrusted identity."}, "untrusted identity"),
    (403, {"code": "AuthPolicyFailed", "authorization_parameters": {"session_required_policies": [OTHER]}}, OTHER)])
def test_check_shows_why_globus_refuses(tmp_path: pathlib.Path, globus: Emulation, status: int, body: dict, shown: str):
    path = configure(tmp_path, globus, 9)
    register(path)
    globus.fault(match={"route": "submit"}, status=status, body=body, times=1)
    assert shown in failed_step(path)["says"]


def test_setup_adds_what_is_missing(tmp_path: pathlib.Path, globus: Emulation):
    path = with_login(configure(tmp_path, globus, 9), globus)
    assert "does not exist" in failed_step(path)["says"]
    scope = {"name": "n", "description": "d", "scope_suffix": "action_all", "dependent_scopes": [{"scope": OTHER}]}
    httpx.post(f"{globus.url}/v2/api/clients/{CLIENT}/scopes", json={"scope": scope}, auth=(CLIENT, SECRET)).raise_for_status()
    assert "groups cannot be read" in failed_step(path)["says"]
    setup = ["globus", "setup", "--client-id", CLIENT, "--secret-file", tmp_path / "secret", "--auth-url", globus.url,
             "--directory", tmp_path / "made"]
    for _ in range(2):
        result = run(*setup)
        assert result.returncode == 0 and SECRET not in result.stdout, result
    assert [entry["route"] for entry in globus.requests()].count("create_client") == 1
    assert f"depends on {OTHER}, Globus Groups" in check(path)[1]["says"]
    for more, said in [(["--model", "m"], "--scheduler"), (["--scheduler", "pbs", "--model", "m"], "--account is missing"),
                       (["--scheduler", "pbs", "--model", "m; id"], "invalid --model"),
                       (["--scheduler", "pbs", "--model", "m", "--server-options", "--a 'b"], "close each quotation"),
                       (["--scheduler", "pbs", "--model", "m", "--account", "a", "--queue", "q", "--environment", "/e",
                         "--compute-client-id", OTHER], "need each other")]:
        result = run(*setup, *more)
        assert result.returncode == 2 and said in result.stderr, result


def test_a_service_account_owns_the_endpoint_and_cannot_read_groups(tmp_path: pathlib.Path, globus: Emulation):
    path = with_login(configure(tmp_path, globus, 9), globus)
    result = run("globus", "setup", "--client-id", CLIENT, "--secret-file", tmp_path / "secret", "--auth-url", globus.url,
                 "--directory", tmp_path / "made", "--compute-client-id", OTHER, "--compute-secret-file", "/etc/account.secret",
                 "--scheduler", "pbs", "--style", "job", "--model", "org/m", "--account", "a", "--queue", "q", "--environment", "/e")
    _, _, commands, _, lines, _ = result.stdout.split("\n\n")
    assert OTHER in commands and "/etc/account.secret" in commands and CLIENT not in commands
    assert f'globusCompute: {{ clientId: "{OTHER}"' in lines and "no coding agent" in result.stderr
    assert json.loads((tmp_path / "made/org-m.json").read_text())["options"][:4] == ["-A", "a", "-q", "q"]

    # The first call is that for the client's own token.
    token = httpx.post(f"{globus.url}/v2/oauth2/token", auth=(CLIENT, SECRET), data={"grant_type": "client_credentials", "scope": COMPUTE})
    globus.fault(match={"route": "token"}, status=200, body=token.json())
    globus.fault(match={"route": "token"}, status=400, body={"error": "unauthorized_client"})
    assert "service API" in failed_step(path)["advice"]


def test_policies_at_login_and_for_service_accounts(tmp_path: pathlib.Path):
    scope = f"https://auth.globus.org/scopes/{CLIENT}/action_all"
    users = [{"username": "ann@anl.gov", "sub": ENDPOINT, "tokens": [{"token": "token-of-ann", "client": CLIENT}]}]
    with emulation(tmp_path, users=users, clients=[{"id": name, "secret": SECRET} for name in (CLIENT, OTHER)]) as globus:
        path = with_login(configure(tmp_path, globus, 9), globus, policies=[OTHER], nativeClientId=OTHER)
        change(path, lambda fields: fields.update(access={"site": {"users": [f"{CLIENT}@clients.auth.globus.org"]}}))
        with serving(path):
            known = wait_for("the node", lambda: call_api(path, "/.well-known/meshnode"), START_SECONDS)
            assert known.json()["authentication"]["session_required_policies"] == [OTHER]
            login = run("login", "--no-browser", "--node", known.url.copy_with(path=""), environment={"XDG_CONFIG_HOME": str(tmp_path)})
            assert f"session_required_policies={OTHER}" in login.stdout
            refused = call_api(path, "/v1/models", headers={"Authorization": "Bearer token-of-ann"})
            wanted = globus_sdk.gare.to_gare(refused.json()).authorization_parameters
            assert (refused.status_code, wanted.session_required_policies, wanted.required_scopes) == (403, [OTHER], [scope])
            assert call_api(path, "/v1/models", headers=client_token(globus, scope)).status_code == 200
            assert call_api(path, "/v1/models", headers=client_token(globus, scope, OTHER)).status_code == 403


def test_a_topology_has_no_real_endpoint(tmp_path: pathlib.Path):
    real = f'endpoint: "{ENDPOINT}", server: {{ url: "http://127.0.0.1:8000" }},'
    (tmp_path / "real.json5").write_text(re.sub(r"emulated: .*", real, (ROOT / "topology/globus.json5").read_text(), count=1))
    result = run("check", tmp_path / "real.json5")
    assert result.returncode == 2 and "meshnode serve" in result.stderr, result


def test_check_of_functions_for_old_workers(tmp_path: pathlib.Path, stub: Stub):
    with emulation(tmp_path, endpoints=[{"id": ENDPOINT, "name": "old", "agent": "2.28.0"}]) as globus:
        path = configure(tmp_path, globus, stub.port)
        register(path)
        assert "--old-workers" in failed_step(path)["advice"]
        register(path, "--old-workers", "--force")
        assert len(check(path)) == 5


def test_check_finds(tmp_path: pathlib.Path, globus: Emulation, stub: Stub):
    unregistered = configure(tmp_path, globus, stub.port)
    assert "globus register" in failed_step(unregistered)["advice"]
    wrong = failed_step(configure(tmp_path, globus, stub.port, secret="wrong-secret-0123456789"))
    assert wrong["step"] == "token" and "wrong-secret" not in json.dumps(wrong)
    unknown = failed_step(configure(tmp_path, globus, stub.port, endpoint=OTHER))
    assert unknown["step"] == "endpoint" and OTHER in unknown["advice"]
    path = configure(tmp_path, globus, free_port())
    register(path)
    nobody = failed_step(path)
    assert nobody["step"] == "inference" and "server" in nobody["advice"]
    path = configure(tmp_path, globus, stub.port)
    globus.fault(endpoint=ENDPOINT, state="offline")
    assert failed_step(path)["step"] == "endpoint"
    globus.heal()
    globus.fault(down=["compute"])
    assert failed_step(path)["step"] == "endpoint"


def test_check_finds_functions_that_are_not_allowed(tmp_path: pathlib.Path, stub: Stub):
    with emulation(tmp_path, endpoints=[{"id": ENDPOINT, "name": "narrow", "allowedFunctions": [OTHER]}]) as globus:
        path = configure(tmp_path, globus, stub.port)
        identifier = register(path)["meshnode_inference"]["id"]
        step = failed_step(path)
        assert step["step"] == "functions" and identifier in step["says"] and "allowed_functions" in step["advice"]


@pytest.mark.parametrize("arguments", [
    ("globus",), ("globus", "register"), ("globus", "register", "--config", "x", "--group", "g"),
    ("globus", "check", "--config", "x", "--timeout-seconds", "0")])
def test_bad_usage(arguments: tuple):
    result = run(*arguments)
    assert result.returncode == 2 and not result.stdout and len(result.stderr.splitlines()) == 1, result


def test_without_globus(tmp_path: pathlib.Path):
    identity = Authority("tests", tmp_path / "ca").issue("other", "o1")
    result = run("globus", "check", "--config", write_configuration(tmp_path, identity, "tests"))
    assert result.returncode == 2 and "has no globusCompute" in result.stderr
