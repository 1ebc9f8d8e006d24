"""Real Open WebUI as `meshnode setup` leaves it, and Ollama's own clients, on a workstation with real Ollama."""

import json
import re
import sys

import httpx
import pytest
from test_ollama import create_model, serving_ollama

from testkit.clients.chat import bearer
from testkit.processes import wait_for
from testkit.real.programs import INSTALLED, SECONDS, UPSTREAM_MODEL, running
from testkit.rigs.harness import ROOT
from testkit.rigs.lab import OLLAMA_PORT, PORT, URL, Lab, question

pytestmark = pytest.mark.further
OLLAMA = INSTALLED / "ollama/bin/ollama"
NODE, WEBUI = f"http://127.0.0.1:{PORT}", "http://127.0.0.1:8080"
CHAT_MODEL, EMBEDDING_MODEL = f"{UPSTREAM_MODEL}:latest", "minilm:latest"
CONTEXT_TOKENS = 2048
#: With Open WebUI's default chunks, it has more tokens than the embedding model takes.
NUMBERS = "\n".join(" ".join(f"0.{1344 + 397 * line + 53 * column}" for column in range(8)) for line in range(20))


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with Lab(tmp_path_factory.mktemp("lab")) as lab, lab.workstation.host.entered():
        workstation = lab.workstation
        url = lab.enter_context(serving_ollama(workstation.home, OLLAMA_PORT, CONTEXT_TOKENS))
        folder = INSTALLED / "embedding-model"
        files = [*folder.glob("*.json"), folder / "1_Pooling/config.json", folder / "model.safetensors"]
        create_model(url, EMBEDDING_MODEL, {str(path.relative_to(folder)): path for path in files})
        workstation.start("share")
        lab.key = workstation.run("users", "add", "alice", "--key")
        wait_for("the models", lambda: lab.models(lab.key) == [EMBEDDING_MODEL, CHAT_MODEL], SECONDS)
        yield lab


def post(token, path, **more):
    answer = httpx.post(WEBUI + path, headers=bearer(token) if token else {}, timeout=SECONDS, **more)
    assert answer.status_code == 200, answer.text
    return answer


def get(token, path):
    return httpx.get(WEBUI + path, headers=bearer(token), timeout=SECONDS).raise_for_status().json()


def account(name):
    return {"name": name, "email": f"{name}@example.org", "password": "a password of the tests", "role": "user"}


def ask_about_a_document(token):
    assert get(token, "/api/config")["default_models"] == CHAT_MODEL
    owners = {model["id"]: model["owned_by"] for model in get(token, "/api/models")["data"]}
    assert owners[CHAT_MODEL] == "openai"
    file = post(token, "/api/v1/files/?process_in_background=false", files={"file": ("n.txt", NUMBERS)}).json()["id"]
    assert get(token, f"/api/v1/files/{file}/process/status")["status"] == "completed"
    body = question(CHAT_MODEL, stream=True, files=[{"type": "file", "id": file}])
    events = post(token, "/api/chat/completions", json=body).text
    assert "0.1344" in events and '"choices"' in events, events


@pytest.mark.timeout(900)
def test_two_users_are_counted(lab, tmp_path):
    workstation = lab.workstation
    setup = ["setup", "open-webui", "--model", UPSTREAM_MODEL]
    done = workstation.attempt(*setup)
    assert done.returncode == 0 and "Builtin Tools" in done.stderr, done.stderr
    [start] = re.findall(r"^or: (.*)$", done.stdout, re.MULTILINE)
    environment = {
        "PATH": f"{INSTALLED / 'open-webui/bin'}:/usr/bin:/bin",
        "DATA_DIR": str(tmp_path),
        "OFFLINE_MODE": "true",
        "WEBUI_SECRET_KEY": "a secret of the tests, for its own logins",
        # So small a model may never end that answer.
        "ENABLE_RETRIEVAL_QUERY_GENERATION": "false",
    }
    with running(["sh", "-c", start], f"{WEBUI}/health", tmp_path, environment):
        ann = post(None, "/api/v1/auths/signup", json=account("ann")).json()["token"]
        bo = post(ann, "/api/v1/auths/add", json=account("bo")).json()["token"]
        for token in (ann, bo):
            ask_about_a_document(token)

        def counted():
            rows = json.loads(workstation.run("usage", "--by", "user,model", "--json"))["rows"]
            return {(row["user"], row["model"]) for row in rows if row["inputTokens"]}

        users = [f"{name}@example.org via open-webui" for name in ("ann", "bo")]
        expected = {(user, model) for user in users for model in (CHAT_MODEL, EMBEDDING_MODEL)}
        wait_for("each user's chat and document", lambda: counted() >= expected, SECONDS)
        assert ("open-webui", EMBEDDING_MODEL) not in counted()

        workstation.run(*setup, DATA_DIR=str(tmp_path))
        post(ann, "/ollama/config/update", json=get(ann, "/ollama/config") | {"ENABLE_OLLAMA_API": True})
        assert "goes around the node" in workstation.attempt(*setup, DATA_DIR=str(tmp_path)).stderr


@pytest.mark.parametrize("command", ["list", "ps", "run smol Hello", "show smol", "pull smol"])
def test_the_command_line_shows_what_to_use(lab, command):
    done = lab.workstation.execute(OLLAMA, *command.split(), OLLAMA_HOST=NODE)
    assert done.returncode == 1 and "with an OpenAI client" in done.stderr, done.stderr


@pytest.mark.parametrize("call", ["chat('smol')", "chat('smol', stream=True)", "embed('minilm', 'a')", "list()"])
def test_the_python_client_shows_what_to_use(lab, call):
    code = f"import ollama; list(ollama.{call})"
    done = lab.workstation.execute(INSTALLED / "ollama-client/bin/python", "-c", code, OLLAMA_HOST=NODE)
    assert "ResponseError: this is a MeshNode" in done.stderr, done.stderr


def test_the_manuals_change_to_a_script(lab):
    [change] = re.findall(r"```diff\n(.*?)```", (ROOT / "docs/serve/lab.md").read_text(), re.DOTALL)
    assert URL in change
    lines = [line[1:] for line in change.splitlines() if not line.startswith("-")]
    code = "\n".join([f"messages = {question('')['messages']}", *lines, "assert text"])
    roots = str(lab.workstation.shared / "api-root.pem")
    done = lab.laptop.execute(sys.executable, "-c", code, MESHNODE_KEY=lab.key, SSL_CERT_FILE=roots)
    assert done.returncode == 0, done.stderr


def test_prompts_are_shortened_once_that_is_allowed(lab):
    text = "The quick brown fox jumps. " * CONTEXT_TOKENS
    history = [{"role": "user", "content": text}, {"role": "assistant", "content": "Yes."}, *question("")["messages"]]
    bodies = {
        "/v1/embeddings": {"model": EMBEDDING_MODEL, "input": text},
        "/v1/chat/completions": question(CHAT_MODEL, messages=history),
    }

    def outcomes():
        answers = [lab.ask(path, lab.key, json=body) for path, body in bodies.items()]
        return {(answer.status_code, answer.headers.get("x-mesh-prompt")) for answer in answers}

    assert outcomes() == {(400, None)}
    path = lab.workstation.shared / "node.json5"
    path.write_text(path.read_text().replace('discover: "*",', 'discover: "*", shortenPrompts: true,'))
    lab.workstation.run("reload")
    wait_for("shortened answers", lambda: outcomes() == {(200, "shortened")}, SECONDS)
