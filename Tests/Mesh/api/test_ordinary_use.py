"""What ordinary programs write, and what operators read about limits."""

import contextlib
import datetime
import json
import sqlite3

import pytest

from testkit.certificates import Authority
from testkit.clients import rawhttp
from testkit.clients.local_proxy import connected
from testkit.clients.user import User
from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.nodes import write_configuration
from testkit.rigs.pair import CHAT, RESPONSES, SECONDS, TOKENS, Pair, question
from testkit.rigs.place import Place

REFUSED = "meshnode_connections_refused_total"
QUICK = {"reconcileSeconds": 0.5, "disputeSeconds": 5}


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with Pair(tmp_path_factory.mktemp("ordinary"), model={"capabilities": ["chat", "images"]}) as pair:
        yield pair


def upload(pair, content, purpose="batch"):
    return pair.entry.post("/v1/files", data={"purpose": purpose}, files={"file": ("a.jsonl", content)})


def batch_line(**fields):
    return json.dumps({"custom_id": "a", "method": "POST", "url": CHAT, "body": question(CHAT, **fields)})


def check(folder, home, **settings):
    path = write_configuration(folder, Authority("tests", folder / "ca").issue("other", "o1"), "tests", **settings)
    return run("check", path, environment={"HOME": str(home)})


def test_a_file_from_apache_httpclient(pair):
    def part(disposition, encoding, value):
        return (f"--b\r\nContent-Disposition: form-data; {disposition}\r\n"
                f"Content-Transfer-Encoding: {encoding}\r\n\r\n{value}\r\n")

    def send(encoding):
        form = part('name="purpose"', "8bit", "user_data") + part('name="file"; filename="a"', encoding, "QUJD")
        return pair.entry.post("/v1/files", content=form + "--b--\r\n",
                               headers={"Content-Type": "multipart/form-data; boundary=b"})

    assert [send(encoding).json()["bytes"] for encoding in ("binary", "8BIT")] == [4, 4]


def test_a_time_with_an_offset_that_nobody_escaped(pair):
    pair.ask(CHAT).raise_for_status()
    now = datetime.datetime.now(datetime.timezone(datetime.timedelta(hours=9)))
    hour = datetime.timedelta(hours=1)
    earlier, later = (f"/mesh/usage?since={moment.isoformat()}" for moment in (now - hour, now + hour))
    wait_for("it is counted", lambda: pair.read(pair.entry, earlier)["rows"], SECONDS)
    assert pair.read(pair.entry, later)["rows"] == []


def test_connect_answers_as_the_node(pair, tmp_path):
    user = User(tmp_path)
    user.environment["MESHNODE_TOKEN"] = TOKENS["user"]
    offer = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
    with connected(user, "--node", str(pair.entry.base_url)) as local:
        for client in (pair.entry, local.http):
            assert client.get(RESPONSES, headers=offer).status_code == 426
            assert client.head("/v1/models").status_code == 200
            assert client.get("/v1/models/org/keys").json()["error"]["code"] == "model_not_found"


@pytest.mark.parametrize("order", ["asc", "desc"])
def test_files_can_be_deleted_while_paging(pair, order):
    made = [upload(pair, "text", "vision").json()["id"] for _ in range(7)]
    listed, page = [], {"has_more": True}
    while page["has_more"]:
        after = {"after": listed[-1]} if listed else {}
        page = pair.entry.get("/v1/files", params={"purpose": "vision", "limit": 3, "order": order, **after}).json()
        for file in page["data"]:
            listed.append(pair.entry.delete(f"/v1/files/{file['id']}").json()["id"])
    assert sorted(listed) == sorted(made)


@pytest.mark.parametrize(("content", "words"), [
    ("```jsonl\n" + batch_line(), "Markdown fence"), ("# lines\n" + batch_line(), "comment"),
    (batch_line() + " // first", "comment"), (batch_line(temperature=float("nan")), "NaN"),
    (batch_line(temperature=float("-inf")), "Infinity"), (batch_line() + "\r" + batch_line(), "CR alone"),
    (str(json.loads(batch_line())), "Python"), (batch_line() + ",", "ends with a comma"),
    (batch_line() * 2, "a second object"), ("custom_id,prompt", "does not begin with `{`"),
    (b"\x1f\x8b\x08", "compressed"),
])
def test_a_rejected_batch_line_names_its_cause(pair, content, words):
    assert words in upload(pair, content).json()["error"]["message"]


def test_a_batch_line_may_hold_a_photo(pair):
    photo = {"type": "image_url", "image_url": {"url": "data:image/jpeg;base64," + "QUJD" * 5_000_000}}
    file = upload(pair, batch_line(messages=[{"role": "user", "content": [photo]}])).json()["id"]
    batch = pair.entry.post("/v1/batches", json={"input_file_id": file, "endpoint": CHAT, "completion_window": "24h"})
    path = f"/v1/batches/{batch.json()['id']}"
    wait_for("it is done", lambda: pair.entry.get(path).json()["status"] == "completed", SECONDS)
    assert pair.server.generated[-1]["messages"][0]["content"] == [photo]


def test_a_tilde_is_the_home_directory_or_an_error(tmp_path):
    (tmp_path / "home").mkdir()
    (tmp_path / "home/key").write_text("a-secret")
    (tmp_path / "home/key").chmod(0o600)

    def check_key(path):
        backend = {"kind": "openai", "url": "http://127.0.0.1:1/v1", "tokenFile": path}
        return check(tmp_path, tmp_path / "home", models=[{"id": "m", "backend": backend}])

    assert check_key("~/key").returncode == 0
    assert "`~/` for the home directory" in check_key("~alice/key").stderr


@pytest.mark.parametrize(("program", "words"), [
    ("sbatsch", "is not in PATH"), ("/opt/none/start", "does not exist"), ("sh -c true", "each argument"),
    (__file__, "is not executable"),
])
def test_check_notices_a_command_that_cannot_run(tmp_path, program, words):
    model = {"id": "m", "backend": {"kind": "openai", "url": "http://127.0.0.1:1/v1"}, "start": {"command": [program]}}
    result = check(tmp_path, tmp_path, models=[model])
    assert result.returncode == (0 if program == "sbatsch" else 2) and words in result.stderr


@pytest.mark.parametrize("site", ["entry", "serving"])
def test_a_site_without_single_records_causes_no_disputes(tmp_path, site):
    counts = {"entry": {"accounts": QUICK}, "serving": {"accounts": QUICK}}
    counts[site] = {"accounts": {**QUICK, "requestCount": 0}}
    with Pair(tmp_path, counts["serving"], at_entry=counts["entry"]) as pair:
        for _ in range(5):
            pair.ask(CHAT).raise_for_status()

        wait_for("all is compared", lambda: all(
            pair.metric(node, "meshnode_accounts_compared_total") >= 5 for node in (pair.entry, pair.serving)), SECONDS)
        assert [pair.read(node, "/mesh/usage/disputes")["disputes"] for node in (pair.entry, pair.serving)] == [[], []]


def test_usage_of_many_rows_is_one_answer(tmp_path, stub):
    place, users = Place(tmp_path, stub), [f"u{number:05}" for number in range(12_000)]
    with place.running():
        pass
    with contextlib.closing(sqlite3.connect(place.state / "usage.db")) as database, database:
        database.executemany(
            "INSERT INTO totals VALUES(strftime('%s') / 86400, 3, ?1, ?1, '', '', '', 'm', 'other/o1', 'other/o1', "
            "1, 0, 1, 1, 0, 1)", [[user] for user in users])
    with place.running():
        answer = place.ask("/mesh/usage?by=user&limit=1000000").json()
        assert len(answer["rows"]) == len(users) and not answer["more"]
        table = run("usage", "--csv", "--node", place.api, token=place.headers("operator")["Authorization"].split()[1])
    assert sorted(line.partition(",")[0] for line in table.stdout.splitlines()[1:]) == users


def test_a_servers_numbers_are_bounded(tmp_path):
    server = StandIn()
    server.running = server.cards[0]["max_model_len"] = 2 ** 62
    with Pair(tmp_path, server=server) as pair:
        assert pair.entry.get("/v1/models/m").json()["context_tokens"] == 1 << 40
        assert pair.read(pair.entry, "/mesh/health")["nodes"] and not pair.ended()


def test_refused_connections_have_a_metric_and_a_finding(tmp_path):
    with Pair(tmp_path, at_entry={"limits": {"connections": 10}}) as pair, contextlib.ExitStack() as connections:
        assert pair.metric(pair.entry, REFUSED) == 0
        for _ in range(12):
            connections.enter_context(rawhttp.connect(str(pair.entry.base_url)))
        wait_for("they are counted", lambda: pair.metric(pair.entry, REFUSED) == 3, SECONDS)
        status = run("status", "--node", pair.serving.base_url, token=TOKENS["operator"])
        assert "refused 3 connections" in status.stdout
