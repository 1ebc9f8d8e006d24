"""Open WebUI's users, whom one key names in a signed header."""

import concurrent.futures
import contextlib
import json
import threading

import pytest

from testkit.clients.open_webui import allowing, naming
from testkit.inference.server_stand_in import USAGE, StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.job_sites import Sites
from testkit.rigs.lab import question
from testkit.rigs.lone_node import SECONDS, entry, lone_node
from testkit.rigs.nodes import TOKENS

REQUEST_TOKENS = sum(USAGE.values())


@pytest.fixture
def node(tmp_path):
    with lone_node(tmp_path) as node:
        node.key = node.run("users", "add", "webui", "--key")
        assert node.configure(endUsers=allowing(tmp_path, "webui")).stderr == ""
        yield node


def usage(node, by="user"):
    return {row[by]: row["requests"] for row in node.read(f"/mesh/usage?by={by}")["rows"]}


def test_usage_and_the_prompt_cache(node):
    for headers in (naming("ann"), naming("ann"), naming("bo"), {}):
        node.chat(node.key, headers=headers).raise_for_status()
    assert usage(node) == {"ann@example.org via webui": 2, "bo@example.org via webui": 1, "webui": 1}
    assert "example.org" not in str(usage(node, "institution"))
    first, second, *others = [body["cache_salt"] for body in node.server.generated[-4:]]
    assert first == second and len({first, *others}) == 3
    assert node.call(node.key, "/v1/usage", headers=naming("bo")).json()["rows"][0]["requests"] == 1
    node.run("purge", "--user", "ann@example.org via webui")
    assert "ann" not in str(usage(node))


def test_each_has_a_quota_and_the_key_caps_their_sum(node, tmp_path):
    made = node.call(TOKENS["user"], "/v1/keys", json={"name": "chat", "tokensPerDay": 3 * REQUEST_TOKENS}).json()
    node.configure(
        endUsers=allowing(tmp_path, made["id"]),
        quotas=[{"name": "each", "each": "user", "tokensPerDay": 2 * REQUEST_TOKENS}],
    )
    answers = [node.chat(made["key"], headers=naming(user)) for user in ("ann", "ann", "ann", "bo", "cy")]
    assert [answer.status_code for answer in answers] == [200, 200, 429, 200, 429]
    assert "each user" in answers[2].text and "this key" in answers[4].text


def test_they_exist_only_below_their_key(node):
    second = node.run("users", "link", "webui", "--key")
    for key in (node.key, second):
        node.chat(key, headers=naming("ann")).raise_for_status()
    assert len({body["cache_salt"] for body in node.server.generated[-2:]}) == 2
    node.chat(TOKENS["user"], headers=naming("ann")).raise_for_status()
    assert usage(node)["user"] == 1


def test_the_header_opens_nothing(node):
    names = ["ann@example.org", "ann@example.org via webui", "operator"]
    node.configure(
        models=[
            entry(node.server, access={"users": [name for name in names if " " not in name]}),
            entry(node.server, "by-domain", access={"domains": ["example.org"]}),
        ]
    )
    for headers in (naming("ann"), naming("ann", email="operator", sub="static:operator")):
        assert [node.chat(node.key, model, headers).status_code for model in ("m", "by-domain")] == [403, 403]
        assert node.call(node.key, "/mesh/users", headers=headers).status_code == 403
        assert node.call("", "/v1/models", headers=headers | {"Authorization": "Bearer none"}).status_code == 401


@pytest.mark.parametrize(
    "changes",
    [
        {"secret": "another secret, long enough for the library"},
        {"exp": 1},
        {"exp": None},
        {"iss": "other"},
        {"sub": None},
        {"algorithm": "none", "secret": None},
        {"algorithm": "HS512"},
    ],
    ids=str,
)
def test_a_bad_header_is_refused(node, changes):
    answer = node.chat(node.key, headers=naming("ann", **changes))
    assert (answer.status_code, answer.json()["error"]["code"]) == (401, "invalid_end_user")


@pytest.mark.parametrize("email", [None, "änn@example.org", "a via operator", "a\r\nb", "a" * 200])
def test_an_unusual_address_gives_way_to_the_id(node, email):
    node.chat(node.key, headers=naming("ann", email=email)).raise_for_status()
    assert usage(node) == {"id-of-ann via webui": 1}


def test_one_of_them_can_be_blocked(node):
    assert node.run("block", "user", "ann@example.org via webui", "--reason", "a test").startswith("blocked")
    assert [node.chat(node.key, headers=naming(user)).status_code for user in ("ann", "bo")] == [403, 200]


def test_a_block_holds_under_another_address(node):
    def statuses(address):
        return [node.chat(node.key, headers=naming(user, email=address)).status_code for user in ("ann", "bo")]

    node.chat(node.key, headers=naming("ann")).raise_for_status()
    node.run("block", "user", "ann@example.org via webui", "--reason", "a test")
    assert statuses("new@example.org") == [403, 200]
    node.run("purge", "--user", "ann@example.org via webui")
    node.restart()
    wait_for("the model runs", lambda: node.chat(node.key).is_success, SECONDS)
    assert statuses("newer@example.org") == [403, 200]
    node.run("unblock", "user", "ann@example.org via webui")
    assert statuses("newer@example.org") == [200, 200]


def test_an_unknown_key_gets_a_warning(node, tmp_path):
    assert "endUsers: typo is not" in node.configure(endUsers=allowing(tmp_path, "typo")).stderr


def test_they_take_turns(node):
    turn = threading.Semaphore(0)

    def script(handler, _):
        turn.acquire()
        handler.answer(200, completion())

    def await_queue(length):
        line = f'meshnode_admission_waiting{{model="m",priority="interactive"}} {length}\n'
        wait_for(f"{length} wait", lambda: line in node.metrics(), SECONDS)

    model = entry(node.server)
    node.configure(models=[model | {"backend": model["backend"] | {"slots": 1}}])
    wait_for("the model runs", lambda: node.chat(node.key).is_success, SECONDS)
    node.server.script, node.server.generated = script, []
    with concurrent.futures.ThreadPoolExecutor(9) as pool:
        for count, user in enumerate(["ann"] * 8 + ["bo"]):
            pool.submit(node.chat, node.key, headers=naming(user), user=user)
            await_queue(count)
            wait_for("the first runs", lambda: node.server.generated, SECONDS)
        turn.release(9)
    assert [body["user"] for body in node.server.generated].index("bo") <= 2


def test_they_count_alone_at_another_site(tmp_path):
    with contextlib.closing(StandIn()) as server, Sites(tmp_path, []) as sites:
        sites.gpu.reload(models=[entry(server)])
        sites.entry.reload(endUsers=allowing(tmp_path, "user"))
        sites.entry.await_state("running")
        for user in ("ann", "bo"):
            sites.entry.client.post("/v1/chat/completions", json=question("m"), headers=naming(user)).raise_for_status()
        assert len({body["cache_salt"] for body in server.generated[-2:]}) == 2
        served = json.dumps(sites.gpu.read("/mesh/usage?scope=served"))
        assert all(f"{user}@example.org via user@" in served for user in ("ann", "bo"))

        sites.gpu.command("block", "user", "ann@example.org via user@entry", "--reason", "a test").check_returncode()
        renamed = naming("ann", email="new@example.org")
        answer = sites.entry.client.post("/v1/chat/completions", json=question("m"), headers=renamed)
        assert answer.json()["error"]["code"] == "user_blocked"
