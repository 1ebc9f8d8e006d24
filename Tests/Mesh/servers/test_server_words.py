"""Servers quote a secret in every kind of error, and three sites are searched for it."""

import itertools
import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from testkit.clients.chat import CHAT, bearer, chat_body, dialect_body
from testkit.inference.server_stand_in import StandIn, chunk
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins import first_gateway
from testkit.stand_ins.collector import Collector
from testkit.stand_ins.servers import encode_event

SECRET = "Quokka7731"
ROUTES = (CHAT, "/v1/messages", "/v1/responses")
EVENTS = "text/event-stream"


def error(**members):
    return {"error": {"message": SECRET, "type": SECRET, "param": SECRET, "code": SECRET, "reason": SECRET} | members}


def response(status, body, media_type="application/json"):
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    head = f"HTTP/1.1 {status} {SECRET}\r\nContent-Type: {media_type}\r\nX-Error: {SECRET}\r\nConnection: close\r\n"
    return f"{head}Content-Length: {len(data)}\r\n\r\n".encode() + data


def stream(*events):
    return response(200, b"".join(map(encode_event, events)), EVENTS)


#: What a server sends. The caller of a chat completion gets the words of these.
PASSED_ON = {
    **{f"status {status}": response(status, error()) for status in (200, 400, 404, 413, 422, 429, 500, 501, 503)},
    "overflow": response(400, error(message=f"This model's maximum context length is 8 tokens: {SECRET}")),
    "like a node": response(503, error(code="mesh_overloaded")),
    "validation": response(422, {"detail": [{"loc": ["body", SECRET], "msg": SECRET}]}),
}
PASSED_ON_IN_STREAMS = {
    "first event": stream(error()),
    "later event": stream(chunk("One"), error()),
    "later rejection": stream(chunk("One"), error(code=400)),
}
OTHERS = {
    "event like a node's": stream(chunk("One"), error(type="mesh_stream_interrupted")),
    "web page": response(500, f"<html>{SECRET}</html>".encode(), "text/html"),
    "no JSON in an event": stream(chunk("One"), f"{{{SECRET}"),
    "no HTTP": f"{SECRET}\r\n\r\n".encode(),
    "no chunk": f"HTTP/1.1 200 OK\r\nContent-Type: {EVENTS}\r\nTransfer-Encoding: chunked\r\n\r\n{SECRET}\r\n".encode(),
    # Last, since a refused account takes the model out of service.
    "status 403": response(403, error()),
}
FAULTS = PASSED_ON | PASSED_ON_IN_STREAMS | OTHERS


def prompt(fault):
    return f"<<{fault}>> {SECRET}"


def fail(handler, body):
    named = re.search(r"<<(.*?)>>", json.dumps(body))
    handler.wfile.write(FAULTS[named[1]])
    handler.close_connection = True


@pytest.fixture
def sites(tmp_path, request):
    """Site b has a server, a paid service and a FIRST gateway."""
    server, gateway, collector = StandIn(), first_gateway.FirstGateway(), Collector()
    for running in (server, gateway, collector):
        request.addfinalizer(running.close)
    server.script = gateway.server.RequestHandlerClass.infer = fail
    key = tmp_path / "key"
    key.write_text("the-key-of-the-site")
    key.chmod(0o600)
    paid = entry(server, "paid")
    paid["backend"]["tokenFile"] = str(key)
    first = {"kind": "first", "url": gateway.url, "cluster": first_gateway.CLUSTER,
             "framework": first_gateway.FRAMEWORK, "upstreamModel": first_gateway.MODEL, "tokenFile": str(key)}
    models = [entry(server), paid, {"id": "first", "backend": first}]
    with Federation(tmp_path, None, [], models, [], log={"level": "debug"}, receipts={"sampledShare": 1},
                    tracing={"endpoint": f"http://127.0.0.1:{collector.port}", "ratio": 1}) as started:
        for model in models:
            started.a.await_state("running", model["id"])
        started.collector = collector
        yield started


def provoke_errors(sites):
    """Returns the ids of the requests."""
    ways = [(sites.a, "m", route) for route in ROUTES] + [(sites.b, "m", CHAT), (sites.a, "first", CHAT)]

    def ask(fault, way, is_stream):
        node, model, route = way
        answer = node.client.post(route, json=dialect_body(route, model, prompt(fault), 8, stream=is_stream))
        if route == CHAT and (fault in PASSED_ON or is_stream and fault in PASSED_ON_IN_STREAMS):
            assert SECRET in answer.text, (fault, model, answer.text)
        return answer.headers["x-request-id"]

    ids = []
    with ThreadPoolExecutor(2 * len(ways)) as callers:
        for fault in FAULTS:
            asked = [callers.submit(ask, fault, *how) for how in itertools.product(ways, (False, True))]
            ids += [request.result() for request in asked]
            # A finding shows only the latest reason.
            assert SECRET not in json.dumps(sites.c.read("/mesh/health")), fault
    assert sites.a.ask(prompt("status 403"), "paid").status_code == 502
    return ids


def start_waiting_batch(node):
    """One line fails, and the other makes the batch wait."""
    lines = [{"custom_id": fault, "method": "POST", "url": CHAT, "body": chat_body("m", prompt(fault))}
             for fault in ("status 501", "like a node")]
    file = node.client.post("/v1/files", data={"purpose": "batch"},
                            files={"file": ("lines.jsonl", "\n".join(map(json.dumps, lines)))}).json()
    order = {"input_file_id": file["id"], "endpoint": CHAT, "completion_window": "24h"}
    batch = node.client.post("/v1/batches", json=order).json()["id"]
    wait_for("the batch waits", lambda: node.client.get(f"/v1/batches/{batch}").json()["mesh"].get("waiting"), SECONDS)
    return batch


def pages(node, request_ids, batch):
    """What an operator gets from each GET route."""
    headers = bearer(TOKENS["operator"]) | {"Last-Event-ID": "0"}
    for template, methods in node.read("/openapi.json")["paths"].items():
        if "get" not in methods:
            continue
        names = request_ids if template.startswith("/mesh/receipts/") else [request_ids[0], request_ids[-1], batch, "m"]
        for path in {re.sub(r"\{.*?\}", name, template) for name in names}:
            query = {"/mesh/events": {"follow": "false"}, "/mesh/receipts": {"limit": 1000}}.get(path)
            yield path, node.client.get(path, params=query, headers=headers).text


def test_only_the_caller_reads_what_a_server_quotes(sites, tmp_path):
    batch = start_waiting_batch(sites.a)
    request_ids = provoke_errors(sites)
    assert "upstream_error" in json.dumps(sites.a.read("/mesh/receipts?limit=1000"))
    assert any(finding["name"] in ("site", "request") for finding in sites.c.read("/mesh/health")["findings"])
    found = {re.sub(r"req_\w+", "ID", path) for node in sites.nodes for path, text in pages(node, request_ids, batch)
             if SECRET in text}

    # The batch and its file are the caller's own.
    sites.a.client.post(f"/v1/batches/{batch}/cancel").raise_for_status()
    wait_for("the batch is deleted", lambda: sites.a.client.delete(f"/v1/batches/{batch}").is_success, SECONDS)
    for file in sites.a.client.get("/v1/files").json()["data"]:
        sites.a.client.delete(f"/v1/files/{file['id']}").raise_for_status()
    wait_for("traces", lambda: sites.collector.bodies, SECONDS)
    for node in sites.nodes:
        node.process.terminate()
    for node in sites.nodes:
        node.process.wait(SECONDS)
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert {"receipts.db", "b-n1.log"} <= {path.name for path in files}
    found |= {str(path.relative_to(tmp_path)) for path in files if SECRET.encode() in path.read_bytes()}
    found |= {"a trace" for body in sites.collector.bodies if SECRET.encode() in body}
    assert not found
