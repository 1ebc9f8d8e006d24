"""The page's lines for each ability of a model run as they are printed."""

import contextlib
import http.server
import json
import os
import shutil
import subprocess
import sys
import threading

import pytest

from testkit.inference.server_stand_in import NAME
from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.servers import JSONHandler

#: Each with its route at the server, and a field that the server needs.
ABILITIES = {
    "chat": ("chat/completions", "messages"),
    "embeddings": ("embeddings", "input"),
    "completions": ("completions", "prompt"),
    "rerank": ("rerank", "documents"),
    "score": ("score", "text_2"),
    "transcription": ("audio/transcriptions", "RIFF"),
    "speech": ("audio/speech", "voice"),
    "imageGeneration": ("images/generations", "prompt"),
    "pooling": ("pooling", "input"),
    "tokenization": ("tokenize", "prompt"),
    "tools": ("chat/completions", "get_weather"),
    "structuredOutput": ("chat/completions", "json_schema"),
    "images": ("chat/completions", "image_url"),
    "audio": ("chat/completions", "input_audio"),
    "reasoning": ("chat/completions", "reasoning_effort"),
    "logprobs": ("chat/completions", "logprobs"),
}
#: A request of JSON, one that sends a file, and one that gets a file.
SAMPLE_ABILITIES = ["chat", "transcription", "speech"]
CLIENTS = ["curl", "openai", "notebook", "r"]
SHOWN = "from the stand-in"


class AnyRoute(JSONHandler):
    """One answer with the fields of all routes."""

    requests: list[tuple[str, str]] = []

    def do_GET(self):
        self.answer(200, {"data": [{"id": NAME}]} if self.path == "/v1/models" else {})

    def do_POST(self):
        self.requests.append((self.path, self.rfile.read(int(self.headers["Content-Length"])).decode()))
        choice = {
            "index": 0,
            "text": SHOWN,
            "message": {"role": "assistant", "content": SHOWN},
            "finish_reason": "stop",
            "logprobs": {"content": [{"token": SHOWN, "logprob": 0}]},
        }
        self.answer(200, {"choices": [choice], "text": SHOWN, "data": [{"embedding": [SHOWN], "url": SHOWN}]})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), AnyRoute) as server, contextlib.ExitStack() as stack:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{server.server_port}/v1", "upstreamModel": NAME}
        node = stack.enter_context(
            lone_node(
                tmp_path_factory.mktemp("snippets"),
                data={"classes": {"phi": {"paths": ["onSite"]}}},
                models=[{"id": "$m;#", "backend": backend, "capabilities": list(ABILITIES), "dataClasses": ["phi"]}],
            )
        )
        wait_for("the model runs", lambda: node.ask(name="$m;#").is_success, SECONDS)
        yield node


def commands(client, steps, folder):
    """The command that follows the steps, and its input."""
    if client == "curl":
        return ["sh", "-ec", steps[0]], ""
    if client == "r":
        return ["Rscript", "-"], "".join(steps)
    if client == "notebook":
        return [sys.executable, "-c", steps[0].partition("\n")[2] + steps[2]], steps[1]
    (folder / "ask.py").write_text(steps[0])
    return ["sh", "-ec", steps[2].replace("python3", sys.executable)], ""


def case(client, ability):
    """All clients but curl take seconds to start, so most of their cases are long."""
    marks = []
    if client != "curl" and ability not in SAMPLE_ABILITIES:
        marks.append(pytest.mark.long)
    if client == "r":
        marks.append(pytest.mark.skipif(shutil.which("Rscript") is None, reason="there is no R"))
    return pytest.param(client, ability, marks=marks)


@pytest.mark.parametrize("client, ability", [case(client, ability) for client in CLIENTS for ability in ABILITIES])
def test_they_run_as_printed(node, tmp_path, client, ability):
    setup = node.client.get("/page/setup", params={"model": "$m;#", "ability": ability, "dataClass": "phi"}).json()
    assert setup["abilities"] == list(ABILITIES)
    steps = [
        step["code"].replace(setup["keyPlaceholder"], TOKENS["user"])
        for step in next(entry for entry in setup["clients"] if entry["name"] == client)["steps"]
    ]
    (tmp_path / "recording.wav").write_text("RIFF")
    command, typed = commands(client, steps, tmp_path)
    result = subprocess.run(
        command,
        input=typed,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=SECONDS,
        start_new_session=True,
        env=os.environ | {"HOME": str(tmp_path)},
    )
    assert result.returncode == 0, result.stderr
    assert SHOWN in ((tmp_path / "speech.wav").read_text() if ability == "speech" else result.stdout)
    route, field = ABILITIES[ability]
    path, body = AnyRoute.requests[-1]
    assert path.endswith(route) and field in body and (ability == "transcription" or json.loads(body))
