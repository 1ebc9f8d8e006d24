"""People whom an operator adds, and what commands say when they do nothing."""

import contextlib
import http.client
import json
import sqlite3
import threading

import pytest

from testkit.clients.browser import PROGRAM as CHROMIUM
from testkit.clients.browser import Browser
from testkit.clients.chat import bearer
from testkit.clients.visitor import Visitor
from testkit.inference.server_stand_in import chunk
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.lab import question
from testkit.rigs.lone_node import SECONDS, entry, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.rigs.sites import Clock

DAY = 86_400
QUOTA = {"name": "daily", "each": "user", "tokensPerDay": 10_000}


@pytest.fixture
def node(tmp_path):
    clock = Clock(tmp_path)
    with lone_node(tmp_path, environment=clock.environment, quotas=[QUOTA], responses={"store": True}) as node:
        node.clock = clock
        yield node


def add(node, name):
    return node.run("users", "add", name, "--key")


def use(node, link):
    return node.client.post("/page/link", json={"secret": link.partition("#link=")[2]})


def upload(node, key, lines=1):
    text = "".join(
        json.dumps({"custom_id": f"{n}", "method": "POST", "url": "/v1/chat/completions", "body": question("m")}) + "\n"
        for n in range(lines)
    )
    return node.call(key, "/v1/files", files={"file": ("in.jsonl", text)}, data={"purpose": "batch"}).json()["id"]


def status(node, token):
    return node.call(token, "/v1/models").status_code


@pytest.mark.parametrize("is_successor", [False, True], ids=["another person", "a later one of the same name"])
def test_people_share_nothing(node, is_successor):
    alice = add(node, "alice")
    file = upload(node, alice)
    response = node.call(alice, "/v1/responses", json={"model": "m", "input": "Hi.", "store": True}).json()["id"]
    assert node.call(alice, "/v1/usage").json()["rows"]
    if is_successor:
        node.run("users", "remove", "alice")
    other = add(node, "alice" if is_successor else "bob")

    assert node.call(other, "/v1/files").json()["data"] == []
    for method, path in [("GET", f"files/{file}"), ("DELETE", f"files/{file}"), ("GET", f"responses/{response}")]:
        assert node.call(other, f"/v1/{path}", method).status_code == 404
    assert node.call(other, "/v1/usage").json()["rows"] == []
    assert node.call(other, "/v1/quotas").json()["quotas"][0]["remaining"] == QUOTA["tokensPerDay"]
    node.chat(other).raise_for_status()
    assert len({body["cache_salt"] for body in node.server.generated[-2:]}) == 2
    assert status(node, alice) == (401 if is_successor else 200)


@pytest.mark.parametrize("form", ["alice", "static:alice", "Alice"])
def test_rules_name_a_person_as_they_name_a_token(node, form):
    node.configure(models=[entry(node.server, access={"users": [form]})])
    alice, bob = add(node, "alice"), node.attempt("users", "add", "bob", "--key")
    assert "let bob use no model" in bob.stderr
    assert [node.chat(key).status_code for key in (alice, bob.stdout.strip())] == [200, 403]

    node.run("users", "remove", "alice")
    refused = node.attempt("users", "add", "alice")
    assert refused.returncode == 1 and "rules still name alice" in refused.stderr


def test_names(node):
    assert json.loads(node.run("users", "add", "Alice", "--json"))["name"] == "alice"
    for name, words in [
        ("ALICE", "already"),
        ("Viewer", "is a static token"),
        ("José", "jose.garcia"),
        ("a b", "spaces"),
        ("alice@anl.gov", "a-z"),
        ("../x", "a-z"),
        ("x" * 65, "up to 64"),
    ]:
        result = node.attempt("users", "add", name)
        assert (result.returncode, result.stdout) == (1, "") and words in result.stderr
    assert [user["name"] for user in json.loads(node.run("users", "list", "--json"))["users"]] == ["alice"]
    assert node.attempt("users", "add", "bob", token=TOKENS["viewer"]).returncode == 1

    tokens = json.loads(node.path.read_text())["tokens"] + [{"name": "alice", "role": "user", "sha256": "a" * 64}]
    assert "has the name of a user" in node.configure(tokens=tokens).stderr
    node.run("users", "remove", "aLiCe")
    assert node.attempt("users", "remove", "alice").returncode == node.attempt("users", "link", "alice").returncode == 1


def test_a_link_works_once_and_its_login_lasts(node):
    replaced, link = node.run("users", "add", "alice"), node.run("users", "link", "alice")
    assert node.client.get(link).status_code == 200
    assert use(node, replaced).status_code == 403
    answers = []
    threads = [threading.Thread(target=lambda: answers.append(use(node, link))) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    [login] = [answer.json()["token"] for answer in answers if answer.status_code == 201]

    unused = node.run("users", "link", "alice")
    node.restart()
    node.clock.set(8 * DAY)
    assert "users link" in use(node, unused).json()["error"]["message"]
    assert node.call(login, "/v1/whoami").json()["role"] == "user"
    assert status(node, node.call(login, "/v1/keys", json={"name": "mine"}).json()["key"]) == 200
    node.run("users", "link", "alice", "--log-out")
    assert status(node, login) == 401
    for secret in (login, link.partition("#link=")[2]):
        assert not any(secret.encode() in path.read_bytes() for path in node.path.parent.rglob("*") if path.is_file())


def test_a_link_gives_one_login_to_requests_that_arrive_together(node):
    node.run("users", "add", "alice")
    address = node.client.base_url
    for _ in range(20):
        body = json.dumps({"secret": node.run("users", "link", "alice").partition("#link=")[2]})
        with contextlib.ExitStack() as stack:
            connections = [http.client.HTTPConnection(address.host, address.port, timeout=SECONDS) for _ in range(8)]
            for connection in connections:
                stack.callback(connection.close)
                connection.connect()
            for connection in connections:
                connection.request("POST", "/page/link", body, {"Content-Type": "application/json"})
            assert sorted(connection.getresponse().status for connection in connections) == [201] + [403] * 7


def test_only_so_many_browsers_stay_logged_in(node):
    node.run("users", "add", "alice")
    logins = []
    for second in range(17):
        node.clock.set(second)
        logins.append(use(node, node.run("users", "link", "alice")).json()["token"])
    assert [status(node, login) for login in logins] == [401] + [200] * 16


def test_there_is_a_limit_of_users(node):
    node.kill()
    with sqlite3.connect(node.path.parent / "other-o1-state/users.db") as database:
        database.executemany("INSERT INTO users VALUES (?, ?, 0, '')", ((f"{n:x}", f"u{n}") for n in range(9_999)))
    node.restart()
    assert status(node, add(node, "alice")) == 200
    assert "10000 users" in node.attempt("users", "add", "bob").stderr


def test_removal_ends_everything_at_once(node):
    def hold(handler, _):
        def events():
            yield chunk("One")
            node.server.released.wait()

        handler.events(events())

    key = add(node, "alice")
    login = use(node, node.run("users", "link", "alice")).json()["token"]
    session = node.call(key, "/page/session", "POST").json()["token"]
    link = node.run("users", "link", "alice")
    node.server.script = hold
    node.call(
        login,
        "/v1/batches",
        json={"input_file_id": upload(node, login), "endpoint": "/v1/chat/completions", "completion_window": "24h"},
    ).raise_for_status()
    wait_for("the batch's line runs", lambda: node.server.generated, SECONDS)
    with node.client.stream(
        "POST", "/v1/chat/completions", json=question("m", stream=True), headers=bearer(key)
    ) as stream:
        lines = stream.iter_lines()
        next(lines)
        node.run("users", "remove", "alice")
        assert "user_blocked" in "".join(lines)
    assert [status(node, token) for token in (key, login, session)] == [401] * 3
    assert use(node, link).status_code == 403
    wait_for("the batch ends", lambda: 'meshnode_batches{status="cancelled"} 1' in node.metrics(), SECONDS)
    assert node.run("keys", "list", "--all") == "no keys"


def test_a_backup_has_people_and_revives_nobody(node, tmp_path):
    alice, bob, link = add(node, "alice"), add(node, "bob"), node.run("users", "add", "carol")
    assert run("backup", tmp_path / "copy", "--config", node.path).returncode == 0
    node.run("users", "remove", "bob")
    use(node, link).raise_for_status()
    for is_lost in (False, True):
        node.kill()
        if is_lost:
            for path in tmp_path.glob("other-o1-state/users.db*"):
                path.unlink()
        assert run("restore", tmp_path / "copy", "--config", node.path).returncode == 0
        node.restart()
        assert [status(node, key) for key in (alice, bob)] == [200, 401]
        if not is_lost:
            assert "bob" not in node.run("users", "list") and use(node, link).status_code == 403


def test_purge_and_the_audit_log(node):
    key = add(node, "alice")
    upload(node, key)
    use(node, node.run("users", "link", "alice"))
    removed = json.loads(node.run("purge", "--user", "alice", "--json"))["removed"]
    assert (removed["users"], removed["apiKeys"], removed["files"], status(node, key)) == (1, 1, 1, 401)
    assert not any(b"alice" in path.read_bytes() for path in node.path.parent.rglob("users.db*"))
    assert "had nothing of alice" in node.attempt("purge", "--user", "alice").stderr

    def details():
        entries = node.read("/mesh/audit")["entries"]
        return {
            entry["detail"].replace(":", ",").split(",")[0] for entry in entries if entry["subject"] == "user alice"
        }

    wait_for("the entries", lambda: details() == {"added", "link made", "link used", "purge"}, SECONDS)


@pytest.mark.skipif(CHROMIUM is None, reason="there is no chromium")
def test_the_console_and_the_page(node, tmp_path):
    with Browser(tmp_path / "chromium") as browser:
        console = Visitor(browser, f"{node.client.base_url}/mesh/console#/users")
        console.log_in(TOKENS["operator"])
        console.click("Add a person")
        console.type("dialog input[name=name]", "alice")
        console.click("Add", "dialog button")
        link = console.wait("document.querySelector('dialog .token')?.innerText")
        console.click("Close", "dialog button")

        page = Visitor(browser, link)
        page.click("Log in")
        page.sees("alice", within="header")
        assert "link=" not in page.evaluate("location.href")
        page.click("Log out")
        page.wait("localStorage.length === 0")
        page.go(link)
        page.sees("Your login link works once")
        page.click("Log in")
        page.sees("This link has been used")

        page.go(node.run("users", "link", "alice"))
        page.sees("Your login link works once")
        page.click("Log in")
        page.sees("alice", within="header")
        console.click("Remove", "td button")
        console.click("Remove", "dialog button")
        console.sees("Nobody was added")
        page.open("#/keys", "Your login has ended")
        assert page.evaluate("localStorage.length") == 0


# The end of keys


def key_findings(node):
    return [found for found in json.loads(node.run("status", "--json"))["findings"] if found["name"] == "key"]


def test_a_key_in_use_is_a_finding_until_it_is_extended(node, tmp_path):
    key = node.run("users", "add", "alice", "--key", "--expires", "1h")
    node.run("users", "add", "idle", "--key", "--expires", "1h")
    assert status(node, key) == status(node, add(node, "bob")) == 200
    [finding] = key_findings(node)
    assert "alice is in use" in finding["what"]
    command = finding["advice"].partition("meshnode ")[2]
    assert run("backup", tmp_path / "backup", "--config", node.path).returncode == 0
    node.clock.set(2 * 3600)
    for token in (key, TOKENS["user"], TOKENS["viewer"]):
        assert node.attempt(*command.split(), token=token).returncode == 1
    refusal = node.chat(key)
    assert refusal.status_code == 401 and f"operator to run: meshnode {command}" in refusal.text
    assert "expired" in key_findings(node)[0]["what"]

    extended = node.run(*command.split())
    assert status(node, key) == 200 and not key_findings(node)
    assert node.run(*command.split(), "--days", "1") == extended
    assert run("restore", tmp_path / "backup", "--config", node.path).returncode == 0
    node.restart()
    assert status(node, key) == 200
    node.run("users", "remove", "alice")
    assert "there is no key" in node.attempt(*command.split()).stderr


def test_findings_of_keys_are_limited(node):
    for number in range(7):
        status(node, node.run("users", "add", f"u{number}", "--key", "--expires", "1d"))
    findings = key_findings(node)
    assert len(findings) == 6 and "7 keys" in findings[-1]["what"]


def test_a_lifetime_that_is_cut_says_so(node):
    node.run("users", "add", "alice")
    node.run("keys", "create", "old")
    for command in ("users link alice --key --expires {}d", "keys create k --days {}", "keys extend old --days {}"):
        assert "is cut" not in node.attempt(*command.format(90).split()).stderr
        assert "limit of 90 days (keys.maximumDays)" in node.attempt(*command.format(300).split()).stderr
        assert "400d is too long: give at most 365 days" in node.attempt(*command.format(400).split()).stderr


@pytest.mark.skipif(CHROMIUM is None, reason="there is no chromium")
def test_the_page_warns_of_a_key_that_ends(node, tmp_path):
    assert status(node, node.run("users", "add", "alice", "--key", "--expires", "3d")) == 200
    for other in (add(node, "bob"), node.run("users", "link", "alice", "--key")):
        assert node.call(other, "/v1/whoami").json()["expiringKeys"] == []
    with Browser(tmp_path / "chromium") as browser:
        page = Visitor(browser, node.run("users", "link", "alice"))
        page.click("Log in")
        page.sees("Your key “alice” expires")
        node.run(*page.evaluate("document.querySelector('.notice code').innerText").split()[1:])
        page.open("#/keys", "Your keys")
        page.wait("!document.querySelector('.notice code')")


# Commands that would do nothing


def test_keys_go_by_their_names(node):
    created = node.attempt("keys", "create", "for Bob")
    assert "belongs to operator" in created.stderr and "users add" in created.stderr
    assert "belongs to" not in node.attempt("keys", "create", "twice", token=TOKENS["user"]).stderr
    key = created.stdout.strip()

    assert node.run("block", "key", "for Bob", "--reason", "left").startswith("blocked key")
    assert status(node, key) == 403 and "blocked" in node.run("keys", "list")
    node.run("unblock", "key", "for Bob")
    assert status(node, key) == 200
    assert node.attempt("keys", "revoke", "for Bob", token=TOKENS["user"]).returncode == 1
    node.run("keys", "revoke", "for Bob")
    assert status(node, key) == 401

    node.run("keys", "create", "twice")
    for command in (["keys", "revoke", "twice"], ["block", "key", "twice", "--reason", "left"]):
        result = node.attempt(*command)
        assert result.returncode == 1 and "2 keys are named twice" in result.stderr


@pytest.mark.parametrize(("kind", "subject"), [("user", "alice"), ("user", "static:alice"), ("key", "Alice")])
def test_a_person_can_be_blocked(node, kind, subject):
    key, login = add(node, "alice"), use(node, node.run("users", "link", "alice")).json()["token"]
    result = node.attempt("block", kind, subject, "--reason", "left")
    assert result.stdout.startswith("blocked") and result.stderr == ""
    assert [status(node, token) for token in (key, login)] == [403, 403]


def test_what_matches_nothing_says_so(node):
    node.run("keys", "create", "bob")
    for kind, subject, words in [
        ("user", "bob", "block key bob"),
        ("key", "carol", "no key"),
        ("model", "x", "no site"),
        ("peer", "nowhere", "no site or node"),
    ]:
        result = node.attempt("block", kind, subject, "--reason", "left")
        assert words in result.stderr and "matches nothing" in result.stdout and "blocked" not in result.stdout
    assert "nothing has changed" in node.run("undrain") and "nothing has changed" in node.run("isolate", "--off")
    assert "--reason TEXT" in run("block", "--help").stdout.split("Usage:")[1].split("\n")[0]


def test_the_list_of_keys_shows_their_use_and_their_state(node):
    node.chat(node.run("keys", "create", "unlimited", token=TOKENS["user"])).raise_for_status()
    [listed] = node.read("/v1/keys?all=true")["data"]
    assert (listed["tokensToday"], listed["state"]) == (44, "active")
    node.configure(tokens=[token for token in json.loads(node.path.read_text())["tokens"] if token["name"] != "user"])
    assert "owner removed" in node.run("keys", "list", "--all")


def test_setup_asks_little_of_a_model_that_refuses_tools(node, tmp_path):
    node.server.has_parser = False
    run(
        "setup",
        "codex",
        "--model",
        "m",
        "--node",
        node.client.base_url,
        token=add(node, "alice"),
        environment={"HOME": str(tmp_path)},
    )
    assert node.server.generated[-1]["max_tokens"] == 16
