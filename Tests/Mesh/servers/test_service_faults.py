"""What users get when a paid service fails in its own way."""

import json
import pathlib
import urllib.parse

import pytest

from testkit.clients.tables import await_end, create
from testkit.inference.server_stand_in import chunk
from testkit.processes import wait_for
from testkit.rigs.harness import contents
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.paid_service import CHAT, KEY, WAYS, ask, paid_sites


@pytest.fixture
def sites(tmp_path):
    with paid_sites(tmp_path) as running:
        yield running


def answering(status, body):
    return lambda handler, _: handler.answer(status, body)


def error(message, **more):
    return {"error": {"message": message, **more}}


def account_findings(node):
    return [finding["what"] for finding in node.read("/mesh/health")["findings"] if finding["name"] == "account"]


def test_an_error_with_status_200_is_a_failure(sites):
    sites.service.script = answering(200, error("Provider returned error", code=502))
    for node in (sites.a, sites.b):
        for api, stream in WAYS:
            assert ask(node, api, stream, "any").headers["x-mesh-site"] == "c"
            assert ask(node, api, stream).status_code == 502
    sites.service.script = answering(200, error("Your input is invalid", code=400))
    for api, stream in WAYS:
        answer = ask(sites.a, api, stream)
        assert answer.status_code == 400 and "Your input is invalid" in answer.text


def test_an_empty_error_is_none(sites):
    for value in (None, "", {}, False):
        sites.service.script = answering(200, {"choices": [{"message": {"content": '"error"'}}], "error": value})
        assert ask(sites.a, CHAT, False).status_code == 200


def test_no_error_has_the_key(sites):
    text = f"The key {KEY}, or {urllib.parse.quote(KEY, safe='')}, is wrong"
    escaped = json.dumps(error(text)).replace("/", "\\/").encode()
    scripts = [
        *(answering(status, error(text)) for status in (200, 400, 401, 402, 403, 404, 429, 500)),
        answering(200, error(text + " It quotes a long prompt." * 10_000)),
        lambda handler, _: handler.send("application/json", escaped, 400),
        lambda handler, _: handler.events([error(text, code=400)]),
        lambda handler, _: handler.events([chunk("One"), error(text)]),
    ]
    tail = KEY.rpartition("+")[2]
    for script in scripts:
        sites.service.script = script
        for api, stream in WAYS:
            answer = ask(sites.a, api, stream)
            assert "error" in answer.text and tail not in answer.text, answer.text
    sites.service.script = answering(400, error(text))
    await_end(sites.a.client, create(sites.a.client, "text\nHello\n", prompt="{text}", model="paid"))
    for node in sites.nodes:
        stored = b"".join(contents(pathlib.Path(node.settings["stateDirectory"])).values())
        assert tail not in node.log and tail.encode() not in stored


def test_a_models_text_is_never_changed(sites):
    sites.service.script = lambda handler, _: handler.events([chunk(KEY, "stop"), "[DONE]"])
    assert KEY in ask(sites.a, CHAT, True).text


@pytest.mark.parametrize(
    ("status", "body", "words"),
    [
        (402, error("Insufficient credits"), "credit"),
        (400, error("Your credit balance is too low to access the API."), "credit"),
        (422, error("Over the limit", type="budget_exceeded"), "credit"),
        (429, error("You exceeded your current quota.", code="insufficient_quota"), "credit"),
        (200, error("Insufficient credits", code=402), "credit"),
        (403, [error("Consumer has been suspended.")], "key"),
        (401, error("Wrong key"), "key"),
    ],
)
def test_a_refused_account_is_the_sites_failure(sites, status, body, words):
    sites.service.script = answering(status, body)
    for api, stream in WAYS:
        assert ask(sites.a, api, stream, "any").headers["x-mesh-site"] == "c"
    answer = ask(sites.a, CHAT, False)
    assert answer.status_code == 502 and words in answer.text
    [finding] = account_findings(sites.b)
    assert "paid" in finding and words in finding and not account_findings(sites.a)
    sites.service.script = None
    assert ask(sites.a, CHAT, False).status_code == 200
    assert not account_findings(sites.b)


def test_moderation_is_the_users_error(sites):
    sites.service.script = answering(403, error("Your input was flagged for violence"))
    assert ask(sites.a, CHAT, False, "any").status_code == 403
    assert not account_findings(sites.b)


def test_a_table_waits_for_credit(sites):
    sites.service.script = answering(402, error("Insufficient credits"))
    table = create(sites.a.client, "text\nOne\nTwo\n", prompt="{text}", model="paid")
    wait_for("a row is tried again", lambda: len(sites.service.generated) > 2, SECONDS)
    sites.service.script = None
    assert await_end(sites.a.client, table)["request_counts"] == {"total": 2, "completed": 2, "failed": 0}


@pytest.mark.parametrize(
    "body",
    [[error("Cannot find field")], {"message": {"detail": [{"loc": ["body", "seed"], "msg": "Cannot find field"}]}}],
)
def test_the_reason_of_a_refusal_reaches_the_user(sites, body):
    sites.service.script = answering(400, body)
    for api, stream in WAYS:
        assert "Cannot find field" in ask(sites.a, api, stream).json()["error"]["message"]
