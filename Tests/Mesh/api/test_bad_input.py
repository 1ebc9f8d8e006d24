"""What is wrong in a request is refused where it enters, at once, in the words of its route, and no server is asked."""

import json

import pytest

from testkit.clients.rawhttp import connect, exchange, read_until, status_of
from testkit.inference.stub import CHAT_MODEL
from testkit.rigs.harness import Mesh

ANTHROPIC = ("/v1/messages", "/v1/messages/count_tokens")
# What each route needs beside a model, so that a test can spoil one thing alone.
JSON_ROUTES = {
    "/v1/chat/completions": b'"messages":[]', "/v1/completions": b'"prompt":"x"', "/v1/embeddings": b'"input":"x"',
    "/v1/responses": b'"input":"x"', "/v1/rerank": b'"query":"x","documents":[]', "/v1/audio/speech": b'"input":"x"',
    "/v1/images/generations": b'"prompt":"x"',
    **dict.fromkeys(ANTHROPIC, b'"max_tokens":9,"messages":[{"role":"user","content":"x"}]'),
}
FORM_ROUTES = ["/v1/audio/transcriptions", "/v1/images/edits"]
LIMIT = 32 << 20

# NEEDED stands for what the route needs. With each, the field that the answer must name.
BODIES = {
    "nothing": (b"", None),
    "a list": (b'[{"model":"common"}]', None),
    "cut short": (b'{"model":"common",NEEDED', None),
    "10,000 deep": (b'{"model":"common",NEEDED,"x":' + b"[" * 10_000 + b"]" * 10_000 + b"}", None),
    "10,000 objects deep": (b'{"model":"common",NEEDED,"x":' + b'{"x":' * 10_000 + b"1" + b"}" * 10_001, None),
    "not UTF-8": (b'{"model":"common",NEEDED,"x":"\xc3\x28"}', None),
    "half a surrogate pair": (b'{"model":"common",NEEDED,"x":"\\ud83d"}', None),
    "NUL in a text": (b'{"model":"common",NEEDED,"x":"a\0b"}', None),
    "NUL behind": (b'{"model":"common",NEEDED}\0', None),
    "no model": (b"{NEEDED}", "model"),
    "model twice": (b'{"model":"common",NEEDED,"model":"pair"}', "model"),
    "model twice, alike": (b'{"model":"common",NEEDED,"model":"common"}', "model"),
    "model in disguise": (b'{"model":"common",NEEDED,"m\\u006fdel":"pair"}', "model"),
    "model a number": (b'{"model":7,NEEDED}', "model"),
    "model a list": (b'{"model":["common"],NEEDED}', "model"),
    "stream a word": (b'{"model":"common",NEEDED,"stream":"yes"}', "stream"),
    "n with an exponent": (b'{"model":"common",NEEDED,"n":1e9}', "n"),
    "a thousand million answers": (b'{"model":"common",NEEDED,"n":1000000000}', "n"),
}

LACKING = [
    ("/v1/chat/completions", b"", "messages"), ("/v1/chat/completions", b',"messages":null', "messages"),
    ("/v1/chat/completions", b',"messages":"Hello."', "messages"), ("/v1/chat/completions", b',"prompt":"x"', "messages"),
    ("/v1/completions", b"", "prompt"), ("/v1/completions", b',"prompt":7', "prompt"),
    ("/v1/embeddings", b"", "input"), ("/v1/embeddings", b',"input":{}', "input"), ("/v1/responses", b"", "input"),
    ("/v1/audio/speech", b"", "input"), ("/v1/images/generations", b"", "prompt"),
]

PART = b'--b\r\nContent-Disposition: form-data; name="%s"\r\n\r\n%s\r\n'
FORM = "multipart/form-data; boundary=b"
FORMS = {
    "no end": (FORM, PART % (b"model", b"common"), None),
    "ends in a part": (FORM, PART % (b"model", b"common") + b'--b\r\nContent-Disposition: form-data; name="file"\r\n\r\nRI', None),
    "no boundary": ("multipart/form-data", PART % (b"model", b"common") + b"--b--\r\n", None),
    "another boundary": ("multipart/form-data; boundary=c", PART % (b"model", b"common") + b"--b--\r\n", None),
    "JSON": ("application/json", b'{"model":"common"}', None),
    "no model": (FORM, PART % (b"file", b"RIFF") + b"--b--\r\n", "model"),
    "two models": (FORM, PART % (b"model", b"common") + PART % (b"model", b"pair") + b"--b--\r\n", "model"),
    "a model in disguise": (FORM, PART % (b"model", b"common") + PART % (b"MODEL", b"pair") + b"--b--\r\n", "model"),
    "nothing": (FORM, b"", None),
}


def request(mesh: Mesh, path: str, body: bytes, *fields: bytes, kind: str = "application/json", token: bytes = b"") -> bytes:
    token = token or mesh.tokens["user"].encode()
    lines = [b"POST %s HTTP/1.1" % path.encode(), b"Host: x", b"Authorization: Bearer " + token,
             b"Content-Type: " + kind.encode(), b"Content-Length: %d" % len(body), *fields]
    return b"\r\n".join(lines) + b"\r\n\r\n" + body


def answers(data: bytes) -> list[tuple[int, bytes, bytes]]:
    """Status, head and body of each answer in what a connection brought; nothing may be between them."""
    found = []
    while data:
        head, _, data = data.partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 "), head[:200]
        length = next(int(line[15:]) for line in head.lower().split(b"\r\n") if line.startswith(b"content-length:"))
        found.append((int(head[9:12]), head, data[:length]))
        data = data[length:]
    return found


def refusal(mesh: Mesh, path: str, sent: bytes, status: int, field: str | None = None) -> dict:
    """The error that a request is answered with. A second request behind it is answered too, unless the first ended the connection."""
    alive = b"GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    (found, head, body), *rest = answers(exchange(mesh.nodes[0].api, sent + alive))
    assert found == status, body
    if b"\r\nconnection: close" in head.lower():
        assert not rest
        assert answers(exchange(mesh.nodes[0].api, alive))[0][0] == 200
    else:
        assert [answer[0] for answer in rest] == [200]
    told = json.loads(body)
    error = told["error"]
    assert error["message"]
    if path in ANTHROPIC:
        assert told["type"] == "error"
        assert error["type"]
        if field:
            assert f"`{field}`" in error["message"] or f'"{field}"' in error["message"]
    else:
        assert {"message", "type", "param", "code"} <= error.keys()
        assert error["param"] == field
    return error


@pytest.mark.parametrize("name", BODIES)
@pytest.mark.parametrize("path", JSON_ROUTES)
def test_body(mesh: Mesh, path: str, name: str):
    body, field = BODIES[name]
    refusal(mesh, path, request(mesh, path, body.replace(b"NEEDED", JSON_ROUTES[path])), 400, field)


@pytest.mark.parametrize("path, rest, field", LACKING)
def test_what_a_route_needs(mesh: Mesh, stub, path: str, rest: bytes, field: str):
    """Some servers answer 500 to this, and would be taken for broken."""
    marker = f"lacking-{path}-{field}-{len(rest)}-".encode()
    body = b'{"model":"%s","user":"%s"%s}' % (CHAT_MODEL.encode(), marker, rest)
    refusal(mesh, path, request(mesh, path, body), 400, field)
    assert not [received for received in stub.requests if marker in received["body"]]


@pytest.mark.parametrize("name", FORMS)
@pytest.mark.parametrize("path", FORM_ROUTES)
def test_form(mesh: Mesh, path: str, name: str):
    kind, body, field = FORMS[name]
    refusal(mesh, path, request(mesh, path, body, kind=kind), 400, field)


@pytest.mark.parametrize("path", [*JSON_ROUTES, *FORM_ROUTES])
def test_one_byte_too_many(mesh: Mesh, path: str):
    """It is refused by its length, before it is sent."""
    head, _, _ = request(mesh, path, b"").partition(b"Content-Length: 0")
    data = exchange(mesh.nodes[0].api, head + b"Content-Length: %d\r\n\r\n" % (LIMIT + 1))
    ((status, _, body),) = answers(data)
    assert status == 413
    told = json.loads(body)
    assert told["error"]["message"]
    assert told.get("type") == ("error" if path in ANTHROPIC else None)


def test_the_largest_body(mesh: Mesh):
    """It is asked for; sending it would only cost memory."""
    head, _, _ = request(mesh, "/v1/chat/completions", b"").partition(b"Content-Length: 0")
    with connect(mesh.nodes[0].api) as connection:
        connection.sendall(head + b"Content-Length: %d\r\nExpect: 100-continue\r\n\r\n" % LIMIT)
        assert status_of(read_until(connection, b"\r\n\r\n")) == 100


def test_a_tool_schema_of_a_megabyte(mesh: Mesh, site: str, stub):
    words = [f"word {number:06}" for number in range(75_000)]
    tool = {"type": "function", "function": {"name": f"large_{site}", "parameters": {
        "type": "object", "properties": {"word": {"type": "string", "enum": words}}}}}
    answer = mesh.chat(mesh.node(site), CHAT_MODEL, tools=[tool])
    assert answer.status_code == 200, answer.text
    assert json.loads(stub.request_with(f"large_{site}")["body"])["tools"] == [tool]


@pytest.mark.parametrize("path", ["/v1/chat/completions", "/v1/messages"])
def test_a_long_token(mesh: Mesh, path: str):
    refusal(mesh, path, request(mesh, path, b"{}", token=b"x" * 60_000), 401)
    # Longer than a head may be: refused before it is known for which route it was.
    refusal(mesh, "", request(mesh, path, b"{}", token=b"x" * 65_536), 431)


def test_a_bare_carriage_return(mesh: Mesh):
    for field in (b"X: a\rb", b"X: a\r", b"X\r: a"):
        refusal(mesh, "", request(mesh, "/v1/chat/completions", b"{}", field), 400)


@pytest.mark.parametrize("name, value", [
    *[("Mesh-Require", value) for value in ("", "revision", "revision=", "revisoin=a", "variant=a")],
    *[("Mesh-Require", value) for value in ("revision=a, revision=b", "dtype=fp8; dtype=bf16")],
    *[("Mesh-Site", value) for value in ("", ",", " , ")], *[("Mesh-Resume", value) for value in ("", "yes")],
    *[("Mesh-Deadline", value) for value in ("", "0", "-1", "nan", "inf", "86401", "1 s")]])
def test_a_field_of_the_head(mesh: Mesh, name: str, value: str):
    path = "/v1/chat/completions"
    body = b'{"model":"common",%s}' % JSON_ROUTES[path]
    refusal(mesh, path, request(mesh, path, body, f"{name}: {value}".encode()), 400, name)


@pytest.mark.parametrize("path, meant", [
    ("/v1/chat/completion", "/v1/chat/completions"), ("/v2/chat/completions", "/v1/chat/completions"),
    ("/v1/embedding", "/v1/embeddings"), ("/v1/mesages", "/v1/messages"), ("/healtz", "/healthz")])
def test_an_unknown_route_has_a_hint(mesh: Mesh, path: str, meant: str):
    error = refusal(mesh, path, request(mesh, path, b"{}"), 404)
    assert error["message"].endswith(f"did you mean {meant}?")
