"""The users' page in a real browser. Tests/Providers/test_page.py has the login at a real provider.

Pictures are kept in the folder that MESHNODE_PICTURES names, or with the test's other files.
"""

import contextlib
import csv
import json
import os
import pathlib
import re
import subprocess
from collections.abc import Iterator

import httpx
import pytest
from jobs.test_pbs import pbs  # noqa: F401
from operate.test_console import AXE, HOSTILE

from testkit.certificates import Authority
from testkit.clients.browser import PROGRAM, Browser
from testkit.clients.visitor import SECONDS, Visitor, paste
from testkit.inference.stub import CHAT_MODEL, EMBEDDING_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM as MESHNODE
from testkit.rigs.job_sites import Node, Sites, model
from testkit.rigs.nodes import TOKENS, write_configuration
from testkit.rigs.sites import Clock

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")

BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}
MARKUP = f"{HOSTILE} ![x](/readyz)"
PAGE = {
    "title": "Example Lab AI",
    "about": f"Models for our staff: https://example.org/terms.\n{HOSTILE}",
    "contact": "help@example.org",
    "publicStatus": True,
}


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with Browser(tmp_path_factory.mktemp("chromium")) as one:
        yield one


@pytest.fixture
def clock(tmp_path: pathlib.Path) -> Clock:
    return Clock(tmp_path)


@pytest.fixture
def node(tmp_path: pathlib.Path, clock: Clock) -> Iterator[Node]:
    deltas = [{"reasoning_content": MARKUP}] + [{"content": MARKUP}] * 600
    with (
        contextlib.closing(Stub(context=65_536)) as stub,
        contextlib.closing(Stub(stub_pause_seconds=0.5, stub_deltas=deltas)) as slow,
    ):
        served = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL, "slots": 8}
        models = [
            {"id": "org/chat", "backend": served, "capabilities": ["chat", "tools"], "dataClasses": ["phi"]},
            {"id": "old", "backend": served, "retires": "2099-03-01", "successor": "org/chat"},
            {"id": "embed", "backend": served | {"upstreamModel": EMBEDDING_MODEL}, "capabilities": ["embeddings"]},
            {"id": "slow", "backend": served | {"url": f"http://127.0.0.1:{slow.port}/v1"}},
            {"id": "secret", "backend": served, "access": {"users": ["viewer"]}},
        ]
        quotas = [
            {"name": "daily", "each": "user", "tokensPerDay": 100_000, "concurrentRequests": 9},
            {"name": "allocation", "each": "user", "tokensPerMonth": 2_000_000, "cachedTokenWeight": 0.1},
            {"name": "hidden", "each": "user", "users": ["viewer"], "requestsPerMinute": 777},
        ]
        path = write_configuration(
            tmp_path,
            Authority("tests", tmp_path / "ca").issue("other", "o1"),
            "tests",
            models=models,
            page=PAGE,
            quotas=quotas,
            data={"classes": {"phi": {"paths": ["onSite"]}}},
        )
        one = Node(path, clock.environment)
        with one.client, one.running:
            one.start()
            wait_for(
                "all models run",
                lambda: {entry["state"] for entry in one.read("/v1/models")["data"]} == {"running"},
                SECONDS,
            )
            yield one


@contextlib.contextmanager
def visiting(browser: Browser, node: Node) -> Iterator[Visitor]:
    """Whatever happens, the page throws nothing and breaks no rule of its content policy."""
    with contextlib.closing(Visitor(browser, f"{node.api}/")) as one:
        one.sees("Log in")
        yield one
    assert [error for error in one.errors if not error.startswith("Failed to load resource")] == []


@pytest.fixture
def guest(browser: Browser, node: Node) -> Iterator[Visitor]:
    with visiting(browser, node) as one:
        yield one


@pytest.fixture
def user(guest: Visitor) -> Visitor:
    guest.log_in(TOKENS["user"])
    guest.sees("Log out", "Your data goes to")
    return guest


def picture_path(folder: pathlib.Path, name: str) -> pathlib.Path:
    return pathlib.Path(os.environ.get("MESHNODE_PICTURES", folder), name)


def write_batch(path: pathlib.Path, lines: int, text: str = "Hello.", name: str = "org/chat") -> pathlib.Path:
    with path.open("w") as file:
        for number in range(lines):
            body = {"model": name, "messages": [{"role": "user", "content": text}], "max_tokens": 600}
            print(
                json.dumps({"custom_id": f"q{number}", "method": "POST", "url": "/v1/chat/completions", "body": body}),
                file=file,
            )
    return path


def test_only_browsers_get_the_page_and_only_while_it_is_on(node: Node):
    page = httpx.get(f"{node.api}/", headers=BROWSER)
    assert page.status_code == 200 and page.headers["vary"] == "Accept" and "set-cookie" not in page.headers
    assert (
        "default-src 'none'" in page.headers["content-security-policy"]
        and "unsafe" not in page.headers["content-security-policy"]
    )
    program = httpx.get(f"{node.api}/")
    assert program.status_code == 404 and program.json()["error"]["code"] == "unknown_route"
    assert httpx.post(f"{node.api}/", headers=BROWSER).json() == program.json()
    node.reload(page={})
    assert httpx.get(f"{node.api}/page/site").json()["models"] is None
    node.reload(page={"enabled": False})
    assert httpx.get(f"{node.api}/", headers=BROWSER).json() == program.json()
    for method, path in [
        ("GET", "/page"),
        ("GET", "/page/site"),
        ("GET", "/page/files/dom.js"),
        ("POST", "/page/session"),
        ("GET", "/page/setup?model=old"),
        ("GET", "/login/page?issuer=x"),
        ("POST", "/login/token"),
    ]:
        assert node.client.request(method, path).json()["error"]["code"] == "page_disabled", path


def test_before_a_login(guest: Visitor):
    guest.sees("Example Lab AI", HOSTILE, "org/chat", "running")
    assert guest.evaluate("[...document.querySelectorAll('main a')].map(one => one.href)") == [
        "https://example.org/terms",
        "mailto:help@example.org",
    ]
    assert "secret" not in guest.text()
    guest.log_in("wrong")
    guest.sees("not known to this node")
    guest.log_in("“quoted”")
    guest.sees("This is not an access token")


def test_the_pages_token_is_a_users_and_cannot_be_renewed(guest: Visitor, node: Node):
    guest.log_in(TOKENS["operator"])
    guest.sees("operator", within="header")
    headers = bearer(guest.token)
    assert guest.evaluate("localStorage.length + document.cookie.length") == 0
    assert node.client.get("/mesh/topology", headers=headers).json()["error"]["code"] == "role_too_low"
    assert node.client.post("/page/session", headers=headers).status_code == 403
    guest.click("Log out")
    guest.sees("Access token or API key")
    assert node.client.get("/v1/models", headers=headers).json()["error"]["code"] == "login_ended"


def test_a_session_is_no_more_than_what_opened_it(node: Node):
    def session(token: str) -> dict[str, str]:
        return bearer(node.client.post("/page/session", headers=bearer(token)).json()["token"])

    def status(headers: dict[str, str]) -> int:
        return node.client.get("/v1/models", headers=headers).status_code

    key = node.client.post("/v1/keys", json={"name": "narrow", "models": ["old"]}).json()
    by_key = session(key["key"])
    assert [entry["id"] for entry in node.client.get("/v1/models", headers=by_key).json()["data"]] == ["old"]
    assert node.client.post("/v1/keys", headers=by_key, json={"name": "wide"}).status_code == 403
    node.client.delete(f"/v1/keys/{key['id']}")
    assert status(by_key) == 401
    purged, removed = session(TOKENS["user"]), session(TOKENS["viewer"])
    assert node.command("purge", "--user", "user").returncode == 0
    assert (status(purged), status(removed)) == (401, 200)
    node.reload(tokens=[token for token in node.settings["tokens"] if token["name"] != "viewer"])
    assert status(removed) == 401
    assert sorted(status(one) for one in [session(TOKENS["user"]) for _ in range(17)]) == [200] * 16 + [401]


def test_a_login_that_ends_while_the_page_is_open(user: Visitor, clock: Clock):
    user.open("#/keys", "You have no keys")
    clock.set(3601)
    user.evaluate("document.querySelector('form')?.requestSubmit()")
    user.sees("Your login has ended. Log in again")
    user.log_in(TOKENS["user"])
    user.sees("You have no keys")


def test_models_and_a_chat(user: Visitor):
    user.sees("chat, tools", "65,536", "Retires on 2099-03-01, then use org/chat", "label your data phi")
    assert "secret" not in user.text()
    user.click("org/chat")
    user.click("Chat with it")
    user.click("Send")
    user.sees("é0 é1 é2 é3 é4", "Ran at other. First token after")
    user.open("#/model/secret", "No model of this name is open to you")


def test_a_models_output_is_text(user: Visitor):
    user.click("slow")
    user.click("Chat with it")
    user.click("Send")
    user.sees(MARKUP, within=".said")
    user.click("Reasoning")
    assert user.text(".reasoning") == MARKUP and user.evaluate("document.querySelectorAll('.said p *').length") == 0
    user.evaluate("document.querySelector('.say button').click()")
    user.sees("Stopped.")


def test_a_node_that_goes_away_in_mid_answer(user: Visitor, node: Node):
    user.click("slow")
    user.click("Chat with it")
    user.type("textarea", "A long story, please.")
    user.click("Send")
    begun = user.wait("document.querySelector('.said').innerText")
    node.kill()
    user.sees("broke before the answer was complete. Send your message again.", begun.strip())
    assert user.evaluate("document.querySelector('textarea').value") == "A long story, please."


def test_a_thousand_models(guest: Visitor, node: Node):
    backend = node.settings["models"][0]["backend"]
    node.reload(models=[{"id": f"model-{number:04}", "backend": backend} for number in range(1000)])
    wait_for("all are listed", lambda: len(node.read("/v1/models?all=true")["data"]) == 1000, SECONDS)
    guest.log_in(TOKENS["user"])
    guest.sees("These are 100 of 1,000 models. Type a name")
    guest.type("input[name=find]", "0998")
    guest.wait("document.querySelectorAll('tbody tr').length === 1")
    guest.click("model-0998")
    guest.sees('model = "model-0998"')


def test_announced_maintenance_is_shown_once_for_a_site(guest: Visitor, node: Node):
    listed = node.read("/v1/models")
    for entry in listed["data"]:
        entry["sites"][0]["maintenance"] = {"from": "2099-01-02T08:00:00Z", "until": "2099-01-02T16:30:00Z"}
    guest.answer("/v1/models", lambda _: ("application/json", json.dumps(listed).encode()))
    guest.call("Emulation.setTimezoneOverride", timezoneId="Europe/Zurich")
    guest.call("Page.reload")
    guest.log_in(TOKENS["user"])
    guest.sees("Your data goes to")
    [notice] = re.findall("Maintenance at other.*", guest.text())
    assert re.search("2 Jan 2099.* 09:00 CET until .* 17:30 CET. It affects .*org/chat", notice)


def test_a_start_is_followed_to_its_end(browser: Browser, tmp_path: pathlib.Path, pbs: pathlib.Path):  # noqa: F811
    models = [model(name, scheduler="pbs", walltimeSeconds=5400) for name in ("m", "waits")]
    with (
        Sites(tmp_path, models, {"PATH": f"{pbs}:{os.environ['PATH']}"}) as sites,
        visiting(browser, sites.entry) as user,
    ):
        user.log_in(TOKENS["user"])
        user.sees("stopped", "Can be ready about 10 s after you start it", within="[data-key=m]")
        user.click("Start", "[data-key=m] button")
        user.sees("running", within="[data-key=m]")
        (pbs / "full").touch()
        user.click("Start", "[data-key=waits] button")
        user.sees("queued", "At gpu, ready in about 2 h", "Insufficient amount of resource", within="[data-key=waits]")
        wait_for(
            "the start's error", lambda: user.evaluate("JSON.stringify(sessionStorage).includes('starts')"), SECONDS
        )
        user.open("#/usage", "None since this node started")


@pytest.mark.parametrize(
    ("name", "client", "printed"),
    [("org/chat", "curl", "from the stub"), ("embed", "curl", "0.25"), ("embed", "openai", "[0.25, -0.5, 1.0]")],
)
def test_the_copied_lines_get_an_answer(user: Visitor, tmp_path: pathlib.Path, name: str, client: str, printed: str):
    user.click(name)
    user.click("Create a key")
    user.sees("contain your new key")
    user.choose("client", client)
    user.sees("curl -sS" if client == "curl" else "ask.py", within=".steps")
    lines = user.copy(1)
    if client == "openai":
        (tmp_path / "ask.py").write_text(lines)
        lines = user.copy(3)
    assert printed in paste(lines, tmp_path)
    user.choose("shell", "powershell")
    user.sees("$env:MESHNODE_KEY = 'mk_other_", "Run in PowerShell")


def test_the_settings_are_those_that_setup_prints(node: Node, tmp_path: pathlib.Path):
    setup = node.client.get("/page/setup", params={"model": "org/chat"}).json()
    assert [client["title"] for client in setup["clients"]] == [
        "curl",
        "Python",
        "Jupyter notebook",
        "R",
        "Claude Code",
        "Codex",
        "opencode",
        "aider",
        "Open WebUI",
    ]
    for client in setup["clients"][1:2] + setup["clients"][4:]:
        printed = subprocess.run(
            [MESHNODE, "setup", client["name"], "--model", "org/chat", "--node", node.api, "--print"],
            capture_output=True,
            text=True,
            check=True,
            env={"HOME": str(tmp_path), "MESHNODE_TOKEN": TOKENS["user"]},
        ).stdout
        shown = "".join(step["code"] for step in client["steps"]).replace("'", "")
        # Only the way to the key differs.
        settings = [
            line.strip().rstrip(",") for line in printed.splitlines() if not re.search("MESHNODE_KEY|env-file", line)
        ]
        assert settings and [line for line in settings if line not in shown] == [], client["name"]
        assert setup["keyPlaceholder"] in shown and "apiKeyHelper" not in shown and "env-file:" not in shown


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ("", 400),
        ("model=nothing", 404),
        ("model=secret", 403),
        ("model=old&shell=fish", 400),
        ("model=old&address=javascript:x", 400),
    ],
)
def test_bad_questions_for_settings(node: Node, query: str, status: int):
    assert node.client.get(f"/page/setup?{query}").status_code == status


def test_keys_show_their_last_use_and_can_be_revoked(user: Visitor, node: Node):
    node.client.post("/v1/keys", json={"name": "somebody else's"}, headers=bearer(TOKENS["viewer"])).raise_for_status()
    user.click("Keys")
    user.type("input[name=name]", HOSTILE)
    user.click("Create a key")
    user.sees(HOSTILE, "never", within="tbody")
    key = bearer(user.text(".snippet code"))
    assert node.client.get("/v1/models", headers=key).status_code == 200
    user.call("Page.reload")
    user.wait("document.querySelector('tbody')?.innerText.includes('never') === false")
    assert "mk_" not in user.text() and "somebody else's" not in user.text()
    user.click("Revoke")
    user.click("Revoke the key")
    user.sees("You have no keys")
    assert node.client.get("/v1/models", headers=key).status_code == 401


def test_usage_limits_and_failures_are_the_users_own(user: Visitor, node: Node, tmp_path: pathlib.Path):
    for name, fields in [
        ("old", {}),
        ("old", {}),
        ("org/chat", {"stub_status": 422}),
        ("mistyped", {}),
        ("org/chat", {"stream": True, "stub_cut_after": 2}),
    ]:
        node.ask(name=name, **fields)
    for name in ("secret", "of-the-viewer"):
        node.client.post(
            "/v1/chat/completions",
            headers=bearer(TOKENS["viewer"]),
            json={"model": name, "messages": [{"role": "user", "content": "Hello."}]},
        )
    wait_for("the accounts", lambda: sum(row["requests"] for row in node.read("/mesh/usage")["rows"]) == 5, SECONDS)
    spent = next(
        quota
        for quota in node.read("/mesh/quotas")["quotas"]
        if quota["rule"] == "daily" and "viewer" not in quota["subject"]
    )
    user.click("Usage")
    user.sees(
        "100,000 tokens a day",
        f"{spent['remaining']:,}",
        "9 requests at once",
        "2,000,000 tokens a month",
        "a cached token counts 0.1",
        "4 requests",
        "mistyped",
        "the server at site other answered 422",
        "the answer broke off at site other",
    )
    assert spent["remaining"] < 100_000 and not re.search("secret|viewer|777 req", user.text())
    rows = {
        row["model"]: row
        for row in csv.DictReader(user.download("Download as CSV", tmp_path / "usage.csv").splitlines())
    }
    assert rows.keys() == {"old", "org/chat"} and (rows["old"]["requests"], rows["old"]["outputTokens"]) == ("2", "10")

    key = node.client.post("/v1/keys", json={"name": "shared", "tokensPerDay": 5}).json()
    node.client.post(
        "/v1/chat/completions",
        headers=bearer(key["key"]),
        json={"model": "old", "max_tokens": 50, "messages": [{"role": "user", "content": "Hello."}]},
    )
    [failure] = node.client.get("/v1/usage/failures", headers=bearer(key["key"])).json()["failures"]
    assert (failure["status"], failure["key"]) == (429, key["id"]) and "5 tokens a day" in failure["reason"]
    assert [
        quota["limit"] for quota in node.client.get("/v1/quotas").json()["quotas"] if quota["key"] == key["id"]
    ] == [5]


def test_a_batch_from_its_mistakes_to_its_results(user: Visitor, tmp_path: pathlib.Path):
    path = write_batch(tmp_path / "questions.jsonl", 5)
    good = path.read_text()
    path.write_text(good.replace("q2", "q1") + "{not json\n")
    user.click("Tables")
    user.drop(path)
    user.sees("questions.jsonl was not accepted")
    assert [
        text[:7] for text in user.evaluate("[...document.querySelectorAll('.mistakes li')].map(one => one.innerText)")
    ] == ["line 3:", "line 6:"]
    path.write_text("\ufeff\r\n" + good.replace("\n", "\r\n").rstrip())
    user.drop(path)
    user.sees("completed", "5 of 5 lines")
    results = user.download("Results", tmp_path / "questions-results.jsonl").splitlines()
    assert sorted(json.loads(line)["custom_id"] for line in results) == [f"q{number}" for number in range(5)]


@pytest.mark.long
def test_a_batch_of_200_megabytes_and_one_too_large(user: Visitor, tmp_path: pathlib.Path):
    path = write_batch(tmp_path / "large.jsonl", 20_000, "word " * 1970, name="slow")
    assert 200e6 < path.stat().st_size < 200 << 20
    user.click("Tables")
    user.drop(path)
    user.sees("large.jsonl was accepted", "of 20,000 lines")
    user.click("Cancel")
    user.click("Cancel the batch")
    user.sees("cancelled", "Errors")
    os.truncate(path, 210 << 20)
    user.drop(path)
    user.sees("a file may have at most", "Split it into smaller files")
    path.unlink()


def test_by_keyboard_alone(user: Visitor):
    def activate(text: str) -> None:
        for _ in range(30):
            user.press("Tab", 9)
            if user.evaluate("document.activeElement.innerText") == text:
                return user.press("Enter", 13)
        raise AssertionError(f"the keyboard does not reach {text}")

    activate("org/chat")
    user.sees("Create a key")
    activate("Chat with it")
    user.sees("Send")
    activate("Send")
    user.sees("First token after")
    activate("About this model")
    user.sees("Create a key")
    activate("Create a key")
    user.sees("contain your new key")
    user.evaluate("navigator.clipboard.writeText('')")
    activate("Copy")
    assert "OpenAI(" in user.wait("navigator.clipboard.readText()")


@pytest.mark.parametrize(
    "width, scheme",
    [
        (1400, "light"),
        (420, "dark"),
        pytest.param(1400, "dark", marks=pytest.mark.long),
        pytest.param(420, "light", marks=pytest.mark.long),
    ],
)
def test_every_page_fits_and_keeps_nobody_out(
    guest: Visitor, node: Node, tmp_path: pathlib.Path, width: int, scheme: str
):
    """By the rules of WCAG that axe can check."""

    def check(name: str) -> None:
        guest.picture(picture_path(tmp_path, f"user-{name}-{width}-{scheme}.png"))
        assert guest.evaluate("document.documentElement.scrollWidth") <= width, name
        assert guest.evaluate("axe.run().then(all => all.violations.map(one => [one.id, one.nodes[0].html]))") == [], (
            name
        )

    node.ask(name="mistyped")
    node.ask(name="old")
    wait_for("the accounts", lambda: node.read("/mesh/usage")["rows"], SECONDS)
    guest.show_as(width, 900, scheme)
    guest.sees("org/chat")
    guest.evaluate(AXE.read_text())
    check("welcome")
    guest.log_in(TOKENS["user"])
    guest.sees("label your data")
    check("models")
    guest.open("#/chat/org%2Fchat", "Send")
    guest.click("Send")
    guest.sees("First token after")
    check("chat")
    guest.open("#/model/org%2Fchat", "Create a key")
    guest.click("Create a key")
    guest.sees("contain your new key")
    check("model")
    guest.open("#/keys", "Revoke")
    check("keys")
    guest.open("#/usage", "Download as CSV")
    check("usage")
    guest.open("#/batches", "You have no batches")
    guest.drop(write_batch(tmp_path / "questions.jsonl", 3))
    guest.sees("Results")
    check("batches")
