"""`meshnode batch`, against a server that answers as OpenAI documents its Files and Batches."""

import contextlib
import json
import os
import pathlib
import re
import socket
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from testkit.processes import free_port
from testkit.rigs.harness import PROGRAM, run

TOKEN = "token-of-a-user-0123456789"
ANSWERS = b"".join(b'{"custom_id": "%d"}\n' % index for index in range(50_000))
USAGE = {"input_tokens": 0, "input_tokens_details": {"cached_tokens": 0}, "output_tokens": 0,
         "output_tokens_details": {"reasoning_tokens": 0}, "total_tokens": 0}
MESH = {"lines": 100, "done": 40, "failed": 0, "tokens": {"input": 0, "output": 0}, "linesPerSecond": 0, "sites": []}


class OpenAIServer(ThreadingHTTPServer):
    """What it was sent, and the batch as the test wants it to be."""

    allow_reuse_address = True

    def __init__(self, port: int = 0):
        super().__init__(("127.0.0.1", port), Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.forms: list[bytes] = []
        self.orders: list[dict] = []
        self.ranges: list[str | None] = []
        self.refusal: str | None = None
        self.endpoint: str | None = None
        self.cut_after: int | None = None
        self.batch: dict = {
            "id": "batch_1", "object": "batch", "endpoint": "/v1/chat/completions", "status": "in_progress", "created_at": 1766083678,
            "output_file_id": None, "error_file_id": None, "request_counts": {"total": 100, "completed": 40, "failed": 0},
            "input_file_id": "file-in", "completion_window": "24h", "expires_at": 1766170078, "usage": USAGE, "mesh": MESH}

    def now(self, status: str, **more: object) -> None:
        self.batch = {**self.batch, "status": status, **more}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_: object) -> None:
        pass

    def do_POST(self) -> None:
        body = self.body()
        if self.headers["Authorization"] != f"Bearer {TOKEN}":
            return self.answer(401, {"error": {"message": "no"}})
        if self.path == "/v1/files" and self.server.refusal:
            return self.answer(400, {"error": {"message": self.server.refusal}})
        if self.path == "/v1/files":
            self.server.forms.append(body)
            return self.answer(200, {"id": "file-in", "object": "file", "endpoint": self.server.endpoint})
        if self.path == "/v1/batches":
            self.server.orders.append(json.loads(body))
        else:
            assert self.path == "/v1/batches/batch_1/cancel"
            self.server.now("cancelled")
        self.answer(200, self.server.batch)

    def body(self) -> bytes:
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"]))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()
        return body

    def do_GET(self) -> None:
        if self.path == "/v1/files/file-out":
            return self.answer(200, {"id": "file-out", "bytes": len(ANSWERS)})
        if self.path == "/v1/files/file-out/content":
            return self.content()
        if self.path.startswith("/v1/batches?"):
            return self.answer(200, {"object": "list", "data": [self.server.batch], "has_more": False})
        if self.path == "/v1/batches/batch_1":
            return self.answer(200, self.server.batch)
        self.answer(404, {"error": {"message": f"no {self.path}"}})

    def content(self) -> None:
        wanted = self.headers.get("Range")
        self.server.ranges.append(wanted)
        start = int(re.fullmatch(r"bytes=(\d+)-", wanted)[1]) if wanted else 0
        self.send_response(206 if wanted else 200)
        self.send_header("Content-Length", str(len(ANSWERS) - start))
        if wanted:
            self.send_header("Content-Range", f"bytes {start}-{len(ANSWERS) - 1}/{len(ANSWERS)}")
        self.end_headers()
        cut, self.server.cut_after = self.server.cut_after, None
        self.wfile.write(ANSWERS[start:][:cut])
        self.close_connection = cut is not None

    def answer(self, status: int, body: dict) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        # A kept connection would be served when the server is gone.
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(data)


@contextlib.contextmanager
def serving(server: OpenAIServer):
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    try:
        yield server
    finally:
        server.shutdown()
        server.server_close()


@pytest.fixture
def node():
    with serving(OpenAIServer()) as server:
        yield server


def batch(node: OpenAIServer, command: str, *arguments: object, status: int = 0) -> subprocess.CompletedProcess:
    ended = run("batch", command, *arguments, "--node", node.url, token=TOKEN)
    assert ended.returncode == status, ended.stderr
    return ended


def test_submit_sends_the_file_as_it_is(node: OpenAIServer, tmp_path: pathlib.Path):
    source = tmp_path / "in put.jsonl"
    source.write_bytes(ANSWERS + b"\xff no end")
    ended = batch(node, "submit", source, "--endpoint", "/v1/embeddings", "--metadata", "for=a=b", "--metadata", "who=me")
    assert ended.stdout == "batch_1\n"
    form = node.forms[0]
    assert form.count(source.read_bytes()) == 1 and b'name="purpose"\r\n\r\nbatch\r\n' in form
    assert b'filename="in put.jsonl"' in form
    assert node.orders == [{"input_file_id": "file-in", "endpoint": "/v1/embeddings", "completion_window": "24h",
                            "metadata": {"for": "a=b", "who": "me"}}]


def test_submit_says_that_the_node_takes_nothing():
    with socket.create_server(("127.0.0.1", 0)) as silent, subprocess.Popen(
            [PROGRAM, "batch", "submit", __file__, "--node", f"http://127.0.0.1:{silent.getsockname()[1]}"],
            stderr=subprocess.PIPE, text=True, env={**os.environ, "MESHNODE_TOKEN": TOKEN}) as process:
        try:
            assert "if its disk is full" in process.stderr.readline()
        finally:
            process.kill()


def test_submit_reads_standard_input(node: OpenAIServer):
    ended = subprocess.run([PROGRAM, "batch", "submit", "-", "--json", "--node", node.url], input=ANSWERS, capture_output=True,
                           timeout=30, env={**os.environ, "MESHNODE_TOKEN": TOKEN})
    assert json.loads(ended.stdout)["id"] == "batch_1"
    assert node.forms[0].count(ANSWERS) == 1


def test_the_uploaded_file_says_what_is_asked_for(node: OpenAIServer, tmp_path: pathlib.Path):
    source = tmp_path / "in.jsonl"
    source.write_text('\n{"custom_id": "a", "method": "POST", "url": "/v1/embeddings", "body": {}}\n')
    node.endpoint = "/v1/embeddings"
    batch(node, "submit", source)
    assert node.orders[0]["endpoint"] == "/v1/embeddings"


def test_what_the_node_finds_wrong_is_said_plainly(node: OpenAIServer, tmp_path: pathlib.Path):
    source = tmp_path / "in.jsonl"
    source.write_text("{}\n")
    node.refusal = "line 3: the custom_id a stands in line 1 too; line 7: this is no JSON"
    assert batch(node, "submit", source, status=1).stderr.endswith(
        "meshnode: the file was rejected:\n  line 3: the custom_id a stands in line 1 too\n  line 7: this is no JSON\n")
    assert "cannot be read" in batch(node, "submit", tmp_path / "nothing", status=2).stderr
    assert "KEY=VALUE" in batch(node, "submit", source, "--metadata", "x", status=2).stderr
    faults = {"object": "list", "data": [{"code": "invalid_json", "message": "this is no JSON", "param": None, "line": 7}]}
    node.now("failed", errors=faults, request_counts={"total": 0, "completed": 0, "failed": 0})
    assert "line 7: this is no JSON" in batch(node, "watch", "batch_1", status=1).stderr
    assert "line 7: this is no JSON" in batch(node, "status", "batch_1").stdout


def test_status_list_and_cancel(node: OpenAIServer):
    node.now("in_progress", usage={**USAGE, "input_tokens": 1, "output_tokens": 2, "total_tokens": 3}, mesh={
        "lines": 100, "done": 40, "failed": 0, "tokens": {"input": 1, "output": 2}, "linesPerSecond": 3.5, "etaSeconds": 200,
        "sites": [{"site": "alpha", "lines": 30, "tokensPerSecond": 800.4}, {"site": "beta", "lines": 10, "tokensPerSecond": 410}]})
    assert batch(node, "status", "batch_1").stdout == (
        "in_progress: 40 of 100 lines, 3 tokens, 1210 tokens/s (alpha 800, beta 410), 3 min left\n")
    assert re.search(r"batch_1 +in_progress +100 +40 +0 ", batch(node, "list").stdout)
    assert json.loads(batch(node, "list", "--json").stdout)["data"][0]["id"] == "batch_1"
    assert batch(node, "cancel", "batch_1").stdout.startswith("cancelled")
    assert "cancelled" in batch(node, "watch", "batch_1", status=1).stderr


def test_watch_outlives_the_node_and_tells_how_it_ended():
    port = free_port()
    watching = None
    try:
        with serving(OpenAIServer(port)) as node:
            watching = subprocess.Popen(
                [PROGRAM, "batch", "watch", "batch_1", "--node", node.url], stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                text=True, env={**os.environ, "MESHNODE_TOKEN": TOKEN})
            assert watching.stdout.readline() == "in_progress: 40 of 100 lines\n"
        assert "waiting for it" in watching.stderr.readline()
        again = OpenAIServer(port)
        again.now("completed", request_counts={"total": 100, "completed": 97, "failed": 3})
        with serving(again):
            output, errors = watching.communicate(timeout=20)
    finally:
        if watching:
            watching.kill()
    assert output == "completed: 100 of 100 lines, 3 failed\n"
    assert watching.returncode == 1 and "3 of 100 lines failed" in errors


def test_fetch_goes_on_where_it_stopped(node: OpenAIServer, tmp_path: pathlib.Path):
    target = tmp_path / "answers.jsonl"
    assert "no answers yet" in batch(node, "fetch", "batch_1", "-o", target, status=1).stderr
    node.now("completed", output_file_id="file-out")
    node.cut_after = 300_000
    assert batch(node, "fetch", "batch_1", "-o", target).stdout == f"{target}\n"
    assert target.read_bytes() == ANSWERS and node.ranges == [None, "bytes=300000-"]
    assert list(tmp_path.iterdir()) == [target]
    # What another run left is gone on with; what is there is not overwritten unasked.
    (tmp_path / "answers.jsonl.file-out.part").write_bytes(ANSWERS[:1000])
    assert "--force" in batch(node, "fetch", "batch_1", "-o", target, status=2).stderr
    fetched = json.loads(batch(node, "fetch", "batch_1", "-o", target, "--force", "--json").stdout)
    assert fetched == {"batch": "batch_1", "file": "file-out", "path": str(target), "bytes": len(ANSWERS)}
    assert node.ranges[-1] == "bytes=1000-" and target.read_bytes() == ANSWERS
    assert "no errors" in batch(node, "fetch", "batch_1", "--errors", status=1).stderr
    # To standard output, for the next program.
    assert batch(node, "fetch", "batch_1", "-o", "-").stdout.encode() == ANSWERS
