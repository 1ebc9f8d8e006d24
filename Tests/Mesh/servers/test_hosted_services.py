"""A node before somebody else's service: its paths, headers and limits."""

import contextlib
import email.utils
import json
import time

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.lab import question
from testkit.rigs.lone_node import SECONDS, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.hosted_service import KEY, HostedService

USER = TOKENS["user"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with lone_node(tmp_path_factory.mktemp("hosted"), environment={"SERVICE_KEY": KEY}) as node:
        yield node


@pytest.fixture
def service():
    with contextlib.closing(HostedService("/v1")) as service:
        yield service


def backend(service, **settings):
    return {"kind": "openai", "url": service.url, "keyEnvironment": "SERVICE_KEY", **settings}


def offer(node, *entries, name="chat"):
    result = node.configure(models=entries)
    assert result.returncode == 0, result.stderr
    wait_for("an answer", lambda: node.chat(USER, name).is_success, SECONDS)


def test_requests_polls_and_doctor_have_the_path_and_the_headers(node):
    with contextlib.closing(HostedService("/v1beta/openai")) as service:
        service.required = {"api-key": KEY, "OpenAI-Organization": "our lab"}
        settings = {"exactURL": True, "keyHeader": "api-key", "headers": {"OpenAI-Organization": "our lab"}}
        offer(node, {"id": "chat", "backend": backend(service, **settings)})
        assert node.chat(USER, "chat", {"openai-organization": "theirs", "api-key": "theirs"}).is_success
        doctor = run("doctor", "--config", node.path, environment={"SERVICE_KEY": KEY})
        assert "accepts the key and lists chat" in doctor.stdout
        for seen in service.seen:
            assert seen.path.startswith("/v1beta/openai/") and "/v1/" not in seen.path
            assert seen.headers["api-key"] == KEY and "Authorization" not in seen.headers


@pytest.mark.parametrize(
    "headers",
    [
        {"Content-Length": "1"},
        {"HOST": "h"},
        {"a b": "c"},
        {"A": "b\r\nC: d"},
        {"A": "1", "a": "2"},
        {f"X-{number}": "1" for number in range(17)},
    ],
)
def test_bad_headers(node, headers):
    result = node.configure(models=[{"id": "chat", "backend": backend(node.server, headers=headers)}])
    assert result.returncode == 2 and "backend.headers" in result.stderr and "unknown" not in result.stderr


def test_a_hosted_service_is_seldom_asked_and_only_for_its_list(node, service):
    service.models += [f"model-{number}" for number in range(300)]
    with contextlib.closing(HostedService("/v1", ("own",))) as own:
        offer(node, {"discover": "*", "backend": backend(service, hosted=True)}, {"id": "own", "backend": backend(own)})
        wait_for("polls of an ordinary server", lambda: own.count("GET") >= 15, SECONDS)
        assert 3 * service.count("GET") <= own.count("GET")
    assert [seen.path for seen in service.seen if seen.path != "/v1/models"] == ["/v1/chat/completions"]
    answer = node.chat(USER, "chat", {"X-Private": "1"})
    assert "alt-svc" not in answer.headers and not any("X-Private" in seen.headers for seen in service.seen)


def test_a_429_to_a_poll_is_obeyed_and_keeps_the_models(node, service):
    with contextlib.closing(HostedService("/v1", ("own",))) as own:
        offer(node, {"id": "chat", "backend": backend(service)}, {"id": "own", "backend": backend(own)})
        service.refuse = lambda method: (429, {"Retry-After": "600"}) if method == "GET" else None

        def refused_polls():
            return sum((seen.path, seen.status) == ("/v1/models", 429) for seen in service.seen)

        wait_for("a refusal", refused_polls, SECONDS)
        polls = own.count("GET")
        wait_for("polls of another server", lambda: own.count("GET") >= polls + 3, SECONDS)
        assert refused_polls() == 1 and node.chat(USER, "chat").is_success


def test_a_prefix_opens_no_way_around_the_rules_of_an_entry(node, service):
    service.models += ["secret", "private"]
    limited = {"access": {"users": ["operator"]}, "backend": backend(service)}
    everything = {"discover": "*", "prefix": "p/", "backend": backend(service)}
    offer(node, {"id": "secret", **limited}, {"discover": "priv*", **limited}, everything, name="p/chat")
    assert [node.chat(USER, name).status_code for name in ("p/secret", "p/private")] == [404, 404]


def submit(node, count):
    lines = [
        json.dumps(
            {"custom_id": str(number), "method": "POST", "url": "/v1/chat/completions", "body": question("chat")}
        )
        for number in range(count)
    ]
    file = node.call(USER, "/v1/files", files={"file": "\n".join(lines).encode()}, data={"purpose": "batch"}).json()
    order = {"input_file_id": file["id"], "endpoint": "/v1/chat/completions", "completion_window": "24h"}
    return "/v1/batches/" + node.call(USER, "/v1/batches", json=order).json()["id"]


def test_all_batches_keep_a_wait_that_a_service_has_asked_for(node, service):
    offer(node, {"id": "chat", "backend": backend(service)})
    date = email.utils.formatdate(time.time() + 600, usegmt=True)
    service.refuse = lambda method: (429, {"Retry-After": date}) if method == "POST" else None
    assert node.chat(USER, "chat").status_code == 429
    batch = submit(node, 20)
    wait_for("a wait", lambda: "rate limit" in node.call(USER, batch).text or service.count("POST", 429) > 1, SECONDS)
    node.call(USER, f"{batch}/cancel", "POST")
    assert service.count("POST", 429) == 1


def test_a_batch_loses_no_line_to_429s(node, service):
    offer(node, {"id": "chat", "backend": backend(service, slots=4)})
    refusals = iter([None] * 10 + [(429, {"Retry-After": "0.5"})] * 2)
    service.refuse = lambda method: next(refusals, None) if method == "POST" else None
    batch = submit(node, 40)
    wait_for("its end", lambda: node.call(USER, batch).json()["status"] == "completed", SECONDS)
    assert node.call(USER, batch).json()["request_counts"] == {"total": 40, "completed": 40, "failed": 0}
