"""What was used: one account a request, the same at both sites that had part in it, whoever was killed meanwhile."""

import csv
import datetime
import io
import json
import pathlib
import sqlite3
import subprocess

import anthropic
import httpx
import pytest

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, Mesh, Node, run, write_topology

SECONDS = 30
NUMBERS = ("requests", "failures", "inputTokens", "outputTokens", "cachedTokens")


@pytest.fixture(scope="module")
def books(tmp_path_factory: pytest.TempPathFactory):
    folder = tmp_path_factory.mktemp("accounts")
    with Mesh(write_topology("accounts.json5", folder), folder) as running:
        yield running


def usage(mesh: Mesh, site: str, query: str, role: str = "viewer", path: str = "/mesh/usage") -> list[dict]:
    answer = mesh.get(f"{path}?{query}", role=role, node=mesh.node(site))
    assert answer.status_code == 200, answer.text
    assert not answer.json()["more"]
    return answer.json()["rows"]


def numbers(row: dict) -> dict:
    return {name: row[name] for name in NUMBERS}


def between(mesh: Mesh) -> tuple[dict, dict]:
    """What alpha asked of beta, by the books of each."""
    def one(site: str, scope: str, peer: str) -> dict:
        rows = [numbers(row) for row in usage(mesh, site, f"by=peer&scope={scope}") if row["peer"] == peer]
        return rows[0] if rows else {}
    return one("alpha", "entered", "beta/b1"), one("beta", "served", "alpha/a1")


def open_rows(mesh: Mesh, site: str) -> int:
    with sqlite3.connect(f"file:{pathlib.Path(mesh.node(site).state) / 'usage.db'}?mode=ro", uri=True) as database:
        return database.execute(
            "SELECT count(*) + (SELECT ifnull(sum(open), 0) FROM accountGroups) FROM accounts WHERE state = 0").fetchone()[0]


def agree(mesh: Mesh) -> dict:
    wait_for("both books are compared", lambda: open_rows(mesh, "alpha") == open_rows(mesh, "beta") == 0, SECONDS)
    ours, theirs = between(mesh)
    assert ours == theirs
    return ours


def test_each_request_is_counted_as_its_server_counted_it(books: Mesh):
    entry = books.node("alpha")
    told = []
    for number in range(3):
        told.append(books.chat(entry, "far", messages=[{"role": "user", "content": "Hello. " * 9 ** number}]).json()["usage"])
    # A stream tells its usage to this node, and to the client only if that asked for it.
    for options in ({}, {"stream_options": {"include_usage": True}}):
        answer = books.chat(entry, "far", stream=True, **options)
        usages = [json.loads(line[6:]).get("usage") for line in answer.text.splitlines()
                  if line.startswith("data: {")]
        assert any(usages) == bool(options), answer.text
        told.append(next(filter(None, usages), None))
    told[-2] = told[-1]
    near = books.chat(entry, "near").json()["usage"]
    failed = books.chat(entry, "far", max_tokens="many")
    assert failed.status_code == 400

    row, = [row for row in usage(books, "alpha", "by=model,site&since=1h") if row["model"] == "far" and row["site"] == "beta"]
    assert (row["inputTokens"], row["outputTokens"]) == (
        sum(item["prompt_tokens"] for item in told), sum(item["completion_tokens"] for item in told))
    own = usage(books, "alpha", "by=model", role="user", path="/v1/usage")
    assert {row["model"]: row["outputTokens"] for row in own}["near"] == near["completion_tokens"]
    # Another's are not one's own.
    assert usage(books, "alpha", "by=model", role="viewer", path="/v1/usage") == []
    shared = agree(books)
    assert shared["requests"] >= 5 and shared["outputTokens"] == row["outputTokens"]


@pytest.mark.parametrize("route", ["chat", "messages"])
def test_who_leaves_in_mid_answer_is_counted_alike(books: Mesh, route: str):
    entry = books.node("alpha")
    before = agree(books).get("outputTokens", 0)
    create = books.client(entry).chat.completions.create
    if route == "messages":
        create = anthropic.Anthropic(base_url=entry.api, api_key=books.tokens["user"]).messages.create
    stream = create(model="slow", messages=[{"role": "user", "content": "Count."}], max_tokens=500, stream=True)
    for _, _ in zip(stream, range(12)):
        pass
    stream.close()
    wait_for("it is booked", lambda: between(books)[0].get("outputTokens", 0) > before, SECONDS)
    assert 5 <= agree(books)["outputTokens"] - before <= 60


def test_commands(books: Mesh):
    entry = books.node("alpha")
    assert books.chat(entry, "near").status_code == 200
    ask = ("--node", entry.api)
    viewer, user = books.tokens["viewer"], books.tokens["user"]
    table = run("usage", "--by", "model,site", *ask, token=viewer)
    assert table.returncode == 0 and table.stdout.startswith("MODEL") and "near" in table.stdout
    rows = list(csv.DictReader(io.StringIO(run("usage", "--by", "user,model", "--csv", *ask, token=viewer).stdout)))
    assert {"user", "model", *NUMBERS, "nodeHours"} == set(rows[0]) and rows[0]["user"] == "user"
    assert json.loads(run("usage", "--own", "--json", *ask, token=user).stdout)["rows"][0]["day"]
    month = datetime.datetime.now(datetime.UTC).strftime("%Y-%m")
    report = run("usage", "report", "--month", month, *ask, token=viewer)
    assert report.returncode == 0 and report.stdout.startswith("INSTITUTION") and "\nall " in report.stdout
    assert run("usage", "disputes", *ask, token=viewer).stdout == "no disputes\n"
    assert "beta/b1" in run("usage", "statements", *ask, token=viewer).stdout
    refused = run("usage", "--by", "model,nonsense", *ask, token=viewer)
    assert refused.returncode == 2 and "allowed: user, institution" in refused.stderr
    assert books.get("/mesh/usage", role="user", node=entry).status_code == 403


def test_another_site_is_not_believed_any_number(tmp_path: pathlib.Path, stub: Stub):
    """The server is gamma's, and says that a short answer took a thousand million tokens."""
    with Mesh(write_topology("three.json5", tmp_path, STUB_PORT=stub.port), tmp_path) as mesh:
        told = {"prompt_tokens": 999_999_999, "completion_tokens": 999_999_999, "total_tokens": 1_999_999_998}
        assert mesh.chat(mesh.node("alpha"), CHAT_MODEL, stub_usage=told).status_code == 200
        row, = wait_for("it is booked", lambda: usage(mesh, "alpha", "by=user", role="user", path="/v1/usage"), SECONDS)
        assert row["requests"] == 1 and row["inputTokens"] + row["outputTokens"] < 1000


@pytest.mark.parametrize("victim", ["alpha", "beta"])
def test_what_a_kill_took_comes_back_from_the_other_site(tmp_path: pathlib.Path, victim: str):
    """A node dies (`kill -9`) with answers under way; its books and the other's are the same soon after its return."""
    with Mesh(write_topology("accounts.json5", tmp_path), tmp_path) as mesh:
        entry = mesh.node("alpha")
        assert mesh.chat(entry, "far").status_code == 200
        client = mesh.client(entry)
        streams = [client.chat.completions.create(
            model="slow", messages=[{"role": "user", "content": "Count."}], max_tokens=400, stream=True) for _ in range(8)]
        for stream in streams:
            for _, _ in zip(stream, range(5)):
                pass
        mesh.kill(mesh.node(victim))
        for stream in streams:
            stream.close()
        process = restart(mesh, mesh.node(victim))
        try:
            wait_for("it is back", lambda: known(mesh), SECONDS)
            wait_for("nothing is missing", lambda: (between(mesh)[0] or {}).get("outputTokens", 0) >= 8 * 5, SECONDS)
            shared = agree(mesh)
            assert shared["requests"] == 9, shared
            for site in ("alpha", "beta"):
                assert mesh.get("/mesh/usage/disputes", node=mesh.node(site)).json() == {"disputes": []}
        finally:
            process.kill()
            process.wait()


def restart(mesh: Mesh, node: Node) -> subprocess.Popen:
    return subprocess.Popen(
        [PROGRAM, "serve", "--config", pathlib.Path(node.state) / "node.json5"], stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def known(mesh: Mesh) -> bool:
    """Whether each site sees the other."""
    try:
        return all(
            state["state"] == "alive" for site in ("alpha", "beta")
            for entry in mesh.get("/mesh/topology", node=mesh.node(site)).json()["sites"] for state in entry["nodes"])
    except httpx.HTTPError:
        return False
